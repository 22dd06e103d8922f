//! Authorizes requests against the principals and bucket rules in the local state.
//!
//! The local state may be behind the cluster. That is safe for three reasons:
//!
//! - A *read* catches up before it returns data, and is authorized again at that point. Once a change that closes a bucket is
//!   acknowledged, no node serves the bucket. Only signed requests may ask for stale reads, which use equally stale rules.
//! - A *write* carries the versions of the rules that allowed it, and the tags on which that depended. Execution refuses the write if
//!   they have changed, and the write is then authorized again. This needs no extra message.
//! - A request is denied only after catching up, never by stale rules.

use std::sync::Arc;
use std::time::Duration;

use catalog::rows::ObjectRow;
use node::{BucketCache, CachedObject, Node};
use s3s::{S3Error, S3ErrorCode, S3Result, s3_error};
use s3wire::error;
use s3wire::request::dates;
use smallvec::SmallVec;
use types::OrderKey;
use types::command::{AccessVersion, SeenTags, VersionSelector};

use crate::action::Action;
use crate::auth::{Caller, Identities};
use crate::authorize::{Context, Resource, authorize, may_see, may_use};
use crate::context::RequestContext;
use crate::decision::Verdict;
use crate::limits::RULES_CACHE_LEN_MAX;
use crate::permission::{ObjectTags, Permission};
use crate::policy::{Observed, Policy};
use crate::principal::{Principal, account};
use crate::reads;
use crate::rules::{Rules, acl_lets_read};
use crate::watchers::{WatcherPermit, WatcherShares};

/// Authorizes requests at one node. Clones share their caches.
#[derive(Clone)]
pub struct Authorizer {
    node: Node,
    /// The access keys and roles.
    pub identities: Identities,
    rules_cache: Arc<BucketCache<Rules>>,
    revocation_bound: Duration,
    account: u64,
    watchers: Arc<WatcherShares>,
}

/// What a granted permission depends on.
pub struct Granted {
    /// The version of the bucket's rules.
    pub access: OrderKey,
    /// The stored tags of the object, if a write could be denied with other tags.
    pub tags: Option<Box<SeenTags>>,
}

impl Granted {
    /// The record that makes execution check the same.
    pub fn into_version(self, bucket: &str) -> AccessVersion {
        let tags = self.tags.into_iter().map(|seen| *seen).collect();
        AccessVersion { bucket: bucket.to_owned(), access: self.access, tags }
    }
}

impl Authorizer {
    /// `revocation_bound` is how long a node without a quorum serves stale reads to principals that are not administrators.
    /// `connections_max` is the limit of the S3 port.
    pub fn new(node: Node, revocation_bound: Duration, connections_max: usize) -> Self {
        let watchers = Arc::new(WatcherShares::new(connections_max));
        let rules_cache = Arc::new(BucketCache::new(RULES_CACHE_LEN_MAX.min(node.memory().plan().rules_len)));
        Self {
            identities: Identities::new(node.clone()),
            account: account(&node),
            node,
            rules_cache,
            revocation_bound,
            watchers,
        }
    }

    /// Counts a watch or a listening call against the caller's share, or fails with `SlowDown`.
    pub fn admit_watcher(&self, caller: &Caller) -> S3Result<WatcherPermit> {
        self.watchers.admit(&self.identities.principal(caller)?)
    }

    /// The rules of a bucket in the local state; `None` if the bucket does not exist.
    pub fn rules(&self, bucket: &str) -> S3Result<Option<Arc<Rules>>> {
        let rules = self.node.of_bucket(&self.rules_cache, bucket, |rows| Rules::read(rows, bucket));
        rules.map_err(|error| error::read(&error))
    }

    /// Authorizes a permission, and returns the version of the bucket's rules that granted it.
    pub async fn authorize(&self, permission: &Permission) -> S3Result<AccessVersion> {
        Ok(self.check(permission).await?.into_version(&permission.bucket))
    }

