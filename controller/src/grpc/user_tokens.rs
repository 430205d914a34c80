//! Checks the signatures of HS256 tokens for tenants' edges, which hold no secrets.

use jsonwebtoken::{Algorithm, DecodingKey, crypto, dangerous};
use longspan_core::state::query;
use longspan_proto::{
    control::{UserKey, VerifyTokenReply, VerifyTokenRequest, user_key::Material},
    ids::Tenant,
};
use serde_json::Value;
use tonic::{Request, Status};

use super::{Service, certificate, check_leading};

/// The longest token that edges accept, in bytes.
const MAX_TOKEN: usize = 8 * 1024;

impl Service {
    pub(super) async fn verified_token(
        &self,
        request: Request<VerifyTokenRequest>,
    ) -> Result<VerifyTokenReply, Status> {
        check_leading(&self.handle)?;
        let VerifyTokenRequest { edge, token } = request.get_ref();
        self.any_edge(&request, edge).await?;
        let tenant = certificate::tenant(&request)?.ok_or_else(|| {
            Status::permission_denied("the edge has auth.tenant, but its certificate has no tenant")
        })?;
        let name = tenant.clone();
        let keys = self
            .inspect(move |state| query::keys_for(state, &name))
            .await?;
        let keys = keys.ok_or_else(|| Status::unavailable("the keys have not been read yet"))?;
        match is_signed_for(&tenant, token, &keys) {
            true => Ok(VerifyTokenReply {}),
            // One answer for all causes: it says nothing of other tenants' tokens.
            false => Err(Status::permission_denied(
                "it is not signed for the tenant of this edge",
            )),
        }
    }
}

/// Selects keys as edges do: by `kid` or `iss`, if the token has one.
fn is_signed_for(tenant: &str, token: &str, keys: &[UserKey]) -> bool {
    if token.len() > MAX_TOKEN {
        return false;
    }
    let (Ok(header), Ok(claims), Some((text, signature))) = (
        jsonwebtoken::decode_header(token),
        dangerous::insecure_decode_claims::<Value>(token),
        token.rsplit_once('.'),
    ) else {
        return false;
    };
    let id = header.kid.as_deref().or(claims["iss"].as_str());
    let default = Tenant::default_tenant();
    let has_signed = |key: &UserKey| {
        let Some(Material::Secret(secret)) = &key.material else {
            return false;
        };
        let bound = Some(key.tenant.as_str()).filter(|it| !it.is_empty());
        let secret = DecodingKey::from_secret(secret.as_bytes());
        id.is_none_or(|id| id == key.id)
            && bound.is_none_or(|bound| bound == tenant)
            && claims["tenant"].as_str().or(bound).unwrap_or(&default) == tenant
            && secret
                .and_then(|it| crypto::verify(signature, text.as_bytes(), &it, Algorithm::HS256))
                .unwrap_or(false)
    };
    header.alg == Algorithm::HS256 && keys.iter().any(has_signed)
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::{EncodingKey, Header};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_tokens_of_the_edges_tenant_are_confirmed() {
        let key = |id: &str, tenant: &str| UserKey {
            id: id.into(),
            tenant: tenant.into(),
            material: Some(Material::Secret(format!("secret of {id}"))),
            server_api: false,
        };
        let keys = [key("n", "north"), key("s", "south"), key("any", "")];
        let signed = |id: &str, claims: Value| {
            let secret = EncodingKey::from_secret(format!("secret of {id}").as_bytes()).unwrap();
            let token = jsonwebtoken::encode(&Header::default(), &claims, &secret).unwrap();
            is_signed_for("north", &token, &keys)
        };
        assert!(signed("n", json!({"iss": "n"})));
        assert!(signed("n", json!({"tenant": "north"})));
        assert!(signed("any", json!({"iss": "any", "tenant": "north"})));
        assert!(!signed("any", json!({"iss": "any"})));
        assert!(!signed("any", json!({"iss": "any", "tenant": "south"})));
        assert!(!signed("n", json!({"iss": "n", "tenant": "south"})));
        assert!(!signed("s", json!({"iss": "s", "tenant": "north"})));
        assert!(!signed("guessed", json!({"iss": "n"})));
        for token in ["", "..", "e30.e30.", "eyJhbGciOiJub25lIn0.e30."] {
            assert!(!is_signed_for("north", token, &keys));
        }
    }
}
