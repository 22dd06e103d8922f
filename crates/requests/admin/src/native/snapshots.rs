//! The routes under `snapshots/BUCKET`. Whatever removes or rewrites history needs an administrator, so that a stolen application
//! key cannot make its damage permanent.

mod describe;
mod proof;

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext, reads};
use api::snapshots::{
    Changed, DiffPage, DiffRequest, Difference, HistoryChange, Point as ApiPoint, RestoreRequest, Restored, Scope,
};
use http::{Method, StatusCode};
use node::{Author, Comparing, HistoryError, RestoreScope, Restoring, RollbackSettings};
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::forwarded::Forwarded;
use s3wire::names::is_bucket_name;
use types::command::AccessVersion;
use types::history::{Change, Point, Schedule};
use types::identity::ClusterRight;
use types::{GroupId, Op, Outcome, Refusal, Timestamp};

use super::{NativeRoutes, decode, document, json, no_such_route};
use crate::limits::{DIFF_PAGE_KEYS_MAX, SMALL_DOCUMENT_LEN_MAX};

/// One request for a bucket's history.
struct Call<'a> {
    routes: &'a NativeRoutes,
    context: &'a RequestContext,
    bucket: &'a str,
    /// False at a gateway that was started without `--allow-admin`.
    allows_administration: bool,
}

impl NativeRoutes {
    /// `path` is the bucket, and possibly a slash and the name of a part.
    pub(super) async fn snapshots(
        &self,
        context: &RequestContext,
        request: S3Request<Body>,
        path: &str,
    ) -> S3Result<S3Response<Body>> {
        let (bucket, part) = path.split_once('/').unwrap_or((path, ""));
        let bucket = decode(bucket)?;
        if !is_bucket_name(&bucket) {
            return Err(s3_error!(InvalidBucketName));
        }
        context.set_target(&bucket, None);
        let forwarded = request.extensions.get::<Forwarded>();
        let allows_administration = forwarded.is_none_or(|forwarded| forwarded.allows_administration);
        let call = Call { routes: self, context, bucket: &bucket, allows_administration };
        let parameter = |wanted: &str| {
            let mut pairs = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
            pairs.find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned()).unwrap_or_default()
        };
        let (name, after, method) = (parameter("name"), parameter("after"), request.method.clone());
        match (method, part) {
            (Method::GET, "") => json(StatusCode::OK, &call.list().await?),
            (Method::POST, "") => json(StatusCode::OK, &Box::pin(call.change()).await?),
            (Method::POST, "diff") => json(StatusCode::OK, &Box::pin(call.diff()).await?),
            (Method::POST, "restore") => json(StatusCode::OK, &Box::pin(call.restore()).await?),
            (Method::GET, "receipt") => Box::pin(call.receipt(&name)).await,
            (Method::GET, "manifest") => Box::pin(call.manifest(&name, after)).await,
            (Method::DELETE, "former-window") => json(StatusCode::OK, &Box::pin(call.discard_former_window()).await?),
            (_, "" | "diff" | "former-window" | "restore" | "receipt" | "manifest") => Err(s3_error!(MethodNotAllowed)),
            _ => Err(no_such_route()),
        }
    }
}