    /// As [`Self::authorize`], but returns the version without a copy of the bucket's name.
    pub async fn check(&self, permission: &Permission) -> S3Result<Granted> {
        let current = || -> S3Result<_> {
            let rules = if permission.is_in_bucket() { self.rules(&permission.bucket)? } else { None };
            Ok((self.identities.principal(&permission.caller)?, rules))
        };
        // Without a bucket the operation fails by itself; should one be created meanwhile, its version differs from the default.
        let version = |rules: Option<Arc<Rules>>| rules.map_or_else(OrderKey::default, |rules| rules.access);
        let (principal, rules) = current()?;
        // Execution does not check the policy of a fork's source again, so a write that reads from a fork needs the current one.
        let copies_from_fork = !permission.reads
            && rules.as_ref().is_some_and(|rules| rules.is_fork)
            && permission.actions.iter().any(|action| action.reads_objects());
        // Tags must be current: execution checks them only from cluster version 8 on, and never those in the source of a fork.
        if (rules.is_some() || !permission.is_in_bucket())
            && !copies_from_fork
            && !reads_object_tags(&principal, rules.as_deref())
            && self.verdict(permission, &principal, rules.as_deref(), None)? != Verdict::Refused
        {
            return Ok(Granted { access: version(rules), tags: None });
        }
        Box::pin(self.catch_up(permission)).await?;
        let (principal, rules) = current()?;
        let (verdict, tags) = self.verdict_and_tags(permission, &principal, rules.as_deref())?;
        match verdict {
            Verdict::Refused if rules.is_none() && permission.is_in_bucket() => Err(s3_error!(NoSuchBucket)),
            Verdict::Refused => Err(denied()),
            Verdict::Granted | Verdict::IfPublic => Ok(Granted { access: version(rules), tags: tags.map(Box::new) }),
        }
    }

    /// As [`Self::grants`] for a write. If the grant depends on stored tags, it adds them to `seen`.
    pub fn grants_write(
        &self,
        permission: &Permission,
        principal: &Principal,
        rules: Option<&Rules>,
        seen: &mut Vec<SeenTags>,
    ) -> S3Result<bool> {
        let (verdict, tags) = self.verdict_and_tags(permission, principal, rules)?;
        seen.extend(tags);
        Ok(verdict == Verdict::Granted)
    }

    /// Also returns the stored tags that a granted write depends on. One lookup serves both, so no change can come in between.
    fn verdict_and_tags(
        &self,
        permission: &Permission,
        principal: &Principal,
        rules: Option<&Rules>,
    ) -> S3Result<(Verdict, Option<SeenTags>)> {
        let uses_stored_tags = !permission.reads
            && permission.point.is_none()
            && matches!(permission.object_tags, ObjectTags::Stored)
            && reads_object_tags(principal, rules);
        let Some(key) = permission.object.as_ref().filter(|_| uses_stored_tags) else {
            return Ok((self.verdict(permission, principal, rules, None)?, None));
        };
        let object = self.object(&permission.bucket, key, permission.version)?;
        let tags_in_source = &self.tags_in_source(permission, rules)?;
        let observed = Observed { tags_in_source, ..self.observed_of(object.as_ref().map(|object| &object.row)) };
        let verdict = permission.evaluate(principal, rules, observed);
        // A policy that tests tags only for other actions must not make concurrent writers repeat their writes.
        let depends_on_tags = verdict == Verdict::Granted
            && permission.evaluate(principal, rules, Observed { lacks_object_tags: true, ..observed }) != verdict;
        Ok((verdict, depends_on_tags.then(|| SeenTags::new(key, permission.version, observed.object_tags))))
    }

    /// Authorizes an action on the cluster. Administration catches up first, so that a revoked key fails at every node. Monitoring uses
    /// the local state, because it must work without a quorum.
    pub async fn authorize_on_cluster(&self, context: &RequestContext, action: Action) -> S3Result<()> {
        if action == Action::Monitor && self.expect_cluster_right(context, action).is_ok() {
            return Ok(());
        }
        reads::catch_up_shared(&self.node).await?;
        self.expect_cluster_right(context, action)
    }

    /// Authorizes an action on the cluster by the local state.
    pub fn expect_cluster_right(&self, context: &RequestContext, action: Action) -> S3Result<()> {
        let principal = self.identities.principal(&context.caller)?;
        let context =
            Context { operation: action, condition_values: &context.condition_values, observed: self.observed(&[]) };
        match authorize(&principal, action, Resource::Cluster, context).verdict() {
            Verdict::Granted => Ok(()),
            _ if action == Action::Monitor => {
                Err(s3_error!(AccessDenied, "Access Denied: this needs the monitor right"))
            }
            _ => Err(s3_error!(AccessDenied, "Access Denied: this needs an administrator")),
        }
    }

    /// Whether ListBuckets shows a bucket.
    pub fn may_use(&self, principal: &Principal, permission: &Permission, bucket: &str) -> bool {
        let context = Context {
            operation: Action::ListBucket,
            condition_values: &permission.condition_values,
            observed: self.observed(&[]),
        };
        if principal.is_strict() {
            return self.rules(bucket).is_ok_and(|rules| may_see(principal, bucket, rules.as_deref(), context));
        }
        principal.is_administrator()
            || self.rules(bucket).is_ok_and(|rules| may_use(principal, bucket, rules.as_deref(), context))
    }

