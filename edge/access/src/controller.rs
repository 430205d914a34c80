//! The keys that an edge receives from the controllers, and its requests about them. Its node carries both.

use std::sync::Arc;

use longspan_proto::control::{
    Keyring, RefreshKeysRequest, StreamKeyReply, StreamKeyRequest, UserKeys, VerifyTokenRequest,
    to_node,
};
use longspan_relay::node::{ClaimError, Handle};
use tokio::sync::watch;

/// The keys of users' tokens, as a controller sent them last.
pub struct Keys {
    /// The content of the key file (`auth.jwt_keys`).
    pub file: watch::Receiver<Option<UserKeys>>,
    /// The keys in the store.
    pub keyring: watch::Receiver<Option<Arc<Keyring>>>,
}

impl Keys {
    /// Receives them from a node that does not run yet.
    pub fn receive(node: &Handle) -> Keys {
        let (send_file, file) = watch::channel(None);
        let (send_keyring, keyring) = watch::channel(None);
        node.on_message(move |message| match message {
            to_node::Message::UserKeys(keys) => drop(send_file.send(Some(keys))),
            to_node::Message::Keyring(keys) => drop(send_keyring.send(Some(Arc::new(keys)))),
            _ => {}
        });
        Keys { file, keyring }
    }
}

/// Has the controller fetch the key sets again, and returns the keys.
pub async fn refresh_keys(node: &Handle) -> Result<Keyring, ClaimError> {
    node.request(|mut session| async move {
        let request = RefreshKeysRequest {
            session: session.id,
            edge: node.id().to_string(),
        };
        session.client.refresh_keys(request).await
    })
    .await
}

/// Checks the signature of an HS256 token; [`ClaimError::Refused`]: it is not valid for this edge's tenant.
pub async fn verify_token(node: &Handle, token: &str) -> Result<(), ClaimError> {
    let verify = node.request(|mut session| async move {
        let request = VerifyTokenRequest {
            edge: node.id().to_string(),
            token: token.into(),
        };
        session.client.verify_token(request).await
    });
    verify.await.map(drop)
}

/// What a stream key allows; [`ClaimError::Refused`]: nothing.
pub async fn check_stream_key(node: &Handle, key: &str) -> Result<StreamKeyReply, ClaimError> {
    node.request(|mut session| async move {
        let request = StreamKeyRequest {
            edge: node.id().to_string(),
            key: key.into(),
        };
        session.client.check_stream_key(request).await
    })
    .await
}
