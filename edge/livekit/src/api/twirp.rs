//! The encoding and the errors of Twirp (twitchtv.github.io/twirp/docs/spec_v7.html).

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use longspan_rooms::metrics::rejected;
use prost::Message;
use serde::{Serialize, de::DeserializeOwned};

/// A call of the server API.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// Such as `livekit.RoomService`.
    pub service: &'a str,
    /// Such as `CreateRoom`.
    pub method: &'a str,
    /// The application's token.
    pub token: Option<&'a str>,
    /// Whether the request and the response are in JSON, and not in Protocol Buffers.
    pub is_json: bool,
    /// The request.
    pub body: &'a [u8],
}

impl Call<'_> {
    pub(super) fn request<T: Message + Default + DeserializeOwned>(&self) -> Result<T, TwirpError> {
        match self.is_json {
            true => serde_json::from_slice(self.body)
                .map_err(|why| TwirpError::malformed(why.to_string())),
            false => T::decode(self.body).map_err(|why| TwirpError::malformed(why.to_string())),
        }
    }

    pub(super) fn response<T: Message + Serialize>(
        &self,
        response: &T,
    ) -> Result<Vec<u8>, TwirpError> {
        match self.is_json {
            true => serde_json::to_vec(response).map_err(|why| TwirpError::new("internal", why)),
            false => Ok(response.encode_to_vec()),
        }
    }
}

/// Why a call has failed.
#[derive(Debug, Serialize)]
pub struct TwirpError {
    code: String,
    msg: String,
}

impl TwirpError {
    pub(super) fn new(code: &str, why: impl ToString) -> TwirpError {
        TwirpError {
            code: code.to_owned(),
            msg: why.to_string(),
        }
    }

    pub(super) fn is_unavailable(&self) -> bool {
        self.code == "unavailable"
    }

    /// The request cannot be read.
    pub fn malformed(why: String) -> TwirpError {
        TwirpError::new("malformed", why)
    }
}

impl IntoResponse for TwirpError {
    fn into_response(self) -> Response {
        rejected("livekit_call");
        let status = match self.code.as_str() {
            "invalid_argument" | "malformed" => StatusCode::BAD_REQUEST,
            "unauthenticated" => StatusCode::UNAUTHORIZED,
            "permission_denied" => StatusCode::FORBIDDEN,
            "not_found" => StatusCode::NOT_FOUND,
            "failed_precondition" => StatusCode::PRECONDITION_FAILED,
            "resource_exhausted" => StatusCode::TOO_MANY_REQUESTS,
            "unimplemented" => StatusCode::NOT_IMPLEMENTED,
            "unavailable" => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, Json(self)).into_response()
    }
}
