//! The keys that an edge receives from the controllers, and its requests about them. Its node carries both.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use longspan_proto::control::{
    Keyring, RefreshKeysRequest, StreamKeyReply, StreamKeyRequest, VerifyTokenRequest, to_node,
};
use longspan_relay::node::{ClaimError, Handle};
use tokio::sync::watch;

/// The keys of users' tokens, as a controller sent them last.
pub type Keys = watch::Receiver<Option<Arc<Keyring>>>;

/// Receives the keys from a node that does not run yet.
pub fn receive_keys(node: &Handle) -> Keys {
    let (send, keys) = watch::channel(None);
    node.on_message(move |message| {
        if let to_node::Message::Keyring(keyring) = message {
            let _ = send.send(Some(Arc::new(keyring)));
        }
    });
    keys
}

/// Has the controller fetch the key sets again, and returns the keys.
pub fn refresh_keys(node: &Handle) -> BoxFuture<'_, Result<Keyring, ClaimError>> {
    Box::pin(async move {
        node.request(|mut session| async move {
            let request = RefreshKeysRequest {
                session: session.id,
                edge: node.id().to_string(),
            };
            session.client.refresh_keys(request).await
        })
        .await
    })
}

/// Checks the signature of an HS256 token; [`ClaimError::Refused`]: it is not valid for this edge's tenant.
pub fn verify_token<'a>(node: &'a Handle, token: &'a str) -> BoxFuture<'a, Result<(), ClaimError>> {
    Box::pin(async move {
        let verify = node.request(|mut session| async move {
            let request = VerifyTokenRequest {
                edge: node.id().to_string(),
                token: token.into(),
            };
            session.client.verify_token(request).await
        });
        verify.await.map(drop)
    })
}

/// What a stream key allows; [`ClaimError::Refused`]: nothing.
pub fn check_stream_key<'a>(
    node: &'a Handle,
    key: &'a str,
) -> BoxFuture<'a, Result<StreamKeyReply, ClaimError>> {
    Box::pin(async move {
        node.request(|mut session| async move {
            let request = StreamKeyRequest {
                edge: node.id().to_string(),
                key: key.into(),
            };
            session.client.check_stream_key(request).await
        })
        .await
    })
}
