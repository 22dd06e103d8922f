//! The JSON routes of a node, with the types of the [`api`] crate.

use std::fmt;
use std::ops::Deref;

use api::audit::{LogPage, LogQuery};
use api::autopilot::{Explanation, History, ModeSet, Overview, SetMode, Trace};
use api::buckets::{Bucket, SetInlineLimit, SetLeadingSlash, SetQuota, Usage};
use api::check::{AccessCheck, AccessResult};
use api::cluster::{
    AssignRole, ChangeMembers, Maintenance, MemberRoles, Members, RevokedToken, Rotation, SetStrict, SetZone, Strict,
    Token, TokenRequest, Zones,
};
use api::disks::{DiskChange, Disks};
use api::gateway::GatewayStatus;
use api::identity::{
    Key, KeyUpdate, KeyWithSecret, Keys, NewKey, NewRole, NewSecret, Role, RoleDefinition, Roles, SecretCheck,
    SecretChecked,
};
use api::kms::{KmsKey, KmsKeys, NewKmsKey};
use api::ledger::{AcceptLoss, WithLedger};
use api::mesh::{QkdPolicies, SetQkdPolicy};
use api::objects::{Erase, Erasure, RequestOutcome};
use api::status::{Activity, Status};
use api::storage::{
    InlineLimitRequest, PlacementRequest, ResumeScrub, RetentionRequest, Scrub, ScrubScope, Storage, StorageChange,
    StorageSettings,
};
use api::targets::{TargetChange, Targets};
use api::tokens::{Gateways, IssuedToken, NewToken};
use api::transaction::{Committed, Transaction};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::native::{REQUEST_ID, ROOT};
use crate::{Client, Error, Request};

/// The typed methods of a [`Client`]. A response that lacks a required field is an [`Error::Unexpected`].
#[derive(Clone, Copy)]
pub struct Api<'a> {
    pub(crate) client: &'a Client,
}

/// A response as its type, to which it dereferences, and as the JSON that the node sent.
#[derive(Clone)]
pub struct Parsed<T> {
    value: T,
    json: Value,
}

impl<T: DeserializeOwned> Parsed<T> {
    /// Parses a response.
    pub fn from_json(json: Value) -> Result<Self, Error> {
        let value = T::deserialize(&json).map_err(|error| Error::Unexpected(error.to_string()))?;
        Ok(Self { value, json })
    }
}

impl<T> Parsed<T> {
    /// The typed response.
    #[must_use]
    pub fn into_inner(self) -> T {
        self.value
    }

    /// The JSON, including the fields of newer releases.
    #[must_use]
    pub fn into_json(self) -> Value {
        self.json
    }
}

impl<T> Deref for Parsed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Leaves out the JSON, which may contain a secret.
impl<T: fmt::Debug> fmt::Debug for Parsed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl Client {
    /// The methods that take and return the types of the [`api`] crate.
    #[must_use]
    pub fn api(&self) -> Api<'_> {
        Api { client: self }
    }
}

/// Status.
impl Api<'_> {
    /// The node's status.
    pub async fn status(self) -> Result<Parsed<Status>, Error> {
        self.get("status").await
    }

    /// The node's status, with the health of every member. The node asks them, and waits up to two seconds.
    pub async fn status_with_members(self) -> Result<Parsed<Status>, Error> {
        self.call(native(Method::GET, "status").query("members", "")).await
    }

    /// The readiness, free space and recent traffic of every member that responds.
    pub async fn activity(self) -> Result<Parsed<Activity>, Error> {
        self.get("activity").await
    }

    /// The status of a stateless gateway. The client's endpoint must be the gateway's admin port.
    pub async fn gateway_status(self) -> Result<Parsed<GatewayStatus>, Error> {
        self.call(Request::new(Method::GET, "/status")).await
    }
}