    /// Evaluates a permission. Conditions see the tags of `shown`, or else of the version that the permission names.
    fn verdict(
        &self,
        permission: &Permission,
        principal: &Principal,
        rules: Option<&Rules>,
        shown: Option<Arc<CachedObject>>,
    ) -> S3Result<Verdict> {
        if let (Some(point), Some(key)) = (&permission.point, &permission.object) {
            let shown = match (shown, &permission.object_tags) {
                (None, ObjectTags::Of(object)) => Some(Arc::clone(object)),
                // If the point cannot be read, the operation says so.
                (None, _) if reads_object_tags(principal, rules) || reads_version_id(principal, rules) => {
                    self.node.object_at(&permission.bucket, key, point, &|_| node::Detail::Row).ok().flatten()
                }
                (shown, _) => shown,
            };
            let Some(shown) = shown else { return Ok(permission.evaluate(principal, rules, self.observed(&[]))) };
            return self.verdict_at_point(permission, principal, rules, &shown.row);
        }
        let needs_row = || {
            reads_object_tags(principal, rules) || (permission.version.is_some() && reads_version_id(principal, rules))
        };
        let tags_in_source = &self.tags_in_source(permission, rules)?;
        let object = match (shown, &permission.object) {
            (None, Some(key)) if needs_row() => match &permission.object_tags {
                ObjectTags::Stored => self.object(&permission.bucket, key, permission.version)?,
                ObjectTags::Of(object) => Some(Arc::clone(object)),
                ObjectTags::Given(tags) => {
                    let observed = Observed { tags_in_source, ..self.observed(tags) };
                    return Ok(permission.evaluate(principal, rules, observed));
                }
                ObjectTags::Lost => {
                    let observed = Observed { lacks_object_tags: true, tags_in_source, ..self.observed(&[]) };
                    return Ok(permission.evaluate(principal, rules, observed));
                }
            },
            (shown, _) => shown,
        };
        let observed = Observed { tags_in_source, ..self.observed_of(object.as_ref().map(|object| &object.row)) };
        Ok(permission.evaluate(principal, rules, observed))
    }

    /// Evaluates a permission to read `row` at a point. Conditions must hold for the tags that the key has now too: otherwise an object
    /// that was closed with a tag would stay open in older snapshots.
    fn verdict_at_point(
        &self,
        permission: &Permission,
        principal: &Principal,
        rules: Option<&Rules>,
        row: &ObjectRow,
    ) -> S3Result<Verdict> {
        let of_version = permission.clone().of_version(Some(row.selector()));
        let is_granted = |tagged: &ObjectRow| {
            let observed = Observed { object_tags: &tagged.attributes.tags, ..self.observed_of(Some(row)) };
            [permission, &of_version].iter().all(|asked| asked.evaluate(principal, rules, observed) == Verdict::Granted)
        };
        let mut live = Vec::new();
        if let Some(key) = permission.object.as_ref().filter(|_| reads_object_tags(principal, rules)) {
            for version in [None, Some(row.selector())] {
                live.extend(self.object(&permission.bucket, key, version)?.filter(|object| !object.row.marker));
            }
        }
        let is_granted = is_granted(row) && live.iter().all(|object| is_granted(&object.row));
        Ok(if is_granted { Verdict::Granted } else { Verdict::Refused })
    }

    /// Waits until the local state has every acknowledged change to the rules and tags that decide about a permission.
    pub(crate) async fn catch_up(&self, permission: &Permission) -> S3Result<()> {
        reads::catch_up(&self.node, &permission.bucket, permission.object.as_deref().unwrap_or_default()).await?;
        let Some(key) = &permission.object else { return Ok(()) };
        let rules = self.rules(&permission.bucket)?;
        match rules.as_deref().and_then(Rules::source_reading_tags) {
            Some(source) => reads::catch_up(&self.node, &source.bucket, key).await,
            None => Ok(()),
        }
    }

