//! Roles: list, show, put, remove.

use access::{RequestContext, sts};
use catalog::rows::RoleRow;
use http::StatusCode;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::{error, reads};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::Refusal;
use types::identity::{IdentityChange, Role, WebIdentity};

use super::keys::accept;
use super::rights::RightsDocument;
use super::{NativeRoutes, document, json};
use crate::limits::IDENTITY_REQUEST_LEN_MAX;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleRequest {
    rights: RightsDocument,
    #[serde(default)]
    description: String,
    max_session_s: Option<u32>,
    #[serde(default)]
    trusted_keys: Vec<String>,
    web_identity: Option<Trust>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Trust {
    issuer: String,
    audience: String,
    subjects: Vec<String>,
    ca: Option<String>,
}

impl NativeRoutes {
    pub(super) async fn list_roles(&self) -> S3Result<S3Response<Body>> {
        reads::catch_up_shared(&self.node).await?;
        let rows = self.node.roles().map_err(|error| error::read(&error))?;
        json(
            StatusCode::OK,
            &json!({ "roles": rows.into_iter().map(|row| self.describe_role(row, false)).collect::<Vec<_>>() }),
        )
    }

    pub(super) async fn show_role(&self, name: &str) -> S3Result<S3Response<Body>> {
        json(StatusCode::OK, &self.describe_role(self.current_role(name).await?, true))
    }

    pub(super) async fn put_role(&self, context: &RequestContext, name: &str) -> S3Result<S3Response<Body>> {
        let request: RoleRequest = document(context, ("role", IDENTITY_REQUEST_LEN_MAX))?;
        let trust = |Trust { issuer, audience, subjects, ca }| WebIdentity { issuer, audience, subjects, ca };
        let role = Role {
            name: name.to_owned(),
            description: request.description,
            rights: request.rights.parse()?,
            session_s_max: request.max_session_s.unwrap_or(sts::SESSION_S_DEFAULT),
            trusted_keys: request.trusted_keys,
            web_identity: request.web_identity.map(trust),
        };
        if let Some(trust) = &role.web_identity {
            sts::check_issuer(trust)
                .map_err(|reason| s3_error!(InvalidArgument, "{}", error::sentence(&reason.to_string())))?;
        }
        for id in &role.trusted_keys {
            if self.node.access_key(id).map_err(|error| error::read(&error))?.is_none() {
                return Err(s3_error!(InvalidArgument, "The role cannot trust {id:?}: there is no such access key."));
            }
        }
        accept(&self.change_identity(context, IdentityChange::PutRole(role)).await?)?;
        let row = self.current_role(name).await?;
        let replaced = row.created != row.order;
        let mut described = self.describe_role(row, true);
        described["replaced"] = replaced.into();
        json(StatusCode::OK, &described)
    }

    pub(super) async fn remove_role(&self, context: &RequestContext, name: &str) -> S3Result<S3Response<Body>> {
        accept(&self.change_identity(context, IdentityChange::DeleteRole(name.to_owned())).await?)?;
        Ok(S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))
    }

    async fn current_role(&self, name: &str) -> S3Result<RoleRow> {
        reads::catch_up_shared(&self.node).await?;
        let row = self.node.role(name).map_err(|error| error::read(&error))?;
        row.ok_or_else(|| error::refusal(&Refusal::NoSuchRole))
    }

    fn describe_role(&self, RoleRow { created, role, .. }: RoleRow, with_documents: bool) -> Value {
        let trust = |WebIdentity { issuer, audience, subjects, ca }| Trust { issuer, audience, subjects, ca };
        let rights = RightsDocument::from(role.rights);
        let mut described = json!({
            "name": role.name,
            "arn": sts::role_arn(&self.node, &role.name),
            "description": role.description,
            "created_ms": created.timestamp.unix_ms(),
            "kind": rights.kind(),
            "max_session_s": role.session_s_max,
        });
        if with_documents {
            described["rights"] = json!(rights);
            described["trusted_keys"] = json!(role.trusted_keys);
            described["web_identity"] = json!(role.web_identity.map(trust));
        }
        described
    }
}
