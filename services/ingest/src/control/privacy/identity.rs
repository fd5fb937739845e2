//! Describes the key of a call.

use api::v1::identity_server::Identity;
use api::v1::{Caller, LogInRequest, WhoAmIRequest};
use tonic::{Request, Response, Status};

use crate::access::keys::KnownKey;

/// The service `postrider.v1.Identity`. Admission has checked the key already.
pub(crate) struct IdentityService;

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<Caller>, Status> {
        describe(&request)
    }

    async fn log_in(&self, request: Request<LogInRequest>) -> Result<Response<Caller>, Status> {
        describe(&request)
    }
}

fn describe<T>(request: &Request<T>) -> Result<Response<Caller>, Status> {
    let key = request.extensions().get::<KnownKey>();
    let key = key.ok_or_else(|| Status::unavailable("the API key is too new; try again"))?;
    Ok(Response::new(match key {
        KnownKey::Admin(name) => Caller {
            is_admin: true,
            key_name: name.to_string(),
            ..Caller::default()
        },
        KnownKey::Tenant(key) => Caller {
            is_admin: false,
            tenant: key.tenant.to_string(),
            key_name: key.name.to_string(),
            scopes: key
                .scopes
                .iter()
                .map(|scope| api::key_scope_to_wire(*scope).into())
                .collect(),
            expires_at: key.expires_at.map(api::timestamp_to_wire),
        },
    }))
}
