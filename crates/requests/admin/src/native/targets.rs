//! The targets of bucket notifications. Targets that are stores are tested and removed here too.

use access::{RequestContext, reads};
use api::targets::{Target, TargetChange, TargetName, TargetRemoval, Targets};
use events::targets::{self, TargetError};
use http::StatusCode;
use replication::targets::{self as stores, ReplicationError};
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use tokio::time::{Instant, sleep};

use super::others::{Others, trouble};
use super::{NativeRoutes, document, json, watch};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// Each group delivers its own events. The response has their sum, the longest lag and the first failure.
    pub(super) async fn list_targets(&self, others: Option<&Others<'_>>) -> S3Result<S3Response<Body>> {
        let mut targets = targets::list(&self.node).map_err(|error| error::read(&error))?;
        if let Some(others) = others.filter(|_| !targets.is_empty()) {
            for (group, report) in others.read::<Targets>("targets").await {
                targets.iter_mut().for_each(|target| add(target, &group.name, &report));
            }
        }
        json(StatusCode::OK, &Targets { targets })
    }

    pub(super) async fn change_target(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
    ) -> S3Result<S3Response<Body>> {
        let (node, principal) = (&self.node, context.caller.name());
        let change: TargetChange = document(context, ("change of a target", SMALL_DOCUMENT_LEN_MAX))?;
        let is_per_group = matches!(change, TargetChange::Test(_) | TargetChange::Skip(_));
        if !self.change_store(principal, &change).await? {
            // A removal takes effect in every group, also if the request names one.
            if let TargetChange::Remove(TargetRemoval { name, force: false }) = &change
                && let Some(others) = Others::all(node, context)
            {
                self.expect_delivered(&others, name).await?;
            }
            let changed = match change {
                TargetChange::Add(new) => targets::add(node, principal, *new).await,
                TargetChange::Test(TargetName { name }) => targets::test(node, &name).await,
                TargetChange::Skip(TargetName { name }) => targets::skip(node, principal, &name).await,
                TargetChange::Remove(TargetRemoval { name, force }) => {
                    targets::remove(node, principal, &name, force).await
                }
            };
            changed.map_err(|error| refused(&error))?;
        }
        if let Some(others) = others.filter(|_| is_per_group) {
            let groups: Vec<_> = others.groups().map(|group| (group.id, group.name.clone())).collect();
            for (id, name) in groups {
                others.repeat::<Targets>(id, "targets").await.map_err(|mut error| {
                    error.set_message(format!("In the group {name}: {}", trouble(&error)));
                    error
                })?;
            }
        }
        self.list_targets(others).await
    }

    /// Makes the change if its target is a store, and returns whether it is.
    async fn change_store(&self, principal: &str, change: &TargetChange) -> S3Result<bool> {
        let name = match change {
            TargetChange::Add(_) => return Ok(false),
            TargetChange::Test(TargetName { name }) | TargetChange::Skip(TargetName { name }) => name,
            TargetChange::Remove(TargetRemoval { name, .. }) => name,
        };
        // The test of a receiver of events needs no quorum.
        if self.node.ready().is_ok() {
            reads::catch_up_shared(&self.node).await?;
        }
        let Some(store) = stores::find(&self.node, name).map_err(|error| error::read(&error))? else {
            return Ok(false);
        };
        let changed = match change {
            TargetChange::Test(_) => stores::test(&self.node, &store).await,
            TargetChange::Remove(removal) => stores::remove(&self.node, principal, &store, removal.force).await,
            _ => Err(ReplicationError::Invalid(
                "a store gets no events; `entangle replication remove` ends a copy".to_owned(),
            )),
        };
        changed.map(|()| true).map_err(|error| super::replication::refused(&error))
    }

    /// Refuses a removal that would drop the events of another group.
    async fn expect_delivered(&self, others: &Others<'_>, name: &str) -> S3Result<()> {
        reads::catch_up_shared(&self.node).await?;
        if !self.node.targets().map_err(|error| error::read(&error))?.iter().any(|(row, _)| row.target.name == name) {
            return Ok(());
        }
        let (map, deadline) = (self.node.map(), Instant::now() + targets::REMOVE_WAIT);
        let is_behind = |part: &Target| part.name == name && (part.lag_ms > 0 || part.lag_known == Some(false));
        loop {
            let mut behind = None;
            for (group, report) in others.read::<Targets>("targets").await {
                match report {
                    Ok(report) if report.targets.iter().any(is_behind) => {
                        behind = Some(&group.name);
                    }
                    Err(error) if map.buckets.iter().any(|(_, route)| route.has(group.id)) => {
                        let (group, reason) = (&group.name, trouble(&error));
                        return Err(s3_error!(
                            ServiceUnavailable,
                            "The target was not removed: events may wait in the group {group} ({reason}). Use --force to drop them."
                        ));
                    }
                    _ => {}
                }
            }
            let Some(group) = behind else { return Ok(()) };
            if Instant::now() > deadline {
                return Err(refused(&TargetError::InUse(format!(
                    "events may wait for this target in the group {group}"
                ))));
            }
            sleep(targets::REMOVE_WAIT / 10).await;
        }
    }
}

fn add(target: &mut Target, group: &str, report: &S3Result<Targets>) {
    let failure = match report {
        Ok(report) => report.targets.iter().find(|part| part.name == target.name).and_then(|part| {
            target.delivered = target.delivered.saturating_add(part.delivered);
            target.lag_ms = target.lag_ms.max(part.lag_ms);
            if part.lag_known == Some(false) {
                target.lag_known = Some(false);
            }
            part.trouble.clone()
        }),
        Err(error) => {
            target.lag_known = Some(false);
            Some(trouble(error))
        }
    };
    if target.trouble.is_none() {
        target.trouble = failure.map(|failure| format!("in the group {group}: {failure}"));
    }
}

fn refused(reason: &TargetError) -> S3Error {
    let custom = |code, status| error::custom(code, status, error::sentence(&reason.to_string()));
    match reason {
        TargetError::Unknown(_) => custom("NoSuchTarget", StatusCode::NOT_FOUND),
        TargetError::Settings(_) | TargetError::Refused(_) => custom("InvalidTarget", StatusCode::BAD_REQUEST),
        TargetError::InUse(_) => custom("TargetInUse", StatusCode::CONFLICT),
        TargetError::Unconfirmed(_) => custom("TargetUnusable", StatusCode::CONFLICT),
        TargetError::Watch(reason) => watch::refused(reason),
        TargetError::Write(reason) => error::write(reason),
        TargetError::Read(reason) => error::read(reason),
    }
}
