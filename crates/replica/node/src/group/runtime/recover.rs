//! Recovers the journals, the state and the log, and checks the result against the heads that this node signed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dace::{Core, EpochJournal, LeaseTiming, Membership, Remains};
use ledger::Entry;
use store::disk::Disk;
use store::journal::{Journal, JournalOptions, KeptKind, Replayed};
use store::log::{LogError, LogFiles};
use store::state::{FjallOptions, FjallState};
use types::command::Genesis;
use types::journal::RecordHeader;
use types::sign::Signer as _;
use types::{CommandId, Epoch, GroupId};

use super::journals;
use crate::config::GroupConfig;
use crate::error::StartError;
use crate::group::identity::{FIRST_LOGIC, first, genesis};
use crate::group::state::stored_membership;
use crate::host::clock;
use crate::host::epochs::EpochFolders;
use crate::host::keys::Keys;
use crate::net::feed::from_stored;
use crate::replica::command::founding;
use crate::replica::overlay::{Layered, Overlay};
use crate::replica::seal::{Head, Sealer};
use crate::replica::stagger::Stagger;
use crate::replica::{Replica, Step};
use driver::leases::{CatalogZones, Leases};

/// Where recovery reads and writes: the data folder, or a shadow of it.
pub struct Places {
    /// The journal of the first epoch; `None` once that is over.
    pub journal: Option<Arc<dyn Disk>>,
    /// The journals of later epochs, rising.
    pub later: Vec<(Membership, Arc<dyn Disk>)>,
    /// This epoch, and those before it, are over.
    pub over: Epoch,
    /// Where epochs that begin now are made; `None`: nowhere.
    pub folders: Option<EpochFolders>,
    /// The ledger's files.
    pub ledger: Arc<dyn Disk>,
    /// The directory of the stored state.
    pub state: PathBuf,
    /// The length of new journal segments.
    pub segment_len: u64,
}

impl Places {
    /// Of a group of one that has never had other members.
    pub fn of_first(journal: Arc<dyn Disk>, ledger: Arc<dyn Disk>, state: PathBuf) -> Self {
        Self {
            journal: Some(journal),
            later: Vec::new(),
            over: Epoch(0),
            folders: None,
            ledger,
            state,
            segment_len: types::limits::SEGMENT_LEN,
        }
    }
}

/// What recovery gives: everything that the threads will own.
pub struct Recovered {
    /// By epoch.
    pub journals: BTreeMap<Epoch, (Membership, Journal)>,
    /// The consensus core with the catalog.
    pub replica: Replica<FjallState>,
    /// Seals the replica's blocks.
    pub sealer: Sealer<FjallState>,
    /// The state at the last sealed cut.
    pub state: Arc<FjallState>,
    /// The ledger's files.
    pub log: Arc<LogFiles>,
    /// What is executed and not sealed yet.
    pub overlay: Arc<Overlay>,
    /// What the journals say is pending, too.
    pub(crate) leased: Arc<Leases>,
    folders: Option<EpochFolders>,
    options: JournalOptions,
    signer: Arc<dyn types::sign::Signer>,
    /// The group, and this node's place in it.
    pub group: GroupConfig,
    /// The group's first configuration.
    pub genesis: Genesis,
    /// The newest epoch that is known.
    pub membership: Membership,
    /// Whether it has opened an incarnation: it is the only member of every epoch that is served, and needs nobody for that.
    pub has_started: bool,
}

/// What an engine brings up to date from its journal.
pub struct Stored {
    /// The state at the last sealed cut.
    pub state: Arc<FjallState>,
    /// The ledger's files.
    pub log: Arc<LogFiles>,
    /// Empty so far.
    pub overlay: Arc<Overlay>,
    /// Continues at the state's cut.
    pub sealer: Sealer<FjallState>,
}

/// Opens the stored state and the log, and brings the log to where the state stands.
pub fn open_stored(
    group: GroupId,
    log: Arc<dyn Disk>,
    state: &Path,
    options: FjallOptions,
    ledger: bool,
) -> Result<Stored, StartError> {
    store::state::check_manifests(state)?;
    let state = Arc::new(FjallState::open(state, options)?);
    let log = LogFiles::open(log)?;
    let log = Arc::new(log);
    let overlay = Arc::new(Overlay::default());
    let sealer = Sealer::resume(group, state.clone(), log.clone(), overlay.clone(), ledger)?;
    Ok(Stored { state, log, overlay, sealer })
}