/// The cluster.
impl Api<'_> {
    /// The members and nodes, as the node knows them. Needs no quorum.
    pub async fn members(self) -> Result<Parsed<Members>, Error> {
        self.get("members").await
    }

    /// Like [`Api::members`], but linearizable, so it needs a quorum.
    pub async fn current_members(self) -> Result<Parsed<Members>, Error> {
        self.get("maintenance").await
    }

    /// Changes the membership.
    pub async fn change_members(self, request: &ChangeMembers) -> Result<Parsed<Members>, Error> {
        self.send(Method::POST, "members", request).await
    }

    /// Like [`Api::members`], with the arbiters.
    pub async fn member_roles(self) -> Result<Parsed<MemberRoles>, Error> {
        self.get("members").await
    }

    /// Like [`Api::member_roles`], but linearizable, so it needs a quorum.
    pub async fn current_member_roles(self) -> Result<Parsed<MemberRoles>, Error> {
        self.get("maintenance").await
    }

    /// Adds a member with a role, or changes a member's role. An arbiter needs cluster version 8.
    pub async fn assign_role(self, request: &AssignRole) -> Result<Parsed<MemberRoles>, Error> {
        self.send(Method::POST, "members", request).await
    }

    /// Takes or returns the maintenance permit.
    pub async fn maintain(self, request: &Maintenance) -> Result<Parsed<Members>, Error> {
        self.send(Method::POST, "maintenance", request).await
    }

    /// Issues a join token or a gateway token.
    pub async fn issue_token(self, request: &TokenRequest) -> Result<Parsed<Token>, Error> {
        self.send(Method::POST, "tokens", request).await
    }

    /// Issues a token that may be short-lived, data-only or bound to one node. Releases before 0.5.0 refuse those options.
    pub async fn issue_restricted_token(self, request: &NewToken) -> Result<Parsed<IssuedToken>, Error> {
        self.send(Method::POST, "tokens", request).await
    }

    /// The gateways that are connected to the node. Releases before 0.5.0 lack the route.
    pub async fn gateways(self) -> Result<Parsed<Gateways>, Error> {
        self.get("gateways").await
    }

    /// Revokes a gateway token.
    pub async fn revoke_token(self, id: &str) -> Result<Parsed<RevokedToken>, Error> {
        self.call(native(Method::DELETE, &format!("tokens/{id}"))).await
    }

    /// Whether a new access key must state its rights. Releases before 0.5.0 lack the route.
    pub async fn strict(self) -> Result<Parsed<Strict>, Error> {
        self.get("strict").await
    }

    /// Sets whether a new access key must state its rights. Needs cluster version 8.
    pub async fn set_strict(self, strict: bool) -> Result<Parsed<Strict>, Error> {
        let mut request = SetStrict::default();
        request.strict = strict;
        self.send(Method::PUT, "strict", &request).await
    }

    /// Rotates the cluster key and the CA key.
    pub async fn rotate_cluster_keys(self) -> Result<Parsed<Rotation>, Error> {
        self.call(native(Method::POST, "rotation")).await
    }

    /// The cluster's QKD policies.
    pub async fn qkd_policies(self) -> Result<Parsed<QkdPolicies>, Error> {
        self.get("qkd").await
    }

    /// Sets the QKD policy of one link, or of all links.
    pub async fn set_qkd_policy(self, request: &SetQkdPolicy) -> Result<Parsed<QkdPolicies>, Error> {
        self.send(Method::POST, "qkd", request).await
    }
}

/// Leases and homes.
impl Api<'_> {
    /// The key ranges whose leases or home were set by hand.
    pub async fn zones(self) -> Result<Parsed<Zones>, Error> {
        self.get("zones").await
    }

    /// Sets the leases and the home of a key range.
    pub async fn set_zone(self, request: &SetZone) -> Result<Parsed<Zones>, Error> {
        self.send(Method::POST, "zones", request).await
    }

    /// The state of the autopilot.
    pub async fn autopilot(self) -> Result<Parsed<Overview>, Error> {
        self.get("autopilot").await
    }

    /// Sets the autopilot's mode.
    pub async fn set_autopilot_mode(self, request: &SetMode) -> Result<Parsed<ModeSet>, Error> {
        self.send(Method::POST, "autopilot", request).await
    }

    /// The autopilot's view of the key range that contains a prefix of `bucket/key`.
    pub async fn autopilot_explanation(self, prefix: &str) -> Result<Parsed<Explanation>, Error> {
        self.call(native(Method::GET, "autopilot/explain").query("prefix", prefix)).await
    }

    /// The autopilot's newest decisions.
    pub async fn autopilot_history(self) -> Result<Parsed<History>, Error> {
        self.get("autopilot/history").await
    }

    /// The autopilot's recent observations after a time, in Unix milliseconds.
    pub async fn autopilot_trace<Frame: DeserializeOwned>(self, after_ms: u64) -> Result<Parsed<Trace<Frame>>, Error> {
        self.call(native(Method::GET, "autopilot/trace").query("after", after_ms.to_string())).await
    }
}

