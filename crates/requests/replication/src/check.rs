//! Compares a bucket with its copy, one page at a time. It changes nothing, and any member of the group can do it.

use std::time::Duration;

use api::replication::{Check, CheckPage, KeyDifference};
use async_recursion::async_recursion as boxed;
use catalog::replication::{self, Pair};
use futures::{StreamExt as _, TryStreamExt as _};
use node::Node;
use node::pacing::Backoff;
use types::Timestamp;
use types::replication::Position;

use crate::compare::{self, Difference, Evidence};
use crate::failure::{Failure, Kind};
use crate::source::{Budget, Source, Wanted};
use crate::store::Store;
use crate::sync::{CHANGED_KEY, Link};
use crate::targets::{ReplicationError, no_rule};
use crate::walk;

/// A key that differs is looked at again after this time, in case its change was just being copied.
const SECOND_LOOK_AFTER: Duration = Duration::from_secs(3);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));
const ATTEMPTS_MAX: u32 = 6;

/// A page that is ready to be checked.
pub struct Checker {
    link: Link,
    at: Position,
    /// When the whole check began.
    began: Timestamp,
    evidence: Evidence,
}

enum Finding {
    Nothing,
    Equal,
    Unselected,
    Kept,
    /// Why, and when the source's version was written, if it has one.
    Differs(String, Option<Timestamp>),
}

impl Checker {
    /// Checks the request. Afterwards the local state has every write that was acknowledged before.
    #[boxed]
    pub async fn new(node: &Node, request: &Check) -> Result<Self, ReplicationError> {
        let Check { bucket, target, after, download } = request;
        let invalid = || ReplicationError::Invalid("the position is not one that a page has returned".to_owned());
        let (began, at) =
            after.as_deref().map_or_else(|| Some((node.now(), Position::default())), parse).ok_or_else(invalid)?;
        let view = node.read_caught_up(Some(bucket)).await?;
        let row = catalog::query::bucket(&view, bucket)?.unwrap_or_default();
        let rules = replication::configuration(&row)?;
        let pair =
            if rules.targets().contains(&target.as_str()) { Pair::read(&view, bucket, &row, target)? } else { None };
        let pair = pair.ok_or_else(|| no_rule(bucket, Some(target)))?;
        let store = Store::open(node, &pair.target).map_err(ReplicationError::Invalid)?;
        let link = Link::new(Source::new(node.clone(), (pair, rules), None, Budget::of(node)), store);
        Ok(Self { link, at, began, evidence: if *download { Evidence::Bytes } else { Evidence::ETagOrBytes } })
    }

    /// This can take as long as downloading the page's objects.
    #[boxed]
    pub async fn run(self) -> CheckPage {
        self.page()
            .await
            .unwrap_or_else(|failure| CheckPage { error: Some(failure.to_string()), ..CheckPage::default() })
    }

    async fn page(&self) -> Result<CheckPage, Failure> {
        let listed = BACKOFF.retry(ATTEMPTS_MAX, may_pass, || walk::page(&self.link, &self.at)).await?;
        let next = listed.next.map(|at| format!("{}:{}:{}", self.began.0, u8::from(at.is_in_copy), at.after));
        let mut page = CheckPage { next, ..CheckPage::default() };
        let mut differing = self.look_at(listed.keys.into_iter().map(|(key, _)| key).collect(), &mut page).await?;
        if !differing.is_empty() {
            tokio::time::sleep(SECOND_LOOK_AFTER).await;
            differing =
                self.look_at(differing.into_iter().map(|(difference, _)| difference.key).collect(), &mut page).await?;
        }
        let Source { node, pair, .. } = &*self.link.source;
        let progress = node.read_rows(|rows| replication::progress(rows, &pair.bucket, &pair.target.name))?;
        let progress = progress.filter(|progress| pair.is_described_by(&progress.basis));
        for (difference, written) in differing {
            // The key's state from before the check is gone, so only the sender knows whether that was copied.
            let is_on_its_way = progress.as_ref().is_some_and(|progress| {
                progress.waiting_since.is_none_or(|since| since > self.began)
                    && progress.comparison.is_none()
                    && progress.unlisted.is_none()
                    && progress.problems.iter().all(|problem| problem.key != difference.key)
            });
            if is_on_its_way && written > Some(self.began) {
                page.changed += 1;
            } else {
                page.differences.push(difference);
            }
        }
        Ok(page)
    }

    /// Counts the keys that are as they should be, and returns the others.
    async fn look_at(
        &self,
        keys: Vec<String>,
        page: &mut CheckPage,
    ) -> Result<Vec<(KeyDifference, Option<Timestamp>)>, Failure> {
        let look = |key: String| async move {
            match BACKOFF.retry(ATTEMPTS_MAX, may_pass, || self.examine(&key)).await {
                Err(failure) if failure.kind == Kind::Superseded => {
                    Ok((key, Finding::Differs(failure.to_string(), Some(self.link.source.node.now()))))
                }
                Err(failure) if matches!(failure.kind, Kind::Refused | Kind::Passing) => {
                    // One object that cannot be compared must not hide all later ones, but a store that is down ends the check.
                    self.link.remote.list(&self.link.prefix, "", 1).await?;
                    Ok((key, Finding::Differs(format!("it cannot be compared: {failure}"), None)))
                }
                finding => finding.map(|finding| (key, finding)),
            }
        };
        let parallel = self.link.remote.store.parallel.div_ceil(2) as usize;
        let (mut findings, mut differing) = (futures::stream::iter(keys).map(look).buffered(parallel), Vec::new());
        while let Some((key, finding)) = findings.try_next().await? {
            match finding {
                Finding::Nothing => {}
                Finding::Equal => page.equal += 1,
                Finding::Unselected => page.not_selected += 1,
                Finding::Kept => page.kept += 1,
                Finding::Differs(reason, written) => differing.push((KeyDifference { key, reason }, written)),
            }
        }
        Ok(differing)
    }

    async fn examine(&self, key: &str) -> Result<Finding, Failure> {
        let Link { source, remote, .. } = &self.link;
        let (difference, version) = match (source.wanted(key)?, self.at.is_in_copy) {
            (Wanted::Unselected, false) => return Ok(Finding::Unselected),
            (Wanted::Kept, true) => return Ok(Finding::Kept),
            (Wanted::Gone(marker), true) if self.link.extra(key).await?.is_some() => (Difference::Extra, marker),
            (Wanted::Object(object), false) => {
                if !self.link.keeps_key(key, object.row.len == 0).await? {
                    return Ok(Finding::Differs(CHANGED_KEY.to_owned(), None));
                }
                let difference = match remote.head(key).await? {
                    None => Some(Difference::Missing),
                    Some(copy) if compare::has_same_bytes(source, remote, (&object, &copy), self.evidence).await? => {
                        compare::other_difference(remote, (&object, &copy)).await?
                    }
                    Some(_) => Some(Difference::Content),
                };
                let Some(difference) = difference else { return Ok(Finding::Equal) };
                (difference, Some(object))
            }
            _ => return Ok(Finding::Nothing),
        };
        Ok(Finding::Differs(difference.to_string(), version.map(|version| version.row.order.timestamp)))
    }
}

fn may_pass(failure: &Failure) -> bool {
    failure.kind != Kind::Refused
}

fn parse(token: &str) -> Option<(Timestamp, Position)> {
    let (began, rest) = token.split_once(':')?;
    let (side, after) = rest.split_once(':').filter(|(side, _)| matches!(*side, "0" | "1"))?;
    Some((Timestamp(began.parse().ok()?), Position { is_in_copy: side == "1", after: after.to_owned(), count: 0 }))
}