/// Brings journals, state and log to where they stood, and opens an incarnation, if this replica needs nobody for that:
/// then everything durable was executed and sealed when it returns.
pub fn recover(
    places: Places,
    cache_len: u64,
    ledger: bool,
    keys: &Keys,
    group: GroupConfig,
) -> Result<Recovered, StartError> {
    let is_founder = is_founder(&group, keys)?;
    let Places { journal, later, over, folders, ledger: ledger_disk, state, segment_len } = places;
    let options = JournalOptions { segment_len, ..JournalOptions::new(group.cluster, group.replica) };
    let first = first(&group, FIRST_LOGIC);
    let mut journals = BTreeMap::new();
    let firsts = journal.filter(|_| is_founder).map(|disk| (first.clone(), disk));
    for (membership, disk) in firsts.into_iter().chain(later) {
        let (journal, report) = Journal::open(disk, options, keys.node.clone())?;
        if let Some(torn) = &report.torn {
            tracing::info!(
                file = %torn.file,
                offset = torn.offset,
                "removed a torn, unacknowledged flush left by a crash"
            );
        }
        if let Some(damage) = &report.retained_damage {
            tracing::warn!(%damage, "removed damaged journal segments that were kept for other members; check the disk");
        }
        journals.insert(membership.epoch, (membership, journal));
    }
    let state_options = Stagger::of(group.replica).state_options(cache_len);
    let Stored { state, log, overlay, sealer } =
        open_stored(group.group(), ledger_disk, &state, state_options, ledger)?;
    let cut = sealer.cut();
    let stored = stored_membership(state.as_ref()).map_err(|error| StartError::State(error.to_string()))?;
    let stored = stored.or_else(|| (is_founder || cut > types::Timestamp::ZERO).then(|| first.clone()));
    let named = |(membership, journal): &(Membership, Journal)| EpochJournal {
        membership: membership.clone(),
        base: journal.base(group.group()).map(|base| base.bytes.to_vec()),
    };
    let remains = Remains {
        stored: stored.map(|membership| dace::Stored { cut, membership }),
        journals: journals.values().map(named).collect(),
        over,
    };
    let consensus = dace::Replica::new(group.group(), group.replica, remains, Arc::new(set_up))
        .map_err(|error| StartError::Core(error.to_string()))?;
    let membership = consensus.newest().cloned().unwrap_or(first);
    if membership.logic > catalog::LOGIC_VERSION {
        return Err(StartError::Logic { needed: membership.logic, known: catalog::LOGIC_VERSION });
    }
    // What was said in an epoch with others has to be vouched for by them.
    let has_started = consensus.epochs().all(|epoch| epoch.members == [group.replica]) && membership.has(group.replica);
    let replica = Replica::new(consensus, (state.clone(), cut), overlay.clone());
    let (genesis, signer) = (genesis(&group), keys.node.clone());
    let mut recovered = Recovered {
        journals,
        replica,
        sealer,
        state,
        log,
        overlay,
        leased: Arc::default(),
        folders,
        options,
        signer,
        group,
        genesis,
        membership,
        has_started,
    };
    if !has_started {
        // The rest needs the others.
        recovered.replay()?;
        recovered.is_founded()?;
        return Ok(recovered);
    }
    let sealed = recovered.last_sealed()?;
    recovered.replay()?;
    recovered.knows(sealed)?;
    // Before anything is signed: these may be the keys of another node.
    recovered.is_founded()?;
    recovered.open_incarnation()?;
    recovered.found()?;
    recovered.is_whole()?;
    Ok(recovered)
}

/// Prepares a new core for leases. A group of one needs none.
fn set_up(core: &mut Core) {
    // An NTP client may slew a clock by a tenth for a while (`adjtimex`; chrony uses up to a twelfth), and the oscillator
    // adds its own error.
    const RATE_ERROR_PPM: u64 = 102_000;
    crate::faults::break_core(core);
    if core.members() > 1 {
        core.set_lease_timing(LeaseTiming { rate_error_ppm: RATE_ERROR_PPM, ..LeaseTiming::default() });
        core.set_zones(Arc::new(CatalogZones));
        core.publish_pending();
    }
}

/// Whether this replica is a member of the first epoch; the group must name its key then.
fn is_founder(group: &GroupConfig, keys: &Keys) -> Result<bool, StartError> {
    let own = group.members.iter().find(|member| member.replica == group.replica);
    match own {
        Some(own) if own.key == keys.node.public_key() => Ok(true),
        Some(_) => Err(StartError::Core(format!(
            "the cluster has a different key for replica {}; start it with the keys directory that was created for it",
            group.replica
        ))),
        None => Ok(false),
    }
}