impl Call<'_> {
    async fn change(&self) -> S3Result<Changed> {
        let request: HistoryChange = document(self.context, ("change of history", SMALL_DOCUMENT_LEN_MAX))?;
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let author = self.author(self.authorize_change(&request).await?);
            match self.apply(&author, request.clone()).await {
                Err(HistoryError::Refused(Refusal::AccessChanged)) => {}
                result => return result.map_err(|error| error::history(&error)),
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }

    async fn diff(&self) -> S3Result<DiffPage> {
        let DiffRequest { from, to, prefix, after } = document(self.context, ("diff", SMALL_DOCUMENT_LEN_MAX))?;
        let (from, to) = (point(from), to.map(point));
        reads::catch_up_shared(&self.routes.node).await?;
        let mut base = self.context.native_permission();
        base.condition_values.prefix = Some(prefix.clone());
        self.routes
            .authorizer
            .authorize(&base.to_bucket(Action::ListBucket, self.bucket).at(Some(from.clone())))
            .await?;
        let comparing = Comparing { from: Some(from), to, prefix, after, max: DIFF_PAGE_KEYS_MAX };
        let page = self.routes.node.diff(self.bucket, &comparing).await.map_err(|error| error::history(&error))?;
        let differences = page.entries.into_iter().map(|entry| Difference {
            key: entry.key,
            from: entry.from.as_ref().map(describe::version),
            to: entry.to.as_ref().map(describe::version),
        });
        Ok(DiffPage { differences: differences.collect(), next: page.next })
    }

    async fn restore(&self) -> S3Result<Restored> {
        let RestoreRequest { at, scope, delete, after } = document(self.context, ("restore", SMALL_DOCUMENT_LEN_MAX))?;
        let scope = match scope {
            Scope::Key(key) => RestoreScope::Key(key),
            Scope::Prefix(prefix) => RestoreScope::Prefix(prefix),
        };
        let restoring = Restoring { at: point(at), scope, deletes_newer: delete, after };
        let author = self.author(self.authorize_administrator().await?);
        let page = self.routes.node.restore(&author, self.bucket, &restoring).await;
        let page = page.map_err(|error| error::history(&error))?;
        Ok(Restored { written: page.written, deleted: page.deleted, next: page.next })
    }

    async fn discard_former_window(&self) -> S3Result<Changed> {
        let author = self.author(self.authorize_administrator().await?);
        let discarded = self.routes.node.change_history(&author, self.bucket, Change::DiscardFormerWindow).await;
        discarded.map_err(|error| error::history(&error))?;
        Ok(self.changed(self.bucket, None))
    }

    /// Returns the versions of the rules on which the decision rests.
    async fn authorize_change(&self, request: &HistoryChange) -> S3Result<Vec<AccessVersion>> {
        let (authorizer, base) = (&self.routes.authorizer, self.context.native_permission());
        reads::catch_up_shared(&self.routes.node).await?;
        let mut judged = authorizer.identities.versions(&self.context.caller)?;
        match request {
            // A bucket policy must not keep an administrator from protecting the bucket.
            HistoryChange::Create { retain_until_ms: None, .. } | HistoryChange::Window { .. } => {
                if !self.is_administrator() {
                    judged.push(authorizer.authorize(&base.to_bucket(Action::PutBucketVersioning, self.bucket)).await?);
                }
            }
            HistoryChange::Fork { source, .. } => {
                if !is_bucket_name(source) {
                    return Err(s3_error!(InvalidBucketName));
                }
                authorizer.authorize(&base.to_bucket(Action::CreateBucket, self.bucket)).await?;
                self.ensure_fork_is_at_root()?;
                judged.push(authorizer.authorize_whole_bucket(self.context, source).await?);
            }
            _ => return self.authorize_administrator().await,
        }
        Ok(judged)
    }

    /// Only the root knows the rules of every source. A fork is routed to another group only if its name is taken there.
    fn ensure_fork_is_at_root(&self) -> S3Result<()> {
        let node = &self.routes.node;
        if node.group_id() == GroupId::ROOT {
            return Ok(());
        }
        let row = node.bucket(self.bucket).map_err(|error| error::read(&error))?;
        Err(error::refusal(&match row.filter(|row| row.admits(None) != Err(Refusal::WrongGroup)) {
            Some(_) => Refusal::BucketAlreadyExists,
            None => Refusal::WrongGroup,
        }))
    }

    async fn authorize_administrator(&self) -> S3Result<Vec<AccessVersion>> {
        if !self.allows_administration {
            return Err(super::refused_at_gateway());
        }
        Box::pin(self.routes.authorizer.authorize_on_cluster(self.context, Action::Administer)).await?;
        self.routes.administrator_versions(self.context)
    }

    async fn apply(&self, author: &Author, request: HistoryChange) -> Result<Changed, HistoryError> {
        let (node, mut source) = (&self.routes.node, self.bucket.to_owned());
        let change = match request {
            HistoryChange::Rollback { at, keep_lifecycle, settings } => {
                let settings = match (settings, keep_lifecycle) {
                    (true, _) => RollbackSettings::Restore,
                    (false, true) => RollbackSettings::Keep,
                    (false, false) => RollbackSettings::DisableLifecycle,
                };
                let done = node.roll_back(author, self.bucket, point(at), settings).await?;
                return Ok(Changed {
                    disabled_rules: done.disabled_rules,
                    restored_settings: done.restored_settings.into_iter().map(str::to_owned).collect(),
                    newer_settings: done.newer_settings.into_iter().map(str::to_owned).collect(),
                    ..self.changed(&source, Some(done.undo.name))
                });
            }
            HistoryChange::Create { name, retain_until_ms } => Change::Create { name, retain_until_ms },
            HistoryChange::Delete { name } => Change::Delete { name },
            HistoryChange::Retain { name, until_ms } => Change::Retain { name, until_ms },
            HistoryChange::Window { keep_s } => {
                let change =
                    Change::SetWindow { keep_s: (keep_s > 0).then_some(keep_s), may_shorten: self.is_administrator() };
                node.change_history(author, self.bucket, change).await?;
                let former_window =
                    node.bucket(self.bucket)?.and_then(|row| describe::former_window(row.history.as_ref()?));
                return Ok(Changed { former_window, ..self.changed(&source, None) });
            }
            HistoryChange::Schedule { every_s, keep } => Change::SetSchedule(Some(Schedule { every_s, keep })),
            HistoryChange::Unschedule {} => Change::SetSchedule(None),
            HistoryChange::Fork { source: name, at } => {
                source.clone_from(&name);
                Change::Fork { source: name, at: point(at) }
            }
            HistoryChange::Detach {} => Change::Detach,
            HistoryChange::Drop {} => Change::Drop,
            HistoryChange::Seal { name } => {
                if self.is_sealed_by_removed_group(&name).await? {
                    node.change_history(author, self.bucket, Change::Unseal { name: name.clone() }).await?;
                }
                Change::Seal { name, salt: node::keys::random() }
            }
            HistoryChange::Unseal { name } => Change::Unseal { name },
        };
        Ok(match node.change_history(author, self.bucket, change).await?.outcome {
            Outcome::Snapshot(taken) => self.changed(&source, Some(taken.name)),
            _ => self.changed(&source, None),
        })
    }

    /// Such a seal has no proof any more, because its ledger entry has gone with the group.
    async fn is_sealed_by_removed_group(&self, name: &str) -> Result<bool, HistoryError> {
        let node = &self.routes.node;
        let snapshot = catalog::history::snapshot(&node.read(), self.bucket, name)?;
        let Some(group) = snapshot.and_then(|row| row.seal?.proof?.order.group()) else { return Ok(false) };
        Ok(node.has_groups() && node.ledger_keeper(group).await?.is_none())
    }

    /// `source` is the bucket that has the snapshot.
    fn changed(&self, source: &str, snapshot: Option<String>) -> Changed {
        Changed {
            bucket: self.bucket.to_owned(),
            alias: snapshot.as_deref().map(|name| describe::alias(source, name)),
            snapshot,
            disabled_rules: Vec::new(),
            restored_settings: Vec::new(),
            newer_settings: Vec::new(),
            former_window: None,
        }
    }

    fn author(&self, judged: Vec<AccessVersion>) -> Author {
        // A change of history has no body, so any operation without one stands for it.
        let times = Some(self.routes.node.accept_write(&Op::Barrier, self.context.delay()));
        Author { principal: self.context.caller.name().to_owned(), judged, times }
    }

    fn is_administrator(&self) -> bool {
        self.allows_administration
            && self.routes.authorizer.expect_cluster_right(self.context, Action::Administer).is_ok()
    }

    fn is_monitor(&self) -> S3Result<bool> {
        Ok(self.routes.authorizer.identities.principal(&self.context.caller)?.cluster_right() >= ClusterRight::Monitor)
    }
}

fn point(point: ApiPoint) -> Point {
    match point {
        ApiPoint::Snapshot(name) => Point::Snapshot(name),
        ApiPoint::TimeMs(ms) => Point::Time(Timestamp(ms.saturating_mul(1_000_000))),
    }
}
