//! The scrubs that an operator starts, resumes and cancels. `jobs/scrub.rs` has the background scrub.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use parking_lot::Mutex;
use serde::Serialize;

use super::Node;
use super::storage::StorageError;
use crate::group::handle::Group;
use crate::group::repair::resume::Position;
use crate::group::repair::{self, Findings, PassError, Purpose};
use crate::host::{clock, progress};
use crate::jobs::archive::loss;
use crate::jobs::{locked_losses, runner};
use crate::net::repair::Report;
use crate::net::requests::Request;

/// The scrub that this node runs, or ran last.
#[derive(Clone, Debug, Serialize)]
pub struct ScrubStatus {
    /// When it began, in Unix milliseconds.
    pub began_ms: u64,
    /// Its bucket and key prefix; absent for the whole cluster.
    pub scope: Option<(String, String)>,
    /// Present if it continues an interrupted scrub: when that began, and the percentage that it had checked.
    pub resumed: Option<(u64, u8)>,
    /// Whether it has ended.
    pub done: bool,
    /// Why it ended early, if it did.
    pub error: Option<String>,
    /// What it has found so far.
    #[serde(flatten)]
    pub findings: Findings,
}

pub(super) struct Scrub {
    began_ms: u64,
    scope: Option<(String, String)>,
    /// The principal who accepts the losses in the ledger that the scrub finds.
    accepted_by: Option<String>,
    /// Where the interrupted scrub that it continues had stopped.
    resumed: Option<Position>,
    pub(super) findings: Mutex<Findings>,
    ended: Mutex<Option<Result<(), String>>>,
}

impl Node {
    /// Begins to read and repair every copy under a bucket and key prefix, or everywhere. If this node already runs
    /// the same scrub, that one continues.
    #[boxed]
    pub async fn start_scrub(&self, scope: Option<(String, String)>) -> Result<(), StorageError> {
        self.begin_scrub(scope, None, None).await
    }

    /// Continues the scrub with this scope that this node runs, or that was interrupted here. Returns false if there is none.
    #[boxed]
    pub async fn resume_scrub(&self, scope: Option<(String, String)>) -> Result<bool, StorageError> {
        if self.scrub_status().is_some_and(|scrub| !scrub.done && scrub.scope == scope) {
            return Ok(true);
        }
        let Some(position) = Position::load(&self.group().host, scope.as_ref()) else { return Ok(false) };
        self.begin_scrub(scope, None, Some(position)).await.map(|()| true)
    }

    /// Begins a scrub of everything, which records the ledger entries without any good copy as lost for good.
    #[boxed]
    pub async fn accept_ledger_loss(&self, principal: &str) -> Result<(), StorageError> {
        self.begin_scrub(None, Some(principal.to_owned()), None).await
    }

    /// Has every scrub call `check` with the keys directory. Its error says what would stop the next start.
    pub fn on_scrub(&self, check: fn(&std::path::Path) -> Result<(), String>) {
        self.group().blobs.health.metadata.lock().start_check = Some(check);
    }

    async fn begin_scrub(
        &self,
        scope: Option<(String, String)>,
        accepted_by: Option<String>,
        resumed: Option<Position>,
    ) -> Result<(), StorageError> {
        self.catch_up_shared().await?;
        if let Some((bucket, _)) = &scope {
            self.bucket(bucket)?.ok_or(StorageError::NoSuchBucket)?;
        }
        self.group().host.running()?;
        let mut current = self.running().scrub.lock();
        if let Some(running) = current.as_ref().filter(|scrub| scrub.ended.lock().is_none()) {
            return if running.scope == scope && running.accepted_by == accepted_by {
                Ok(())
            } else {
                Err(StorageError::Busy)
            };
        }
        let began_ms = clock::now().wall_ns / 1_000_000;
        let scrub = Arc::new(Scrub {
            began_ms,
            scope,
            accepted_by,
            resumed,
            findings: Mutex::default(),
            ended: Mutex::default(),
        });
        *current = Some(scrub.clone());
        runner::once(self.group(), "requested-scrub", |group| async move {
            let ended = runner::catch_panic(Box::pin(scrub.run(&group))).await;
            let ended = ended.unwrap_or_else(|| Err("the scrub has panicked; see `entangle jobs`".to_owned()));
            if ended.is_ok() {
                Position::discard(&group.host, scrub.scope.as_ref());
            }
            // The health in the result must not count the suspects that this scrub has cleared on other members.
            Box::pin(repair::pulse::refresh(&group)).await;
            scrub.ended.lock().get_or_insert(ended);
        });
        Ok(())
    }

