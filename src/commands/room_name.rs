//! The arguments that name a room.

use longspan_command::http::escape;

use super::changes::with_query;

/// A room and its tenant.
#[derive(Debug, clap::Args)]
pub struct Name {
    /// The room
    room: String,
    /// The room's tenant [default: that of the app token, or `default`]
    #[arg(long)]
    pub tenant: Option<String>,
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.room)
    }
}

impl Name {
    /// The API path of the room, with `below` appended.
    pub fn path(&self, below: &str) -> String {
        self.path_with(below, &[])
    }

    /// The same with further query parameters.
    pub fn path_with(&self, below: &str, parameters: &[(&str, Option<&str>)]) -> String {
        let path = format!("/rooms/{}{below}", escape(&self.room));
        let tenant = [("tenant", self.tenant.as_deref())];
        with_query(&path, &[&tenant[..], parameters].concat())
    }
}