/// Storage.
impl Api<'_> {
    /// The placements, the vaults and the health of large objects.
    pub async fn storage(self) -> Result<Parsed<Storage>, Error> {
        self.get("storage").await
    }

    /// Changes a vault or a placement.
    pub async fn change_storage(self, request: &StorageChange) -> Result<Parsed<Storage>, Error> {
        self.send(Method::POST, "storage", request).await
    }

    /// The group's storage, with the minimums of copies and the default inline limit.
    pub async fn storage_settings(self) -> Result<Parsed<StorageSettings>, Error> {
        self.get("storage").await
    }

    /// Sets or resets a placement.
    pub async fn set_placement(self, request: &PlacementRequest) -> Result<Parsed<StorageSettings>, Error> {
        self.send(Method::POST, "storage", request).await
    }

    /// Sets the inline limit of the group's buckets that have none of their own.
    pub async fn set_default_inline_limit(self, limit: &SetInlineLimit) -> Result<Parsed<StorageSettings>, Error> {
        self.send(Method::POST, "storage", &InlineLimitRequest { inline_limit: limit.clone() }).await
    }

    /// Sets or removes the retention of the group's ledger.
    pub async fn set_ledger_retention(self, request: &RetentionRequest) -> Result<Parsed<Storage>, Error> {
        self.send(Method::POST, "storage", request).await
    }

    /// The group's storage, with the gaps of its ledger and a retention that is not in force yet.
    pub async fn ledger_storage(self) -> Result<Parsed<WithLedger<Storage>>, Error> {
        self.get("storage").await
    }

    /// Starts a scrub of everything that records the ledger entries without any good copy as lost for good.
    pub async fn accept_ledger_loss(self) -> Result<Parsed<Scrub>, Error> {
        self.send(Method::POST, "scrub", &AcceptLoss { accept_loss: true }).await
    }

    /// The disks of the node.
    pub async fn disks(self) -> Result<Parsed<Disks>, Error> {
        self.get("disks").await
    }

    /// Adds, drains, replaces or removes a disk of the node.
    pub async fn change_disk(self, request: &DiskChange) -> Result<Parsed<Disks>, Error> {
        self.send(Method::POST, "disks", request).await
    }

    /// The targets of bucket notifications.
    pub async fn targets(self) -> Result<Parsed<Targets>, Error> {
        self.get("targets").await
    }

    /// Adds, tests or removes a target, or skips its events. Returns all targets.
    pub async fn change_target(self, request: &TargetChange) -> Result<Parsed<Targets>, Error> {
        self.send(Method::POST, "targets", request).await
    }

    /// Starts a scrub; without a scope, of everything.
    pub async fn start_scrub(self, scope: Option<&ScrubScope>) -> Result<Parsed<Scrub>, Error> {
        self.send(Method::POST, "scrub", &scope).await
    }

    /// Continues the node's interrupted scrub with this scope. Fails with `NoSuchScrub` if there is none.
    pub async fn resume_scrub(self, scope: Option<&ScrubScope>) -> Result<Parsed<Scrub>, Error> {
        self.send(Method::POST, "scrub", &ResumeScrub { resume: true, scope: scope.cloned() }).await
    }

    /// The progress and findings of the node's newest scrub.
    pub async fn scrub(self) -> Result<Parsed<Scrub>, Error> {
        self.get("scrub").await
    }

    /// Cancels the scrub that was started on the node, if it is still running. Since 0.5.0.
    pub async fn cancel_scrub(self) -> Result<Parsed<api::jobs::Cancellation>, Error> {
        self.call(native(Method::DELETE, "scrub")).await
    }

    /// The requests, latency and free space of the node over the last day. Since 0.5.0.
    pub async fn timeline(self) -> Result<Parsed<api::timeline::Timeline>, Error> {
        self.get("timeline").await
    }

    /// The usage and quotas of the buckets that the caller may see.
    pub async fn usage(self) -> Result<Parsed<Usage>, Error> {
        self.get("usage").await
    }

    /// Replaces the quota of a bucket.
    pub async fn set_quota(self, bucket: &str, request: &SetQuota) -> Result<Parsed<Bucket>, Error> {
        self.send(Method::PUT, &format!("quotas/{bucket}"), request).await
    }

    /// Sets whether a bucket ignores the leading slash of a key.
    pub async fn set_leading_slash(self, bucket: &str, request: &SetLeadingSlash) -> Result<Parsed<Bucket>, Error> {
        self.send(Method::PUT, &format!("leading-slashes/{bucket}"), request).await
    }

    /// Sets or removes the inline limit of a bucket.
    pub async fn set_inline_limit(self, bucket: &str, request: &SetInlineLimit) -> Result<Parsed<Bucket>, Error> {
        self.send(Method::PUT, &format!("inline-limits/{bucket}"), request).await
    }
}

