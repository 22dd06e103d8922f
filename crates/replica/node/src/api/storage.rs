//! The storage methods of [`Node`]: health, scrubs, external vaults and placement rules.

use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use bodies::keys::pieces::StorageKey;
use catalog::query;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use store::external::Location;
use types::object::PlacementId;
use types::state::ReadError;
use types::storage::{ConfigureStorage, MemberPolicy, PIECES_MAX, Rule, VaultSpec, VaultState, is_vault_name};
use types::{Op, Outcome, Refusal, ReplicaId};

use placement::tolerance::{FewCopies, tolerates};

use super::Node;
use super::archive::{ArchiveStatus, RestoreStatus};
use super::disks::DiskStatus;
use super::upkeep::{ScrubPace, VaultUpkeep};
use crate::blobs::health::StorageCounters;
use crate::blobs::vaults::{Handle, VaultTraffic};
use crate::error::WriteError;
use crate::group::handle::Group;
use crate::group::repair::resume::Position;
use crate::group::repair::{self, Findings, PassError, Purpose, peers, reports};
use crate::host::keys::random;
use crate::host::lifetime::blocking;
use crate::host::{clock, progress};
use crate::jobs::archive::loss;
use crate::jobs::health::model;
use crate::jobs::health::{groups, guards};
use crate::jobs::locked_losses;
use crate::jobs::runner;
use crate::net::health::ClusterHealth;
use crate::net::repair::Report;
use crate::net::requests::Request;
use placement::layout::Shortfall;

/// Members, large bodies and vaults, as one node sees them.
#[derive(Clone, Debug, Serialize)]
pub struct HealthStatus {
    /// Members that this node reaches, itself included.
    pub reachable: usize,
    /// The replicas of the others.
    pub unreachable: Vec<u32>,
    /// Further member failures that this group tolerates; 0 while that is unknown.
    pub failures_tolerated: u32,
    /// The health of all groups.
    pub cluster: ClusterHealth,
    /// The last repair pass; absent until one has been reported to this node.
    pub repair: Option<Report>,
    /// Whether that pass applied the present placement rules.
    pub repair_is_current: bool,
    /// Every copy has been read since this time, in Unix milliseconds; absent before the first complete scrub.
    pub scrubbed_ms: Option<u64>,
    /// Whether the background scrub meets its period.
    pub scrub: ScrubPace,
    /// The disks of this node.
    pub disks: Vec<DiskStatus>,
    /// The external vaults.
    pub vaults: Vec<VaultStatus>,
    /// Bytes in the disk cache of remote chunks.
    pub cache_bytes: u64,
    /// Bytes of unreferenced bodies on this node's disks, which garbage collection will remove.
    pub garbage_bytes: u64,
    /// The ledger's archive; absent while the state cannot be read.
    pub archive: Option<ArchiveStatus>,
    /// Present while bodies are fetched from a backup repository.
    pub restore: Option<RestoreStatus>,
    /// Counters since the start.
    pub counters: StorageCounters,
}

/// An external vault, as one node sees it.
#[derive(Clone, Debug, Serialize)]
pub struct VaultStatus {
    /// Its name.
    pub name: String,
    /// Its URL.
    pub url: String,
    /// Its endpoint, unless it is the provider's default.
    pub endpoint: Option<String>,
    /// The path below the URL.
    pub folder: String,
    /// Its failure domain.
    pub region: String,
    /// `active`, `draining` or `inherited`.
    pub state: &'static str,
    /// Why requests fail, while they do.
    pub trouble: Option<String>,
    /// It fails because its marker is missing or wrong.
    pub unrecognised: bool,
    /// What scrub and repair ask of it in 30 days; absent until a repair pass has seen it.
    pub monthly: Option<VaultUpkeep>,
    /// Referenced bytes at the last repair pass.
    pub stored_bytes: Option<u64>,
    /// What this node has asked of it.
    #[serde(flatten)]
    pub traffic: VaultTraffic,
}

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

