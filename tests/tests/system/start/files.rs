//! A CA, certificates and configurations in a folder.

use std::{fs, ops::Range, time::SystemTime};

use longspan_tests::nodes::Ca;
use rcgen::CertificateParams;
use tempfile::TempDir;

/// In seconds.
pub const DAY: i64 = 86_400;

pub struct Files {
    folder: TempDir,
    ca: Ca,
}

impl Files {
    pub fn new() -> Files {
        let folder = tempfile::tempdir().expect("a folder");
        let ca = Ca::default();
        let files = Files { folder, ca };
        files.write("ca.pem", &files.ca.pem());
        files.write("token", "0123456789abcdef");
        files
    }

    /// The CA's certificate, PEM.
    pub fn ca(&self) -> String {
        self.ca.pem()
    }

    /// Writes `name.pem` and `name.key`; `valid` is in seconds from now on.
    pub fn issue(&self, name: &str, names: &[&str], valid: Range<i64>) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.expect("after 1970").as_secs() as i64;
        let at = |after: i64| {
            let since = std::time::Duration::from_secs((now + after) as u64);
            (SystemTime::UNIX_EPOCH + since).into()
        };
        (params.not_before, params.not_after) = (at(valid.start), at(valid.end));
        let (certificate, key) = self.ca.issue(&params);
        self.write(&format!("{name}.key"), &key);
        self.write(&format!("{name}.pem"), &certificate);
    }

    /// Writes a file; gives its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        let file = self.folder.path().join(name);
        fs::write(&file, text).expect("written");
        file.to_str().expect("text").to_owned()
    }

    pub fn relay(&self, id: &str, controller: &str) -> String {
        format!(
            "[node]\nid = \"{id}\"\nregion = \"hk\"\n[quic]\nlisten = \"127.0.0.1:0\"\n[tls]\nca = \"ca.pem\"\n\
             cert = \"{id}.pem\"\nkey = \"{id}.key\"\n[controller]\nurls = [\"{controller}\"]\n\
             [admin]\nlisten = \"127.0.0.1:0\"\n[data]\ndir = \"data\"\n[log]\nlevel = \"info\"\n"
        )
    }

    /// Of a controller with this certificate; without one if its name is empty.
    pub fn controller(&self, certificate: &str) -> String {
        let store = self.folder.path().join(format!("{certificate}.redb"));
        let tls = match certificate {
            "" => String::new(),
            name => {
                format!("[tls]\nca = \"ca.pem\"\ncert = \"{name}.pem\"\nkey = \"{name}.key\"\n")
            }
        };
        format!(
            "[controller]\nid = \"controller-1\"\ngrpc_listen = \"127.0.0.1:0\"\nhttp_listen = \"127.0.0.1:0\"\n\
             [store]\nkind = \"embedded\"\npath = \"{}\"\n{tls}\
             [admin]\ntoken_file = \"token\"\nlisten = \"127.0.0.1:0\"\n",
            store.display()
        )
    }
}