/// Access keys and roles.
impl Api<'_> {
    /// All access keys, without their secrets.
    pub async fn keys(self) -> Result<Parsed<Keys>, Error> {
        self.get("keys").await
    }

    /// One access key, without its secret.
    pub async fn key(self, id: &str) -> Result<Parsed<Key>, Error> {
        self.get(&format!("keys/{id}")).await
    }

    /// Adds an access key, or replaces the secret of an existing one.
    pub async fn add_key(self, request: &NewKey) -> Result<Parsed<KeyWithSecret>, Error> {
        self.send(Method::POST, "keys", request).await
    }

    /// Whether a key, a role or an anonymous client may make a request, and why.
    pub async fn check_access(self, request: &AccessCheck) -> Result<Parsed<AccessResult>, Error> {
        self.send(Method::POST, "access-check", request).await
    }

    /// Changes the attributes of an access key.
    pub async fn update_key(self, id: &str, request: &KeyUpdate) -> Result<Parsed<Key>, Error> {
        self.send(Method::PUT, &format!("keys/{id}"), request).await
    }

    /// Gives an access key a new secret.
    pub async fn rotate_secret(self, id: &str, request: &NewSecret) -> Result<Parsed<KeyWithSecret>, Error> {
        self.send(Method::POST, &format!("keys/{id}/secret"), request).await
    }

    /// Compares a secret with that of an access key, without using the key.
    pub async fn check_secret(self, id: &str, request: &SecretCheck) -> Result<Parsed<SecretChecked>, Error> {
        self.send(Method::POST, &format!("keys/{id}/secret-check"), request).await
    }

    /// Removes an access key.
    pub async fn remove_key(self, id: &str) -> Result<(), Error> {
        self.client.remove_access_key(id).await
    }

    /// The keys that are registered for SSE-KMS.
    pub async fn kms_keys(self) -> Result<Parsed<KmsKeys>, Error> {
        self.get("kms-keys").await
    }

    /// Has the node check a registered KMS key now.
    pub async fn check_kms_key(self, name: &str) -> Result<Parsed<KmsKey>, Error> {
        self.get(&format!("kms-keys/{name}")).await
    }

    /// Registers a key for SSE-KMS.
    pub async fn put_kms_key(self, name: &str, request: &NewKmsKey) -> Result<Parsed<KmsKey>, Error> {
        self.send(Method::PUT, &format!("kms-keys/{name}"), request).await
    }

    /// Removes the registration of a KMS key. Its objects stay readable.
    pub async fn remove_kms_key(self, name: &str) -> Result<(), Error> {
        self.client.read(native(Method::DELETE, &format!("kms-keys/{name}"))).await.map(drop)
    }

    /// All roles.
    pub async fn roles(self) -> Result<Parsed<Roles>, Error> {
        self.get("roles").await
    }

    /// One role.
    pub async fn role(self, name: &str) -> Result<Parsed<Role>, Error> {
        self.get(&format!("roles/{name}")).await
    }

    /// Adds or replaces a role.
    pub async fn put_role(self, name: &str, request: &NewRole) -> Result<Parsed<Role>, Error> {
        self.send(Method::PUT, &format!("roles/{name}"), request).await
    }

    /// Like [`Self::put_role`], and the role may trust claims.
    pub async fn define_role(self, name: &str, request: &RoleDefinition) -> Result<Parsed<Role>, Error> {
        self.send(Method::PUT, &format!("roles/{name}"), request).await
    }

    /// Removes a role, and ends its sessions.
    pub async fn remove_role(self, name: &str) -> Result<(), Error> {
        self.client.read(native(Method::DELETE, &format!("roles/{name}"))).await.map(drop)
    }
}