    /// Has the scrub that was started on this node stop after its present batch. Returns false if none is running.
    pub fn cancel_scrub(&self, principal: &str) -> Result<bool, StorageError> {
        let Some(scrub) = self.running().scrub.lock().clone() else { return Ok(false) };
        let mut ended = scrub.ended.lock();
        if ended.is_some() {
            return Ok(false);
        }
        // The command that records the loss may be on its way, and "cancelled" would then be untrue.
        if scrub.accepted_by.is_some() {
            return Err(StorageError::Invalid("a scrub that accepts a loss cannot be cancelled".to_owned()));
        }
        *ended = Some(Err(format!("it was cancelled by {principal}")));
        scrub.findings.lock().is_cancelled = true;
        Ok(true)
    }

    /// The newest scrub that was started on this node.
    #[must_use]
    pub fn scrub_status(&self) -> Option<ScrubStatus> {
        let scrub = self.running().scrub.lock().clone()?;
        let cancelled = self.group().host.running().err().map(|error| Err(error.to_string()));
        let ended = scrub.ended.lock().clone().or(cancelled);
        let findings = scrub.findings.lock().clone();
        let (done, error) = (ended.is_some(), ended.and_then(Result::err));
        let resumed = scrub.resumed.as_ref().map(|at| (at.began_ms, (u32::from(at.prefix) * 100 / 256) as u8));
        Some(ScrubStatus { began_ms: scrub.began_ms, scope: scrub.scope.clone(), resumed, done, error, findings })
    }
}

impl Scrub {
    async fn run(&self, group: &Arc<Group>) -> Result<(), String> {
        Box::pin(self.check(group)).await.map_err(|error| error.to_string())?;
        // A resumed scrub has not seen all accepted losses.
        if self.scope.is_none() && self.resumed.is_none() {
            let findings = self.findings.lock().clone();
            let updated = Box::pin(locked_losses::update(group, self.accepted_by.as_deref(), &findings)).await;
            if updated.map_err(|error| format!("the accepted losses were not recorded: {error}"))? {
                *self.findings.lock() = Findings::default();
                Box::pin(self.check(group)).await.map_err(|error| error.to_string())?;
            }
        }
        let Some(principal) = &self.accepted_by else { return Ok(()) };
        // A check names a limited number of entries, so a large loss takes several rounds.
        loop {
            let findings = self.findings.lock().clone();
            let accepted =
                repair::while_running(&group.host, Box::pin(loss::accept(group, principal, &findings))).await;
            let accepted = accepted.map_err(|error| error.to_string())?;
            if !accepted.map_err(|error| format!("the loss was not accepted: {error}"))? {
                return Ok(());
            }
            *self.findings.lock() = Findings::default();
            Box::pin(self.check(group)).await.map_err(|error| error.to_string())?;
            let last = |findings: &Findings| findings.lost_entries.as_ref().and_then(|lost| lost.last().copied());
            if last(&self.findings.lock()) <= last(&findings) {
                return Ok(());
            }
        }
    }

    async fn check(&self, group: &Group) -> Result<(), PassError> {
        let fresh = || Position { scope: self.scope.clone(), began_ms: self.began_ms, prefix: 0 };
        let (position, purpose) = (self.resumed.clone().unwrap_or_else(fresh), Purpose::Scrub(self.scope.clone()));
        let began_ms = position.began_ms;
        if self.resumed.is_none() {
            // This attempt may find a fault below the position of an earlier one.
            Position::discard(&group.host, self.scope.as_ref());
        }
        self.findings.lock().first_prefix = position.prefix;
        position.follow(&group.host, &self.findings, repair::run(group, &purpose, &self.findings)).await?;
        if self.scope.is_none() {
            let (report, membership) = (self.findings.lock().report.clone(), group.members.current());
            let vaults = group.blobs.vaults().map_or(0, |vaults| vaults.handles.len());
            // A member or a vault may have been added during the pass.
            let has_all = report.member_bytes.len() == membership.members.len() && report.vault_bytes.len() == vaults;
            if has_all && !self.findings.lock().is_partial {
                repair::tell(group, &membership, &Request::scrubbed(began_ms)).await;
            }
            // The totals of a resumed scrub lack a part of the bodies.
            if self.resumed.is_none() {
                repair::publish(group, Report { is_of_scrub: Some(true), ..report }).await;
            }
        }
        let check = Box::pin(repair::metadata::check(group, self.scope.as_ref(), &self.findings));
        Ok(repair::while_running(&group.host, progress::waiting("the members check their metadata", check)).await?)
    }
}
