//! Opens a data directory with the Raft engine and starts its threads. The journal is in `raft/`; the rest of the
//! layout is unchanged.

use std::collections::{BTreeMap, VecDeque};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use openraft::{Config, SnapshotPolicy};
use store::journal::{Journal, JournalOptions};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex, watch};
use types::sign::Signer as _;
use types::{Epoch, ReplicaId};

use super::error::RaftFailure;
use super::log::{Log, LogStore, Restored};
use super::machine::Machine;
use super::network::{Calls, Ways};
use super::proposals::Proposals;
use super::reads::Sleeps;
use super::run::{Due, ELECTION_MAX, ELECTION_MIN, HEARTBEAT, Loop};
use super::{Applied, Engine, Raft};
use crate::config::NodeConfig;
use crate::error::StartError;
use crate::group::handle::{Group, Opened};
use crate::group::identity::{alone, cluster_id, first, genesis};
use crate::group::readiness::ReadinessInputs;
use crate::group::runtime::recover::{Stored, kept_head, open_stored};
use crate::group::runtime::sealing::{Sealing, SealingMessage};
use crate::group::runtime::start::{open_disk, open_vault, opens_secrets, sign_first};
use crate::group::runtime::threads::spawn_thread;
use crate::group::state::stored_membership;
use crate::host::clock;
use crate::host::epochs::EpochFolders;
use crate::host::folder::DataFolder;
use crate::host::keys::Keys;
use crate::replica::Sealer;
use crate::replica::overlay::Layered;
use crate::replica::stagger_of;

/// How long a lone node has to take work.
const LONE_PATIENCE: Duration = Duration::from_secs(30);

/// Opens the folder, recovers and runs.
pub(crate) fn start(config: NodeConfig, preferred: Option<ReplicaId>) -> Result<(Arc<Group>, Arc<Engine>), StartError> {
    if config.group.as_ref().is_some_and(|group| group.group() != types::GroupId::ROOT) {
        return Err(StartError::Core("a group other than the root requires `--engine dace`".to_owned()));
    }
    let (mut folder, _) = DataFolder::open_of_any(&config.data, true)?;
    let folders = EpochFolders::new(folder.root());
    let is_others = folders.has_first()? || !folders.list()?.is_empty() || folders.over()? > Epoch(0);
    if is_others {
        return Err(StartError::Engine { path: config.data, engine: "dace" });
    }
    let unused = !folder.raft().exists();
    let keys = Keys::open(&config.keys, unused && config.group.is_none())?;
    folder.claim(&config.keys)?;
    let cluster = cluster_id(&folder, unused, config.group.as_ref().map(|group| group.cluster))?;
    let vault = open_vault(&folder, unused, &config)?;
    crate::host::disks::configure(&vault, &config.disks)?;
    let io = |source| StartError::Io { path: config.data.clone(), source };
    folder.state_folder().remove_others().map_err(io)?;
    let ledger_disk = open_disk(folder.ledger())?;
    let state_options = stagger_of(&config).state_options(config.state_cache_len);
    let stored = open_stored(types::GroupId::ROOT, ledger_disk, &folder.state(), state_options, config.ledger)?;
    let Stored { state, log, overlay, sealer } = stored;
    if unused && sealer.cut() > types::Timestamp::ZERO {
        return Err(StartError::Journal(
            "the state exists, but no journal of either engine does; mount the disk that has the journal".to_owned(),
        ));
    }
    tracing::warn!(
        "the raft engine is for benchmarks: it has no backup, rescue or erasure, and does not detect a member that \
         starts from an older copy of its data directory"
    );
    DirBuilder::new().recursive(true).mode(0o700).create(folder.raft()).map_err(io)?;
    let founded = config.group.clone().unwrap_or_else(|| alone(cluster, keys.node.public_key()));
    let options = JournalOptions::new(founded.cluster, founded.replica);
    let opened = Journal::open(open_disk(folder.raft())?, options, keys.node.clone());
    let (mut journal, report) = opened?;
    if let Some(torn) = &report.torn {
        tracing::info!(file = %torn.file, offset = torn.offset, "removed a torn, unacknowledged flush left by a crash");
    }
    let restored = Restored::open(&mut journal, founded.replica, sealer.cut())?;
    let present = stored_membership(state.as_ref()).map_err(|error| StartError::State(error.to_string()))?;
    let first = first(&founded, catalog::LOGIC_VERSION);
    opens_secrets(&Layered { overlay: &overlay, state: state.as_ref() }, &keys, &config.keys)?;
    let opened = Opened {
        state,
        log,
        overlay,
        leased: Arc::default(),
        genesis: genesis(&founded),
        membership: present.unwrap_or_else(|| first.clone()),
        first,
        replica: founded.replica,
        is_alone: false,
        incarnation: restored.incarnation,
    };
    let (group, readiness) = Group::new(config, folder, keys, vault, opened)?;
    let engine = run(&group, readiness, journal, restored, sealer, preferred)?;
    Ok((group, engine))
}