impl Recovered {
    /// The rows as a request would see them.
    pub fn layered(&self) -> Layered<'_, FjallState> {
        Layered { overlay: &self.overlay, state: self.state.as_ref() }
    }

    /// The newest command of which the stored state has intact entries. Damaged ones are left to the scrub.
    fn last_sealed(&self) -> Result<Option<CommandId>, StartError> {
        for index in (self.log.floor()..self.sealer.head().size).rev() {
            let refused = |error: &dyn core::fmt::Display| StartError::Ledger(format!("entry {index}: {error}"));
            let bytes = match self.log.entries(index..index + 1) {
                Err(LogError::Damaged { .. }) => continue,
                bytes => bytes.map_err(|error| refused(&error))?,
            };
            for bytes in bytes.as_chunks::<{ Entry::LEN }>().0 {
                let entry = Entry::from_bytes(bytes).map_err(|error| refused(&error))?;
                if !entry.is_block() {
                    return Ok(Some(entry.order.id));
                }
            }
        }
        Ok(None)
    }

    /// What was executed was in the journal before: without it, its end was lost, and the places of what it said
    /// would be given to something else, in the name of the same key.
    fn knows(&self, sealed: Option<CommandId>) -> Result<(), StartError> {
        let Some(status) = self.replica.status() else { return Ok(()) };
        match sealed.filter(|id| id.replica == self.group.replica) {
            Some(id) if (id.incarnation, id.counter) > (status.incarnation, status.counter) => {
                Err(StartError::Journal(format!(
                    "it ends before command {id}, which was executed and acknowledged: its end was lost or \
                     truncated; keep the directory for examination and restore a backup into a new one"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Executes again what the journal holds above the stored state, sealing on the way.
    fn replay(&mut self) -> Result<(), StartError> {
        let journal = |error: &dyn core::fmt::Display| StartError::Journal(error.to_string());
        let readers: Vec<_> = self.journals.iter().map(|(epoch, (_, journal))| (*epoch, journal.reader())).collect();
        for (epoch, reader) in readers {
            for replayed in reader.replay(self.group.group()) {
                let restored = match replayed.map_err(|error| journal(&error))? {
                    Replayed::Said(record) => self.replica.restore_record(epoch, from_stored(record)),
                    Replayed::Kept(kept) if kept.kind == KeptKind::COMMAND => {
                        let kept =
                            kept_command(&kept.bytes).ok_or_else(|| journal(&"a stored command cannot be decoded"))?;
                        self.replica.consensus().restore_kept(epoch, &kept)
                    }
                    Replayed::Kept(_) => continue,
                };
                restored.map_err(|error| StartError::Core(error.to_string()))?;
                self.drain()?;
            }
        }
        Ok(())
    }

    /// Opens the new incarnation and makes that durable, together with the head that may be signed next.
    fn open_incarnation(&mut self) -> Result<(), StartError> {
        self.replica.handle_start(clock::now()).map_err(|error| StartError::Core(error.to_string()))?;
        self.drain()
    }

    /// On the first start: the genesis. On others: it must be that of these keys.
    fn found(&mut self) -> Result<(), StartError> {
        if self.is_founded()? {
            return Ok(());
        }
        let (command, submission) = founding(&self.genesis).map_err(|error| StartError::Core(error.to_string()))?;
        self.replica
            .handle_submit(clock::now(), command, submission)
            .map_err(|error| StartError::Core(error.to_string()))?;
        self.drain()
    }

    /// Whether the genesis is there; if so, it must be that of this group.
    fn is_founded(&self) -> Result<bool, StartError> {
        let found = catalog::query::genesis(&self.layered()).map_err(|error| StartError::State(error.to_string()))?;
        match found {
            Some(found) if found.genesis != self.genesis => Err(StartError::Ledger(
                "it starts with different members or keys; restore the keys directory that this data directory was \
                 created with"
                    .to_owned(),
            )),
            found => Ok(found.is_some()),
        }
    }

    /// Nothing that was signed or durable may be missing: a shorter log is an older copy.
    fn is_whole(&self) -> Result<(), StartError> {
        let head = self.sealer.head();
        let durable = self.log.durable_len();
        if durable > head.size {
            return Err(StartError::Ledger(format!(
                "its files hold {durable} entries, but the journal and the state account for {}: they are older \
                 copies than the ledger; put the current ones back, or restore a backup into a new directory",
                head.size
            )));
        }
        match self.kept_head() {
            Some(kept) if kept.size > head.size => Err(StartError::Ledger(format!(
                "it holds {} entries, and this node has signed {}: it is an older copy, or files are missing; \
                 restore a backup into a new directory",
                head.size, kept.size
            ))),
            _ => Ok(()),
        }
    }

    /// The head that was made durable last, before it was signed.
    pub fn kept_head(&self) -> Option<Head> {
        kept_head(self.group.group(), self.journals.values().map(|(_, journal)| journal))
    }

    /// Does what the replica wants done, here and now, until it wants nothing.
    fn drain(&mut self) -> Result<(), StartError> {
        loop {
            let mut said: Option<(Epoch, Vec<store::journal::Record>)> = None;
            while let Some(step) = self.replica.poll_step().map_err(|error| StartError::Core(error.to_string()))? {
                match step {
                    Step::Append(epoch, record) => {
                        if said.as_ref().is_some_and(|(of, _)| *of != epoch) {
                            self.append(said.take())?;
                        }
                        let record =
                            store::journal::Record { header: record.header, salt: record.salt, body: record.body };
                        said.get_or_insert_with(|| (epoch, Vec::new())).1.push(record);
                    }
                    // No client waits, and a core with peers sends and asks nothing before its start.
                    Step::Executed(..) | Step::Send(..) | Step::WantSnapshot(_) => {}
                    Step::Pends(slots) => self.leased.add_pending(&slots),
                    Step::Settles(slots) => self.leased.remove_pending(&slots),
                    Step::Changed(membership) => self.note(membership),
                    Step::Begin(membership) => self.begin(membership)?,
                    Step::Over(epoch) => self.folders.iter().try_for_each(|folders| folders.set_over(epoch))?,
                    Step::Closed(epoch) => {
                        self.append(said.take())?;
                        if let Some(folders) = self.folders.as_ref().filter(|_| self.journals.remove(&epoch).is_some())
                        {
                            folders.end(epoch)?;
                        }
                    }
                    Step::Block(block) => {
                        self.sealer.seal(&block)?;
                        agree(self.kept_head(), &self.sealer)?;
                    }
                }
            }
            if !self.append(said)? {
                return Ok(());
            }
        }
    }

    fn note(&mut self, membership: Membership) {
        if membership.epoch > self.membership.epoch {
            self.membership = membership;
        }
    }

    /// An epoch begins here that has no journal yet.
    fn begin(&mut self, membership: Membership) -> Result<(), StartError> {
        let epoch = membership.epoch;
        let Some(folders) = self.folders.as_ref().filter(|_| !self.journals.contains_key(&epoch)) else {
            return Ok(());
        };
        folders.begin(&membership)?;
        let journal = journals::open(folders, epoch, self.options, self.signer.clone())?;
        self.journals.insert(epoch, (membership.clone(), journal));
        self.note(membership);
        Ok(())
    }

    /// Makes records durable. False when there are none.
    fn append(&mut self, said: Option<(Epoch, Vec<store::journal::Record>)>) -> Result<bool, StartError> {
        let Some((epoch, said)) = said else { return Ok(false) };
        let position = said.last().expect("at least one record was said").header.position;
        let incarnation = self.replica.core_of(epoch).map(|core| core.status().incarnation).unwrap_or_default();
        let batch = store::journal::Batch { group: self.group.group(), incarnation, records: &said };
        let Some((_, journal)) = self.journals.get_mut(&epoch) else { return Ok(false) };
        journal.append(&[batch], &[])?;
        self.replica.handle_durable(clock::now(), epoch, position);
        Ok(true)
    }
}

/// The inverse of what the loop keeps of a peer's command (`docs/internals/formats/journal.md`).
pub fn kept_command(bytes: &bytes::Bytes) -> Option<dace::Kept> {
    let (header, rest) = bytes.split_first_chunk::<{ RecordHeader::LEN }>()?;
    let (salt, _) = rest.split_first_chunk::<32>()?;
    let header = RecordHeader::from_bytes(header).ok()?;
    Some(dace::Kept { header, salt: *salt, body: bytes.slice(RecordHeader::LEN + 32..) })
}

/// The head that was made durable last, before it was signed, in whichever journal.
pub(crate) fn kept_head<'a>(group: GroupId, journals: impl Iterator<Item = &'a Journal>) -> Option<Head> {
    let heads = journals.filter_map(|journal| Head::from_bytes(&journal.kept(group, KeptKind::TREE_HEAD)?));
    heads.max_by_key(|head| head.size)
}

/// The log has to go through what was made durable before to be signed.
pub(crate) fn agree(kept: Option<Head>, sealer: &Sealer<FjallState>) -> Result<(), StartError> {
    kept.map_or(Ok(()), |kept| sealer.keeps_head(&kept)).map_err(|error| StartError::Ledger(error.to_string()))
}