impl Scrub {
    async fn run(&self, group: &Arc<Group>) -> Result<(), String> {
        Box::pin(self.check(group)).await.map_err(|error| error.to_string())?;
        // A resumed scrub has not seen all accepted losses.
        if self.scope.is_none() && self.resumed.is_none() {
            let findings = self.findings.lock().clone();
            let updated = Box::pin(locked_losses::update(group, self.accepted_by.as_deref(), &findings)).await;
            if updated.map_err(|error| format!("the losses of locked versions were not recorded: {error}"))? {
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

/// An object that shows whether all members see the same storage.
struct TestObject {
    vault: Handle,
    token: [u8; 16],
}

impl TestObject {
    async fn remove(&self) {
        let removed = self.vault.call(|client| async move {
            client.delete_probe(&self.token).await?;
            client.remove_probe_folder().await;
            Ok(())
        });
        // What is left is harmless.
        let _ = removed.await;
    }
}

/// Why a storage request was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The request is wrong, or contradicts the present configuration.
    #[error("{0}")]
    Invalid(String),
    /// The bucket does not exist.
    #[error("there is no such bucket")]
    NoSuchBucket,
    /// The vault does not exist.
    #[error("there is no vault {0}")]
    NoSuchVault(String),
    /// A member cannot use the vault.
    #[error("the vault {0} was not added: {1}")]
    Unusable(String, String),
    /// A member cannot use the storage at the vault's location.
    #[error("the vault {0} was not adopted: {1}")]
    NotAdopted(String, String),
    /// Objects depend on the vault.
    #[error("the vault {0} is draining and was not removed, because of {1}; try again, or use --force")]
    InUse(String, String),
    /// This node runs a scrub of another scope.
    #[error("another scrub is running on this node; wait for it, or ask another member")]
    Busy,
    /// The node takes no work.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl Node {
    /// The default placement in the local state, and the region of each of its vaults.
    pub fn default_placement(&self) -> Result<(Rule, Vec<String>), ReadError> {
        let row = self.group().state.read(|rows| query::storage(rows))?;
        let rule = row.default.clone().unwrap_or(Rule::MEMBERS);
        let regions = rule.vaults.iter().filter_map(|name| Some(row.vault(name)?.spec.region.clone())).collect();
        Ok((rule, regions))
    }

    /// The policy that a change of members would follow. `None` below cluster version 9.
    pub fn member_policy(&self) -> Result<Option<MemberPolicy>, ReadError> {
        let (sites, storage) = (self.group().blobs.sites()?, query::storage(&self.read())?);
        let is_known = self.group().cluster.logic() >= types::versions::LOGIC_WITH_MEMBER_POLICY;
        Ok(is_known.then(|| placement::policy::current(&sites, storage.codes())))
    }

    /// Health at a glance. Sends no message.
    #[must_use]
    pub fn health(&self) -> HealthStatus {
        let (group, membership) = (self.group(), self.membership());
        let is_absent = |member: &&ReplicaId| **member != self.replica() && !group.links.is_up(**member);
        let unreachable: Vec<u32> = membership.members.iter().filter(is_absent).map(|member| member.0).collect();
        let (health, vaults) = (&group.blobs.health, group.blobs.vaults().unwrap_or_default());
        let repair = health.report.lock().clone();
        let config = &group.host.config.storage;
        let pulses = repair::pulse::recent(group).into_iter();
        let disks = pulses.filter_map(|(member, pulse)| Some((member.0, pulse.disks?))).collect();
        let scrub = ScrubPace::new(config, repair.as_ref(), crate::jobs::scrub::age(group), &disks);
        let statuses = vaults.handles.iter().map(|vault| VaultStatus {
            name: vault.name().to_owned(),
            url: vault.row.spec.url.clone(),
            endpoint: vault.row.spec.endpoint.clone(),
            folder: vault.row.folder.clone(),
            region: vault.region().to_owned(),
            state: match vault.row.state {
                VaultState::Active => "active",
                VaultState::Draining => "draining",
                VaultState::Inherited => "inherited",
            },
            trouble: vault.write_trouble().map(|(_, reason)| match vault.trouble() {
                Some(_) => reason,
                None => format!("{reason} (only writes are known to fail)"),
            }),
            unrecognised: vault.is_unrecognised(),
            monthly: repair.as_ref().and_then(|report| VaultUpkeep::new(config, &scrub, report, vault.name())),
            stored_bytes: repair.as_ref().and_then(|report| report.vault_bytes.get(vault.name()).copied()),
            traffic: vault.traffic(),
        });
        let cluster = groups::of_cluster(group);
        HealthStatus {
            garbage_bytes: group.blobs.released.waiting_len(),
            archive: ArchiveStatus::of(group).ok(),
            restore: RestoreStatus::of(group, &vaults, repair.as_ref()),
            reachable: membership.members.len() - unreachable.len(),
            failures_tolerated: cluster.tolerance_of(group.identity.group.0).map_or(0, |tolerance| tolerance.members),
            cluster,
            unreachable,
            disks: self.disks(),
            vaults: statuses.collect(),
            repair_is_current: repair
                .as_ref()
                .is_some_and(|report| report.checked_ms > 0 && report.generation == vaults.row.generation),
            repair,
            scrubbed_ms: health.scrubbed_ms.lock().iter().min().copied().filter(|at| *at > 0),
            scrub,
            cache_bytes: group.blobs.cache.used_len(),
            counters: health.counters(),
        }
    }

    /// In the root: which moves need no spare copy, by the local state.
    pub fn backup_coverage(&self) -> Result<catalog::groups::backups::Coverage, ReadError> {
        crate::jobs::moves::spares::coverage(self.group())
    }

    /// Records the time of a complete backup for health and metrics, durably on this node. The other nodes learn of it within seconds.
    #[boxed]
    pub async fn record_backup(&self, created_ms: u64) -> std::io::Result<()> {
        let host = self.group().host.clone();
        host.last_backup.merge(Some(created_ms.min(clock::now().wall_ns / 1_000_000)));
        blocking(move || host.last_backup.save()).await.map_err(std::io::Error::other)?
    }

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

    /// Adds an external vault, once every reachable member has written, read, listed and deleted in it.
    #[boxed]
    pub async fn add_vault(&self, principal: &str, spec: VaultSpec) -> Result<(), StorageError> {
        if !is_vault_name(&spec.name) {
            return Err(StorageError::Invalid(
                "a vault name has 1 to 32 lower-case letters, digits and hyphens".to_owned(),
            ));
        }
        Location::parse(&spec.url, spec.endpoint.as_deref())
            .map_err(|error| StorageError::Invalid(error.to_string()))?;
        let (group, membership) = (self.group(), self.membership());
        if membership.logic < catalog::LOGIC_WITH_VAULTS && membership.members != [self.replica()] {
            return Err(WriteError::Outdated { has: membership.logic, needed: catalog::LOGIC_WITH_VAULTS }.into());
        }
        let unusable = |reason: String| StorageError::Unusable(spec.name.clone(), reason);
        self.catch_up_shared().await?;
        if self.is_quarantined() {
            let advice = "this cluster is a restored copy, and writes to no vault until `entangle cluster release`";
            return Err(StorageError::Invalid(advice.to_owned()));
        }
        let known = group.blobs.vaults()?.named(&spec.name).cloned();
        // Adding a vault again must not mark the empty mount point of a vault that holds data.
        if let Some(known) = known.as_ref().filter(|known| known.row.spec == spec) {
            known.recognise().await.map_err(|failure| unusable(failure.source.to_string()))?;
        }
        let test = self.test_vault(&spec).await.map_err(unusable)?;
        let sealed_key = StorageKey::draw(&group.host.keys.cluster);
        let added = async {
            self.configure_storage(principal, ConfigureStorage::AddVault { vault: spec.clone(), sealed_key }).await?;
            self.catch_up_shared().await.map_err(StorageError::from)
        };
        let added = Box::pin(added).await;
        // If the vault is added and not marked, the test folder stays as the evidence on which members mark it.
        if added.is_ok()
            && let Some(vault) = group.blobs.vaults()?.named(&spec.name).filter(|_| known.is_none())
            && let Err(failure) = vault.mark().await
        {
            tracing::warn!(%failure, "a new vault has no marker yet");
        } else if !matches!(added, Err(StorageError::Write(_))) {
            test.remove().await;
        }
        added
    }

    /// Takes the storage at a vault's location into use although it lacks the vault's marker, because it was emptied or
    /// replaced. Every reachable member must see the same storage. Repair then writes what is missing.
    #[boxed]
    pub async fn adopt_vault(&self, name: &str) -> Result<(), StorageError> {
        self.catch_up_shared().await?;
        let vault = self.group().blobs.vaults()?.named(name).cloned();
        let vault = vault.ok_or_else(|| StorageError::NoSuchVault(name.to_owned()))?;
        let refused = |reason: String| StorageError::NotAdopted(name.to_owned(), reason);
        if !vault.is_own() {
            return Err(refused("it is inherited, and only read".to_owned()));
        }
        self.test_vault(&vault.row.spec).await.map_err(refused)?.remove().await;
        let adopted = async {
            vault.reload().await?;
            vault.mark().await?;
            vault.probe(None).await
        };
        Box::pin(adopted).await.map_err(|failure| refused(failure.source.to_string()))?;
        tracing::warn!(vault = name, "an operator has adopted the storage at a vault's location");
        reports::relist(self.group(), (0..=u8::MAX).collect()).await;
        Ok(())
    }

    /// Has every reachable member use a location, and read an object that this one wrote. The error names the members.
    async fn test_vault(&self, spec: &VaultSpec) -> Result<TestObject, String> {
        let (group, membership, token) = (self.group(), self.membership(), random());
        let vault = peers::candidate(group, spec.clone()).ok_or("the cluster key does not work")?;
        vault.check_endpoint().await.map_err(|error| format!("{}: {error}", self.label(self.replica())))?;
        let written = vault.call(|client| async move { client.put_probe(&token).await }).await;
        written.map_err(|failure| format!("{}: {}", self.label(self.replica()), failure.source))?;
        let request = Request::test_vault(spec.clone(), PlacementId(token));
        let is_up = |member: &ReplicaId| *member == self.replica() || group.links.is_up(*member);
        let members: Vec<ReplicaId> = membership.members.iter().copied().filter(is_up).collect();
        let tests: Vec<_> = members.iter().map(|member| peers::ask(group, *member, &request)).collect();
        let mut problems = Vec::new();
        for (member, tested) in members.iter().zip(join_all(tests).await) {
            let problem = tested.unwrap_or_else(|error| Some(error.to_string()));
            problems.extend(problem.map(|problem| format!("{}: {problem}", self.label(*member))));
        }
        let test = TestObject { vault, token };
        if problems.is_empty() {
            return Ok(test);
        }
        test.remove().await;
        Err(problems.join("; "))
    }

    /// Takes a vault out of all placement rules. Its contents then move in the background.
    #[boxed]
    pub async fn drain_vault(&self, principal: &str, name: &str, force: bool) -> Result<(), StorageError> {
        self.catch_up_shared().await?;
        let vaults = self.group().blobs.vaults()?;
        match vaults.row.vault(name).map(|vault| vault.state) {
            None => Err(StorageError::NoSuchVault(name.to_owned())),
            Some(VaultState::Active) if vaults.is_restored => Err(StorageError::Invalid(
                "this cluster is a restored copy, and drains no vault until `entangle cluster release`".to_owned(),
            )),
            Some(VaultState::Active) => {
                if !force && let Some(reason) = guards::vault_drain(self.group(), name)? {
                    return Err(StorageError::Invalid(reason));
                }
                self.configure_storage(principal, ConfigureStorage::DrainVault { name: name.to_owned(), force }).await
            }
            Some(_) => Ok(()),
        }
    }

    /// Drains a vault, moves what depends on it, and forgets it. Nothing in the vault is deleted.
    #[boxed]
    pub async fn remove_vault(&self, principal: &str, name: &str, force: bool) -> Result<(), StorageError> {
        self.drain_vault(principal, name, force).await?;
        self.catch_up_shared().await?;
        let (group, membership) = (self.group(), self.membership());
        let in_use = |reason: String| StorageError::InUse(name.to_owned(), reason);
        if !force {
            let settle = Request::settle(membership.epoch, group.blobs.vaults()?.row.generation);
            for member in &membership.members {
                let settled = peers::ask(group, *member, &settle).await;
                settled
                    .map_err(|error| in_use(format!("{}, which may be writing to it: {error}", self.label(*member))))?;
            }
            let findings = Mutex::new(Findings::default());
            match repair::run(group, &Purpose::Without(name.to_owned()), &findings).await {
                Ok(()) if findings.lock().objects.is_empty() => {}
                Ok(()) => return Err(in_use(findings.lock().summary())),
                Err(PassError::Node(error)) => return Err(error.into()),
                Err(error) => return Err(in_use(error.to_string())),
            }
        }
        self.configure_storage(principal, ConfigureStorage::RemoveVault { name: name.to_owned() }).await
    }

    /// Sets the placement rule of a bucket, or the default. `None` resets it.
    #[boxed]
    pub async fn set_placement(
        &self,
        principal: &str,
        bucket: Option<String>,
        mut rule: Option<Rule>,
        force: bool,
    ) -> Result<(), StorageError> {
        if let Some(rule) = &mut rule {
            rule.accepted = None;
            // The catalog refuses a rule that is not valid.
            if rule.vaults.is_empty() && rule.parity > 0 && rule.width() <= PIECES_MAX {
                self.catch_up_shared().await?;
                let holders = model::read(self.group(), &self.membership())?;
                let tolerance = tolerates(&holders, rule);
                match (tolerance.few_copies(), tolerance.shortfall()) {
                    (Some(FewCopies::BelowDefault { asked, default }), _) if !force => {
                        return Err(StorageError::Invalid(format!(
                            "{}; choose more, or force it",
                            too_few(asked, default)
                        )));
                    }
                    (_, Some(shortfall)) if !force => {
                        return Err(StorageError::Invalid(format!("{shortfall}; choose another code, or force it")));
                    }
                    (_, Some(Shortfall::Members { survived, .. })) => rule.accepted = u8::try_from(survived).ok(),
                    _ => {}
                }
            }
        }
        self.configure_storage(principal, ConfigureStorage::SetRule { bucket, rule, force }).await
    }

    /// Sets the inline limit of this group's buckets that have none of their own. `None` resets it.
    #[boxed]
    pub async fn set_default_inline_limit(&self, principal: &str, len: Option<u32>) -> Result<(), StorageError> {
        self.configure_storage(principal, ConfigureStorage::SetInlineLimit(len)).await
    }

    /// That limit, if one is set.
    pub fn default_inline_limit(&self) -> Result<Option<u32>, ReadError> {
        Ok(query::storage(&self.read())?.inline_limit)
    }

    /// The longest new body of a bucket that travels in its command. Nodes apply it before they propose; execution does not check it.
    pub fn inline_len_max(&self, bucket: &str) -> Result<usize, ReadError> {
        self.group().blobs.inline_len_or_default(self.bucket(bucket)?.and_then(|row| row.inline_limit))
    }

    /// What an operator should know of a rule for the members: it survives less than the default, or is not applied.
    #[must_use]
    pub fn placement_warning(&self, rule: &Rule) -> Option<String> {
        let holders = model::read(self.group(), &self.membership()).ok()?;
        let (sites, tolerance) = (&holders.sites, tolerates(&holders, rule));
        if let Some(fewest) = rule.min_copies.filter(|fewest| usize::from(*fewest) > sites.copies(rule)) {
            return Some(format!("the minimum of {fewest} copies is not met: a write stores {}", sites.copies(rule)));
        }
        if let Some(few) = tolerance.few_copies() {
            return Some(match few {
                FewCopies::Members { asked, stored } => {
                    format!("{asked} copies need as many full members, and the group has {stored}")
                }
                FewCopies::BelowDefault { asked, default } => too_few(asked, default),
            });
        }
        let shortfall = tolerance.shortfall()?;
        let regions = tolerance.region_shortfall().map(|shortfall| format!("; {shortfall}")).unwrap_or_default();
        Some(match shortfall {
            _ if tolerance.pieces.0 == 1 => format!("{shortfall}; objects are stored as full copies instead"),
            Shortfall::Disks { .. } | Shortfall::Regions { .. } => shortfall.to_string(),
            Shortfall::Members { .. } if rule.accepted.is_some() => format!("{shortfall}{regions}; it was forced"),
            Shortfall::Members { .. } => format!("{shortfall}{regions}; it was set for other members, and stays"),
        })
    }

    /// The default placement rule, and the buckets that have their own.
    #[boxed]
    pub async fn placements(&self) -> Result<(Rule, Vec<(String, Rule)>), StorageError> {
        self.catch_up_shared().await?;
        let view = self.read();
        Ok((query::storage(&view)?.default.unwrap_or(Rule::MEMBERS), query::rules(&view)?))
    }

    pub(super) async fn configure_storage(
        &self,
        principal: &str,
        change: ConfigureStorage,
    ) -> Result<(), StorageError> {
        match Box::pin(self.group().writes.execute(principal, Op::ConfigureStorage(change))).await? {
            Outcome::Refused(Refusal::NoSuchBucket) => Err(StorageError::NoSuchBucket),
            Outcome::Refused(Refusal::Invalid(reason)) => Err(StorageError::Invalid(reason)),
            Outcome::Refused(other) => Err(StorageError::Invalid(format!("{other:?}"))),
            _ => Ok(()),
        }
    }

    fn label(&self, member: ReplicaId) -> String {
        let row = self.nodes().unwrap_or_default().into_iter().find(|row| row.node.member.replica == member);
        row.map_or_else(|| format!("member {member}"), |row| row.node.label)
    }
}

fn too_few(count: usize, usual: usize) -> String {
    format!("{count} copies survive fewer failures than the {usual} that this group stores by default")
}
