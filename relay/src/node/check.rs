//! What would keep a node from starting, or from its work, without starting it.

use futures_util::future::BoxFuture;
use longspan_clock::unix_time;
use longspan_proto::wire::Role;

use super::{BindError, Config};
use crate::{
    control::{NoAddress, client::Client},
    tls,
};

impl Config {
    /// Checks what can be told before the start: certificate, key, the controllers' URLs, and whether others can
    /// reach the node. Returns what may be wrong.
    pub fn check(&self) -> BoxFuture<'_, Result<Vec<String>, BindError>> {
        Box::pin(async move {
            let read = tls::configs(&self.tls, &self.node);
            let own = read.map_err(|error| self.tls.locate(error))?.own;
            let now = unix_time();
            own.check_time(now).map_err(|why| self.tls.unusable(&why))?;
            // Where a CA is replaced, others may know the old one still.
            let issuer = own.check_issuer(&self.tls.load()?.ca, now).err();
            let foreign = issuer.map(|why| {
                let why = format!(
                    "{why}, not the one in tls.ca: nodes with the same tls.ca will reject it"
                );
                self.tls.unusable(&why).to_string()
            });
            let mut warnings: Vec<String> = foreign.into_iter().collect();
            let control = Client::new(self)?;
            if self.role != Role::Relay || !self.internet.listen.ip().is_unspecified() {
                return Ok(warnings);
            }
            match control.own_address.find(self, self.internet.listen).await {
                Ok(_) => {}
                Err(why @ NoAddress::OnlyLoopback) => {
                    return Err(BindError::NoAddress(why.to_string()));
                }
                Err(why) => warnings.push(why.to_string()),
            }
            Ok(warnings)
        })
    }
}