    /// See [`Observed::tags_in_source`]. The fork's own tags are not enough, because its writers can change them.
    pub(crate) fn tags_in_source(
        &self,
        permission: &Permission,
        rules: Option<&Rules>,
    ) -> S3Result<Vec<Vec<(String, String)>>> {
        let Some((source, key)) = rules.and_then(Rules::source_reading_tags).zip(permission.object.as_ref()) else {
            return Ok(Vec::new());
        };
        let inherited = self
            .node
            .object_at(&source.bucket, key, &source.point, &|_| node::Detail::Row)
            .map_err(|error| error::history(&error))?;
        let Some(inherited) = inherited else { return Ok(Vec::new()) };
        let mut tags = vec![inherited.row.attributes.tags.clone()];
        for version in [None, Some(inherited.row.selector())] {
            let live = self.object(&source.bucket, key, version)?.filter(|object| !object.row.marker);
            tags.extend(live.map(|object| object.row.attributes.tags.clone()));
        }
        Ok(tags)
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn observed<'a>(&self, object_tags: &'a [(String, String)]) -> Observed<'a> {
        Observed { now_secs: dates::now_secs(), object_tags, account: self.account, ..Observed::default() }
    }

    pub(crate) fn observed_of<'a>(&self, row: Option<&'a ObjectRow>) -> Observed<'a> {
        let tags = row.map_or(&[][..], |row| &row.attributes.tags);
        Observed { source_version: row.and_then(ObjectRow::source_version), ..self.observed(tags) }
    }

    pub(crate) fn object(
        &self,
        bucket: &str,
        key: &str,
        version: Option<VersionSelector>,
    ) -> S3Result<Option<Arc<CachedObject>>> {
        self.node.object_row(bucket, key, version).map_err(|error| error::read(&error))
    }

    /// Authorizes reading the ledger entry `order` of the object that `permission` names. Conditions see the version that the entry
    /// wrote.
    pub async fn authorize_entry(&self, permission: Permission, order: OrderKey) -> S3Result<()> {
        let (bucket, key) = (permission.bucket.as_str(), permission.object.as_deref().unwrap_or_default());
        if reads_object_tags(&self.identities.principal(&permission.caller)?, self.rules(bucket)?.as_deref()) {
            reads::catch_up(&self.node, bucket, key).await?;
        }
        let (mut version, mut object_tags) = (VersionSelector::Id(order), ObjectTags::Lost);
        for selector in [VersionSelector::Null, VersionSelector::Id(order)] {
            if let Some(object) = self.object(bucket, key, Some(selector))?.filter(|object| object.row.order == order) {
                (version, object_tags) = (selector, ObjectTags::Of(object));
                break;
            }
        }
        self.authorize(&Permission { object_tags, ..permission.of_version(Some(version)) }).await.map(drop)
    }

    /// Whether the caller may learn that the object of `permission` does not exist.
    pub fn may_learn_absence(&self, permission: &Permission) -> S3Result<bool> {
        let (principal, rules) = (self.identities.principal(&permission.caller)?, self.rules(&permission.bucket)?);
        Ok(rules.is_none_or(|rules| permission.may_learn_absence(&principal, &rules, self.observed(&[]))))
    }

    /// Whether the local state also grants `action` on the object that a read shows. AWS leaves some headers out otherwise.
    pub fn also_grants(&self, permission: &Permission, action: Action, shown: &CachedObject) -> bool {
        if permission.caller.is_anonymous() && action.needs_credentials() {
            return false;
        }
        let (Ok(principal), Ok(rules)) =
            (self.identities.principal(&permission.caller), self.rules(&permission.bucket))
        else {
            return false;
        };
        if permission.point.is_some() {
            let permission = Permission { actions: SmallVec::from([action]), ..permission.clone() };
            return self.grants_for_row(&permission, &principal, rules.as_deref(), &shown.row);
        }
        let object = permission.object.as_deref();
        let resource = Resource::S3 { bucket: &permission.bucket, object, rules: rules.as_deref() };
        let Ok(tags_in_source) = &self.tags_in_source(permission, rules.as_deref()) else { return false };
        let observed = Observed { tags_in_source, ..self.observed_of(Some(&shown.row)) };
        let context = Context { operation: action, condition_values: &permission.condition_values, observed };
        authorize(&principal, action, resource, context).verdict() == Verdict::Granted
    }

    /// Whether the local state grants a permission, without catching up.
    pub fn still_grants(&self, permission: &Permission) -> bool {
        let verdict = || {
            let (principal, rules) = (self.identities.principal(&permission.caller)?, self.rules(&permission.bucket)?);
            self.verdict(permission, &principal, rules.as_deref(), None)
        };
        matches!(verdict(), Ok(Verdict::Granted))
    }

    /// Whether the local state grants a permission whatever tags its object has or gets.
    pub fn grants_for_any_tags(&self, permission: &Permission) -> S3Result<bool> {
        let (principal, rules) = (self.identities.principal(&permission.caller)?, self.rules(&permission.bucket)?);
        let rules = rules.as_deref();
        let of_bucket = rules.and_then(|rules| rules.policy.as_ref());
        let of_source = rules.and_then(|rules| Some(&rules.source.as_deref()?.policy));
        let mut policies =
            [principal.own_policy(), principal.session_policy(), of_bucket, of_source].into_iter().flatten();
        let reads_tags = policies.any(|policy| policy.reads_object_tags() || policy.reads_request_tags());
        Ok(!reads_tags && self.grants(permission, &principal, rules))
    }

    /// A node that is cut off does not learn of revocations. Past the bound it serves old state only to administrators, who may need it
    /// to recover from the outage.
    pub async fn bound_staleness(&self, context: &RequestContext, bucket: &str, key: &str) -> S3Result<()> {
        let is_recent = self.node.as_of(bucket, key).age().is_some_and(|age| age <= self.revocation_bound);
        if is_recent || self.identities.principal(&context.caller)?.is_administrator() {
            return Ok(());
        }
        reads::catch_up(&self.node, bucket, key).await
    }

    /// Returns the response of a read only if the current rules grant it. Other responses pass unchanged.
    pub fn release<T>(&self, context: &RequestContext, response: S3Result<T>) -> S3Result<T> {
        let (permission, shown) = (context.permission()?, context.take_shown());
        if !permission.reads || !permission.is_in_bucket() {
            return response;
        }
        let principal = self.identities.principal(&permission.caller)?;
        let Some(rules) = self.rules(&permission.bucket)? else {
            let is_granted = self.verdict(permission, &principal, None, shown)? == Verdict::Granted;
            return if is_granted { response } else { Err(s3_error!(NoSuchBucket)) };
        };
        let is_missing = response.as_ref().is_err_and(reveals_absence);
        let is_signed = !permission.caller.is_anonymous();
        let is_public = matches!(permission.actions.first(), Some(Action::GetObject | Action::GetObjectVersion))
            && shown.as_ref().is_some_and(|object| acl_lets_read(object.row.attributes.acl, is_signed));
        match self.verdict(permission, &principal, Some(&rules), shown)? {
            Verdict::Refused => Err(denied()),
            _ if is_missing && !permission.may_learn_absence(&principal, &rules, self.observed(&[])) => Err(denied()),
            Verdict::IfPublic if !is_missing && !is_public => Err(denied()),
            Verdict::IfPublic | Verdict::Granted => response,
        }
    }

    /// Whether the local state grants `permission` to a principal under `rules`, which the caller has already looked up.
    pub fn grants(&self, permission: &Permission, principal: &Principal, rules: Option<&Rules>) -> bool {
        matches!(self.verdict(permission, principal, rules, None), Ok(Verdict::Granted))
    }

    /// The same for an object version that the caller has already read, live or at the permission's point.
    pub fn grants_for_row(
        &self,
        permission: &Permission,
        principal: &Principal,
        rules: Option<&Rules>,
        row: &ObjectRow,
    ) -> bool {
        if permission.point.is_none() {
            let Ok(tags_in_source) = &self.tags_in_source(permission, rules) else { return false };
            let observed = Observed { tags_in_source, ..self.observed_of(Some(row)) };
            return permission.evaluate(principal, rules, observed) == Verdict::Granted;
        }
        matches!(self.verdict_at_point(permission, principal, rules, row), Ok(Verdict::Granted))
    }
}

/// The error for a request that is not authorized.
pub fn denied() -> S3Error {
    s3_error!(AccessDenied, "Access Denied")
}

/// Whether a policy of the principal or the bucket has a condition on object tags.
pub fn reads_object_tags(principal: &Principal, rules: Option<&Rules>) -> bool {
    principal.reads_object_tags() || rules.is_some_and(Rules::reads_object_tags)
}

pub(crate) fn reads_version_id(principal: &Principal, rules: Option<&Rules>) -> bool {
    let of_bucket = rules.and_then(|rules| rules.policy.as_ref());
    [principal.own_policy(), principal.session_policy(), of_bucket].into_iter().flatten().any(Policy::reads_version_id)
}

/// Whether an error reveals that a key or a version does not exist, or is a delete marker.
fn reveals_absence(error: &S3Error) -> bool {
    let deleted = error.headers().is_some_and(|headers| headers.contains_key("x-amz-delete-marker"));
    deleted || matches!(error.code(), S3ErrorCode::NoSuchKey | S3ErrorCode::NoSuchVersion)
}
