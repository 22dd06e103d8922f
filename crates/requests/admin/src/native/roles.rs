//! Roles: list, show, put, remove.

use access::{RequestContext, reads, sts};
use api::identity::{RoleDefinition, RoleSummary, Roles, WebIdentityDefinition};
use catalog::rows::RoleRow;
use http::StatusCode;
use s3s::{Body, S3Response, S3Result, s3_error};
use s3wire::error;
use types::Refusal;
use types::identity::{IdentityChange, Role, TrustedClaim, WebIdentity};

use super::keys::accept;
use super::rights::{describe_rights, describe_with_warnings, parse_rights};
use super::{NativeRoutes, document, json};
use crate::limits::IDENTITY_REQUEST_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn list_roles(&self) -> S3Result<S3Response<Body>> {
        reads::catch_up_shared(&self.node).await?;
        let rows = self.node.roles().map_err(|error| error::read(&error))?;
        json(StatusCode::OK, &Roles { roles: rows.iter().map(|row| self.summarize_role(row)).collect() })
    }

    pub(super) async fn show_role(&self, name: &str) -> S3Result<S3Response<Body>> {
        json(StatusCode::OK, &self.describe_role(self.current_role(name).await?)?)
    }

    pub(super) async fn put_role(&self, context: &RequestContext, name: &str) -> S3Result<S3Response<Body>> {
        let request: RoleDefinition = document(context, ("role", IDENTITY_REQUEST_LEN_MAX))?;
        let role = Role {
            name: name.to_owned(),
            description: request.description,
            rights: parse_rights(request.rights, &self.node)?,
            session_s_max: request.max_session_s.unwrap_or(sts::SESSION_S_DEFAULT),
            trusted_keys: request.trusted_keys,
            web_identity: request.web_identity.map(parse_trust),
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
        let replaced = Some(row.created != row.order);
        json(StatusCode::OK, &api::identity::Role { replaced, ..self.describe_role(row)? })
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

    /// Leaves out trusted keys that were removed. A client that edits the role would otherwise trust a new key of the same name.
    fn describe_role(&self, row: RoleRow) -> S3Result<api::identity::Role> {
        let mut trusted_keys = Vec::new();
        for id in &row.role.trusted_keys {
            let key = self.node.access_key(id).map_err(|error| error::read(&error))?;
            trusted_keys.extend(key.filter(|key| row.trusts(id, key.created())).map(|_| id.clone()));
        }
        let summary = self.summarize_role(&row);
        let mut rights = describe_with_warnings(row.role.rights);
        rights.policy_warnings.extend(row.role.web_identity.iter().flat_map(sts::trust_warnings));
        let web_identity = row.role.web_identity.map(describe_trust);
        Ok(api::identity::Role { summary, rights, trusted_keys, web_identity, replaced: None })
    }

    fn summarize_role(&self, RoleRow { created, role, .. }: &RoleRow) -> RoleSummary {
        RoleSummary {
            arn: sts::role_arn(&self.node, &role.name),
            name: role.name.clone(),
            description: role.description.clone(),
            created_ms: created.timestamp.unix_ms(),
            kind: describe_rights(role.rights.clone()).kind(),
            max_session_s: role.session_s_max,
        }
    }
}

fn parse_trust(WebIdentityDefinition { issuer, audience, subjects, ca, claims }: WebIdentityDefinition) -> WebIdentity {
    let claims: Vec<_> = claims.into_iter().map(|(name, values)| TrustedClaim { name, values }).collect();
    WebIdentity { issuer, audience, subjects, ca, claims: Some(claims).filter(|claims| !claims.is_empty()) }
}

fn describe_trust(WebIdentity { issuer, audience, subjects, ca, claims }: WebIdentity) -> api::identity::WebIdentity {
    let claims = claims.map(|claims| claims.into_iter().map(|claim| (claim.name, claim.values)).collect());
    api::identity::WebIdentity { issuer, audience, subjects, ca, claims }
}
