//! Erasure of an object, and its progress at each member.

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext, reads};
use api::objects::{Erase as EraseRequest, Erasure, ErasureProgress};
use api::replication::{Holder, StartedErasure};
use catalog::{history, query};
use http::{StatusCode, Uri};
use node::{Wait, WriteRequest};
use s3s::{Body, S3Error, S3Response, S3Result, s3_error};
use s3wire::error;
use s3wire::request::Query;
use types::command::Erase;
use types::history::HistoryRefusal;
use types::state::{ReadError, StateRead};
use types::{GroupId, Op, OrderKey, Outcome, Refusal};

use super::groups::find_group;
use super::others::{Others, trouble};
use super::{NativeRoutes, document, json};
use crate::groups::name_of;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// Erases an object in every group whose ledger can name it: those of its bucket, and of earlier buckets of that name.
    /// The parameter `also` adds a group that a restored root does not know as a former owner.
    pub(super) async fn erase(
        &self,
        context: &RequestContext,
        others: Option<&Others<'_>>,
        uri: &Uri,
    ) -> S3Result<S3Response<Body>> {
        let request: EraseRequest = document(context, ("object", SMALL_DOCUMENT_LEN_MAX))?;
        let Some(others) = others else {
            return json(StatusCode::ACCEPTED, &self.erase_here(context, &request).await?);
        };
        let (own, mut started) = (self.node.group_id(), Vec::new());
        let also = Query::of(uri).get("also").map(|name| find_group(&self.node.map(), name)).transpose()?;
        let route = async || self.node.refresh_map().await.ok().map(|map| map.route(&request.bucket).cloned());
        let before = route().await;
        let mut groups = self.node.erasure_groups(&request.bucket).await;
        if let Ok(groups) = &mut groups
            && let Some(also) = also.filter(|also| !groups.contains(also))
        {
            groups.push(also);
        }
        // Former groups may keep a copy of the object, which must stay if its owner refuses the erasure.
        let owner = self
            .node
            .map()
            .route(&request.bucket)
            .filter(|route| route.has_moved())
            .map(|route| route.owner(&request.key));
        let mut of_owner = None;
        if let Some(owner) = owner.filter(|owner| *owner != own && groups.is_ok()) {
            match others.repeat::<StartedErasure>(owner, "erasures").await {
                Err(error) if error.status_code().is_some_and(|status| status.is_client_error()) => return Err(error),
                Err(error) => {
                    let (name, reason) = (name_of(&self.node.map(), owner).name, trouble(&error));
                    return Err(incomplete(&format!(
                        "the group {name} has not begun ({})",
                        reason.trim_end_matches('.')
                    )));
                }
                Ok(erasure) => of_owner = Some(erasure),
            }
        }
        // A group that never held the bucket must not get the key into its journal.
        if !groups.as_ref().is_ok_and(|groups| !groups.is_empty() && !groups.contains(&own)) {
            started.push(self.erase_here(context, &request).await?);
        }
        let groups = groups.map_err(|reason| incomplete(&format!("the root group cannot say where else: {reason}")))?;
        let mut failures = Vec::new();
        for group in groups.clone().into_iter().filter(|group| *group != own) {
            let result = match of_owner.take_if(|_| owner == Some(group)) {
                Some(erasure) => Ok(erasure),
                None => others.repeat::<StartedErasure>(group, "erasures").await,
            };
            match result {
                Ok(erasure) => started.push(erasure),
                Err(error) if error.status_code().is_some_and(|status| status.is_client_error()) => return Err(error),
                Err(error) => {
                    let (name, reason) = (name_of(&self.node.map(), group).name, trouble(&error));
                    failures.push(format!("the group {name} has not begun ({})", reason.trim_end_matches('.')));
                }
            }
        }
        // A move that began and ended meanwhile may have taken the key to a group that had already erased it.
        if failures.is_empty() && (before.is_none() || before != route().await) {
            failures.push("the bucket may have moved meanwhile".to_owned());
        }
        // The map is now newer than those erasures. An heir may have copied the details before them, even after its own erasure.
        let map = self.node.map();
        for ledger in &map.inheritances {
            if failures.is_empty() && groups.contains(&ledger.group) {
                let name = name_of(&map, ledger.heir).name;
                let failed = |error| incomplete(&format!("the group {name} has not begun ({})", trouble(&error)));
                started.push(others.repeat_as_new(ledger.heir, "erasures").await.map_err(failed)?);
            }
        }
        let mut targets: Vec<Holder> = started.iter_mut().flat_map(|started| started.targets.drain(..)).collect();
        targets.sort_by(|a, b| (&a.name, &a.destination).cmp(&(&b.name, &b.destination)));
        targets.dedup();
        let forks = started.iter_mut().find_map(|started| started.erasure.forks.take());
        let mut started = started.into_iter().map(|started| started.erasure);
        let first = started.next().filter(|_| failures.is_empty()).ok_or_else(|| incomplete(&failures.join("; ")))?;
        let others: Vec<String> = started.map(|erasure| erasure.erasure).collect();
        let others = (!others.is_empty()).then_some(others);
        let erasure = Erasure { r#final: first.r#final && others.is_none(), others, forks, ..first };
        json(StatusCode::ACCEPTED, &StartedErasure::new(erasure, targets))
    }

    async fn erase_here(
        &self,
        context: &RequestContext,
        EraseRequest { bucket, key }: &EraseRequest,
    ) -> S3Result<StartedErasure> {
        // Erasure deletes every version, so it needs the permission to delete versions.
        let permission = context.native_permission();
        let permission = permission.to(Action::DeleteObjectVersion, bucket, key);
        // An erasure has no body, so any operation without one stands for it.
        let mut deadline = Some(self.node.accept_write(&Op::Barrier, context.delay()));
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let mut judged = self.administrator_versions(context)?;
            // The key's owner evaluates the rules, which may test its tags. Other shards and former owners have only traces.
            let is_owner = match self.node.bucket(bucket).map_err(|error| error::read(&error))? {
                Some(row) => row.admits(Some(key)) != Err(Refusal::WrongGroup),
                None => self.node.group_id() == GroupId::ROOT,
            };
            if is_owner {
                judged.push(self.authorizer.authorize_all_versions(&permission).await?);
            }
            let spans_forks = history::erasure_spans_forks(&self.node.read(), bucket, self.node.cluster_version());
            let spans_forks = spans_forks.map_err(|error| error::read(&error))?;
            let request = WriteRequest {
                principal: context.caller.name().to_owned(),
                request: None,
                op: Op::Erase(Erase { bucket: bucket.clone(), key: key.clone(), told: None, spans_forks }),
                wait: Wait::Commit,
                judged,
            };
            let written = self.node.write_until(request, deadline).await.map_err(|error| error::write(&error))?;
            deadline = written.deadline;
            match written.outcome {
                Outcome::Refused(Refusal::AccessChanged) => reads::catch_up_shared(&self.node).await?,
                Outcome::Refused(Refusal::Locked | Refusal::History(HistoryRefusal::KeyPreserved))
                    if !is_owner && self.node.last_move(bucket).is_some() =>
                {
                    let group = name_of(&self.node.map(), self.node.group_id()).name;
                    return Err(s3_error!(
                        InvalidRequest,
                        "The erasure is incomplete: the object is still locked or retained in the copy that the group {group} \
                         keeps. Run `entangle group purge {group} {bucket}`, and erase it again."
                    ));
                }
                Outcome::Refused(refusal) => return Err(refused(&refusal)),
                _ => {
                    // The key's home may have executed the command before this node.
                    if spans_forks {
                        reads::catch_up_shared(&self.node).await?;
                    }
                    let forks = forks_with_key(&self.node.read(), bucket, key).map_err(|error| error::read(&error))?;
                    let progress = self.progress(written.order).await?;
                    let targets =
                        replication::status::holders(&self.node, bucket).map_err(|error| error::read(&error))?;
                    return Ok(StartedErasure::new(
                        Erasure { forks: (!forks.is_empty()).then_some(forks), ..progress },
                        targets,
                    ));
                }
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }

    pub(super) async fn erasure(&self, order: &str) -> S3Result<S3Response<Body>> {
        let unnamed = || s3_error!(InvalidArgument, "An erasure is named by an order key: 56 hex digits.");
        let order = OrderKey::from_hex(order).ok_or_else(unnamed)?;
        json(StatusCode::OK, &self.progress(order).await?)
    }

    async fn progress(&self, order: OrderKey) -> S3Result<Erasure> {
        let erasure = self.node.erasure(order).await.map_err(|error| error::read(&error))?;
        let no_such = || error::custom("NoSuchErasure", StatusCode::NOT_FOUND, "No erasure has this order key.");
        let erasure = erasure.ok_or_else(no_such)?;
        let r#final = erasure.is_final();
        let members = erasure.members.into_iter().map(|member| ErasureProgress {
            replica: member.replica.0,
            done: member.done.is_ok(),
            waits_for: member.done.err(),
        });
        let members = members.collect();
        Ok(Erasure { erasure: order.to_hex(), r#final, entries: erasure.entries, members, others: None, forks: None })
    }
}

fn forks_with_key(state: &dyn StateRead, bucket: &str, key: &str) -> Result<Vec<String>, ReadError> {
    let mut found = Vec::new();
    for (fork, _) in history::forks(state, bucket)? {
        if query::stored_object(state, &fork, key, None)?.is_some() {
            found.push(fork);
        }
    }
    Ok(found)
}

fn incomplete(reason: &str) -> S3Error {
    s3_error!(
        ServiceUnavailable,
        "The object is not erased in every group that may name it: {reason}. Repeat the request."
    )
}

fn refused(refusal: &Refusal) -> S3Error {
    match refusal {
        Refusal::TooManyRows => error::custom(
            "TooManyVersions",
            StatusCode::CONFLICT,
            "The object has more versions or parts than can be erased at once. Delete versions first, and then erase \
             it: the ledger's details of those versions are erased as well.",
        ),
        Refusal::History(HistoryRefusal::IsFork) => error::custom(
            "BucketIsFork",
            StatusCode::CONFLICT,
            "The bucket is a fork, and would inherit the key again. Erase the key in its source first, or detach the \
             fork. Before cluster version 7, only a detached fork can erase keys.",
        ),
        refusal => error::refusal(refusal),
    }
}