fn options(group: &Group) -> Result<Arc<Config>, StartError> {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: group.identity.genesis.cluster.to_string(),
        heartbeat_interval: ms(HEARTBEAT),
        election_timeout_min: ms(ELECTION_MIN),
        election_timeout_max: ms(ELECTION_MAX),
        // Bounded by bytes (`Log::read`).
        max_payload_entries: 4096,
        // The stored state is the snapshot, and the loop says when there is a newer one.
        snapshot_policy: SnapshotPolicy::Never,
        // It also says up to where the log is not needed any more.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // Who led and comes back may have lost entries that others have of this term.
        enable_leader_restore: Some(false),
        // The loop turns it on (`Engine::votes_from_ns`).
        enable_elect: false,
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Core(RaftFailure::library(error).to_string()))
}

fn run(
    group: &Arc<Group>,
    readiness: ReadinessInputs,
    mut journal: Journal,
    restored: Restored,
    sealer: Sealer<store::state::FjallState>,
    preferred: Option<ReplicaId>,
) -> Result<Arc<Engine>, StartError> {
    let head = sealer.head();
    let signed =
        sign_first(group, kept_head(types::GroupId::ROOT, [&journal].into_iter()), &sealer, Some(&mut journal))?;
    let (sealing, messages) = mpsc::channel();
    let proposals = Arc::new(Proposals::new(group.identity.replica, restored.incarnation));
    let may_vote = !restored.has_voted() || restored.is_lone(group.identity.replica);
    let waits = if may_vote { Duration::ZERO } else { ELECTION_MAX };
    let votes_from_ns = clock::now().mono_ns + u64::try_from(waits.as_nanos()).unwrap_or(u64::MAX);
    let log = restored.log(journal.reader(), sealing.clone());
    log.start(journal, group)?;
    let (last, members) = log.stored_at();
    let next = last.map_or(0, |last| last.index() + 1);
    let (applied, follows) = watch::channel(Applied { next, timestamp: head.cut });
    let machine = Machine {
        group: group.clone(),
        log: log.clone(),
        proposals: proposals.clone(),
        sealing: sealing.clone(),
        applied,
        last,
        members,
        unsealed: Vec::new(),
    };
    let calls = Arc::new(Calls::new(group.links.clone()));
    let runtime = Handle::current();
    let raft = begin(&runtime, options(group)?, (group.identity.replica, calls.clone()), log.clone(), machine)?;
    let engine = Arc::new(Engine {
        group: Arc::downgrade(group),
        replica: group.identity.replica,
        raft,
        log,
        proposals,
        calls,
        applied: follows,
        runtime,
        heard_ns: AtomicU64::new(0),
        votes_from_ns,
        taken: Mutex::default(),
        sleeps: Sleeps::default(),
        changes: Mutex::default(),
    });
    assert!(group.reads.leader.set(engine.clone()).is_ok(), "a node is started once");
    let seals = Sealing {
        sealer,
        group: group.clone(),
        inbox: group.inbox.clone(),
        messages,
        keeping: VecDeque::new(),
        signed,
    };
    spawn(group, readiness, engine.clone(), sealing, seals, preferred)?;
    let is_lone =
        group.members.current().members == [group.identity.replica] && engine.log.is_lone(group.identity.replica);
    if is_lone {
        wait_for_work(group)?;
    }
    Ok(engine)
}

/// Starts openraft. Its tasks begin on another thread than this one, which may be one of the runtime that is busy until the node runs.
fn begin(
    runtime: &Handle,
    options: Arc<Config>,
    (replica, calls): (ReplicaId, Arc<Calls>),
    log: Arc<Log>,
    machine: Machine,
) -> Result<Raft, StartError> {
    let runtime = runtime.clone();
    let begun = std::thread::spawn(move || {
        runtime.block_on(Raft::new(replica.0, options, Ways(calls), LogStore(log), machine))
    });
    let begun = begun.join().map_err(|_| StartError::Core("the raft library panicked".to_owned()))?;
    begun.map_err(|error| StartError::Core(RaftFailure::library(error).to_string()))
}

fn spawn(
    group: &Arc<Group>,
    readiness: ReadinessInputs,
    engine: Arc<Engine>,
    sealing: mpsc::Sender<SealingMessage>,
    seals: Sealing,
    preferred: Option<ReplicaId>,
) -> Result<(), StartError> {
    let loops = Loop {
        group: group.clone(),
        inbox: group.inbox.clone(),
        engine,
        sealing,
        preferred,
        heir_needs: None,
        started_ns: clock::now().mono_ns,
        links: BTreeMap::new(),
        outboxes: BTreeMap::new(),
        due: Due::default(),
        founded_in: 0,
        has_begun: false,
        may_be_elected: false,
        readiness,
        catching_up: None,
        leaves_ns: None,
    };
    spawn_thread(group, "loop", move || loops.run())?;
    spawn_thread(group, "sealer", move || seals.run())
}

/// A lone node takes work when it is started, as with the other engine.
fn wait_for_work(group: &Group) -> Result<(), StartError> {
    let wait = || {
        let began = Instant::now();
        loop {
            match group.readiness.check() {
                Ok(()) => return Ok(()),
                Err(error) if began.elapsed() > LONE_PATIENCE => return Err(StartError::Core(error.to_string())),
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    };
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(wait),
        _ => Ok(()),
    }
}