/// Objects and the ledger.
impl Api<'_> {
    /// Runs a transaction. It may be sent again under the same `id`, also to another node, and is applied once.
    pub async fn transact(self, id: &str, transaction: &Transaction) -> Result<Parsed<Committed>, Error> {
        let id = HeaderValue::from_str(id).map_err(|error| Error::Malformed(error.to_string()))?;
        self.call(with_body(native(Method::POST, "txn").header(REQUEST_ID, id), transaction)?).await
    }

    /// What became of the caller's write of an object under a request ID.
    pub async fn outcome(self, bucket: &str, key: &str, id: &str) -> Result<Parsed<RequestOutcome>, Error> {
        self.call(native(Method::GET, "outcome").query("bucket", bucket).query("key", key).query("id", id)).await
    }

    /// Starts to erase an object.
    pub async fn erase(self, request: &Erase) -> Result<Parsed<Erasure>, Error> {
        self.send(Method::POST, "erasures", request).await
    }

    /// Like [`Api::erase`], and also in a group that is not known to have held the bucket. Nodes before 0.4.0 ignore the group.
    pub async fn erase_also_in(self, request: &Erase, group: u32) -> Result<Parsed<Erasure>, Error> {
        self.call(with_body(native(Method::POST, "erasures").query("also", group.to_string().as_str()), request)?).await
    }

    /// The progress of an erasure.
    pub async fn erasure(self, order: &str) -> Result<Parsed<Erasure>, Error> {
        self.get(&format!("erasures/{order}")).await
    }

    /// One page of the ledger entries that match a query.
    pub async fn log(self, query: &LogQuery) -> Result<Parsed<LogPage>, Error> {
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        let parameters = [
            ("bucket", query.bucket.clone()),
            ("prefix", query.prefix.clone()),
            ("principal", query.principal.clone()),
            ("since_ms", text(query.since_ms)),
            ("until_ms", text(query.until_ms)),
            ("from", text(Some(query.from))),
            ("limit", text(query.limit)),
        ];
        let mut request = native(Method::GET, "log");
        request.query = parameters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        self.call(request).await
    }
}

impl Api<'_> {
    pub(crate) async fn get<T: DeserializeOwned>(self, route: &str) -> Result<Parsed<T>, Error> {
        self.call(native(Method::GET, route)).await
    }

    pub(crate) async fn send<T: DeserializeOwned>(
        self,
        method: Method,
        route: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<Parsed<T>, Error> {
        self.call(with_body(native(method, route), body)?).await
    }

    pub(crate) async fn call<T: DeserializeOwned>(self, request: Request) -> Result<Parsed<T>, Error> {
        Parsed::from_json(self.client.json(request).await?)
    }
}

pub(crate) fn native(method: Method, route: &str) -> Request {
    Request::new(method, format!("{ROOT}/{route}"))
}

pub(crate) fn with_body(request: Request, body: &impl Serialize) -> Result<Request, Error> {
    let body = serde_json::to_vec(body).map_err(|error| Error::Malformed(error.to_string()))?;
    Ok(request.header(CONTENT_TYPE, HeaderValue::from_static("application/json")).body(body))
}
