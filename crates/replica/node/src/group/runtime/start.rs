//! Starts a group: opens the data directory, recovers (`recover.rs`) and spawns the threads.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use dace::Membership;
use store::disk::{Disk, RealDisk};
use store::journal::{Journal, JournalOptions, Kept, KeptKind};
use store::state::FjallState;
use store::vault::Vault;
use types::sign::Signer as _;
use types::{Epoch, GroupId, Incarnation};

use super::batch::Batcher;
use super::damage;
use super::following::Followers;
use super::journals::{Journals, Opener};
use super::recover::{Places, Recovered, agree, recover};
use super::run::{Driver, Loop};
use super::sealing::Sealing;
use super::threads::spawn_thread;
use super::transport::Transport;
use super::waiting::Waiting;
use crate::config::{GroupConfig, NodeConfig};
use crate::error::StartError;
use crate::group::handle::{Group, Opened};
use crate::group::identity::{FIRST_LOGIC, alone, cluster_id, first};
use crate::host::epochs::{EpochFolders, FIRST};
use crate::host::folder::DataFolder;
use crate::host::keys::{Keys, random};
use crate::host::{clock, disks};
use crate::replica::Replica;
use crate::replica::overlay::Layered;
use crate::replica::seal::{Head, Sealer};

/// With less free space, a start deletes the spare and the retained journal segments.
const START_LEN: u64 = 32 << 20;

/// Opens the data directory, recovers, and starts the loop and the sealer.
pub(crate) fn start(config: &NodeConfig) -> Result<Arc<Group>, StartError> {
    if store::disk::usable_len(&config.data).is_ok_and(|free| free < START_LEN) {
        // The start itself reports what is wrong with the directory.
        let _ = remove_spares(config);
    }
    let check_and_open = || {
        let was_suspect = damage::check_if_suspect(config)?;
        let group = open(config.clone())?;
        if was_suspect && group.members.current().members.len() == 1 {
            group.ledger.log.suspect();
        }
        Ok::<_, StartError>(group)
    };
    // Damaged files make fjall's parsers panic in places.
    match catch_unwind(AssertUnwindSafe(check_and_open)) {
        Ok(Err(StartError::Ledger(_))) if damage::salvage_ledger(config) => {
            tracing::warn!("rebuilt damaged ledger files; run `entangle scrub`, and check the disk");
            check_and_open()
        }
        // fjall reports a compaction that has met damage as a failed write.
        Ok(Err(StartError::State(_) | StartError::Core(_) | StartError::Io { .. }))
            if damage::salvage_state(config) =>
        {
            check_and_open()
        }
        Ok(Err(error @ (StartError::State(_) | StartError::Ledger(_) | StartError::Core(_)))) => {
            Err(damage::find(config, true).map_or(error, StartError::Damaged))
        }
        Ok(started) => started,
        Err(panic) => Err(damage::find(config, true).map_or_else(|| resume_unwind(panic), StartError::Damaged)),
    }
}

/// Recovery writes to the state and the ledger, so a node on a full disk could never start and delete objects.
fn remove_spares(config: &NodeConfig) -> Result<(), StartError> {
    let (folder, _) = DataFolder::open(&config.data, false)?;
    let folders = EpochFolders::new(folder.root());
    for epoch in folders.list()?.into_iter().map(|membership| membership.epoch).chain([FIRST]) {
        let path = folders.journal(epoch);
        if !path.exists() {
            continue;
        }
        let disk = open_disk(path)?;
        let _ = Journal::remove_retained(disk.as_ref());
        if Journal::remove_spare(disk.as_ref()).is_ok() {
            tracing::warn!(
                "the disk is full, so a spare journal segment was deleted; see docs/runbooks/full-cluster.md"
            );
        }
    }
    Ok(())
}

fn open(config: NodeConfig) -> Result<Arc<Group>, StartError> {
    let own = config.group.as_ref().map_or(GroupId::ROOT, GroupConfig::group);
    let mut folder = DataFolder::open_for(&config.data, own)?;
    let folders = EpochFolders::new(folder.root());
    folders.tidy()?;
    let (later, over) = (folders.list()?, folders.over()?);
    let has_first = folders.has_first()?;
    let unused = !has_first && later.is_empty() && over == Epoch(0);
    // The cluster key of a larger group is shared, so it is not made here.
    let keys = Keys::open(&config.keys, unused && config.group.is_none())?;
    folder.claim(&config.keys)?;
    let cluster = cluster_id(&folder, unused, config.group.as_ref().map(|group| group.cluster))?;
    let vault = open_vault(&folder, unused, &config)?;
    folder.state_folder().remove_others().map_err(|source| StartError::Io { path: config.data.clone(), source })?;
    let journal = has_first || over < FIRST;
    let open = |membership: Membership| {
        let disk = open_disk(folders.journal(membership.epoch))?;
        Ok((membership, disk))
    };
    let places = Places {
        journal: if journal { Some(open_disk(folder.journal())?) } else { None },
        later: later.into_iter().map(open).collect::<Result<_, StartError>>()?,
        over,
        folders: Some(folders.clone()),
        ledger: open_disk(folder.ledger())?,
        state: folder.state(),
        segment_len: config.storage.journal_segment_len,
    };
    let founded = config.group.clone().unwrap_or_else(|| alone(cluster, keys.node.public_key()));
    let recovered = recover(places, config.state_cache_len, config.ledger, &keys, founded)?;
    opens_secrets(&recovered.layered(), &keys, &config.keys)?;
    if disks::may_have_disks(&vault, &recovered.membership, recovered.group.replica) {
        disks::configure(&vault, &config.disks)?;
    }
    run(config, folder, keys, vault, recovered)
}

/// Bodies once acknowledged are not replaced by an empty vault, which a disk that is not mounted would be taken for.
pub(crate) fn open_vault(folder: &DataFolder, create: bool, config: &NodeConfig) -> Result<Vault, StartError> {
    let refused = |error: store::vault::VaultError| {
        StartError::Vault(format!(
            "{error}; it holds the bodies of large objects: mount or put back the original directory, or restore a \
             backup into a new data directory"
        ))
    };
    if !create {
        Vault::check_exists(folder.vault()).map_err(refused)?;
    }
    let holdings = folder.root().join(crate::host::folder::HOLDINGS);
    let vault = Vault::served(folder.vault(), config.storage.disk_timeout, &holdings).map_err(|error| match error {
        store::vault::VaultError::Full(_) => StartError::DiskFull { path: folder.vault() },
        error => StartError::Vault(error.to_string()),
    })?;
    if create {
        disks::configure(&vault, &config.disks)?;
    }
    Ok(vault.with_reserve(config.reserve_len))
}

/// With another cluster key nobody could sign in any more.
pub(crate) fn opens_secrets(rows: &Layered<'_, FjallState>, keys: &Keys, folder: &Path) -> Result<(), StartError> {
    let rows = catalog::query::access_keys(rows).map_err(|error| StartError::State(error.to_string()))?;
    if rows.is_empty() || rows.iter().any(|(access_key, row)| keys.cluster.open(access_key, &row.sealed).is_ok()) {
        return Ok(());
    }
    Err(StartError::Key {
        path: folder.to_owned(),
        reason: "its cluster key decrypts none of the stored access keys; restore the keys directory that this data \
             directory was created with"
            .to_owned(),
    })
}

/// Opens the directory of a journal or of the ledger.
pub fn open_disk(path: PathBuf) -> Result<Arc<dyn Disk>, StartError> {
    RealDisk::open(&path).map(|disk| Arc::new(disk) as Arc<dyn Disk>).map_err(|source| StartError::Io { path, source })
}

/// Starts the threads.
fn run(
    config: NodeConfig,
    folder: DataFolder,
    keys: Keys,
    vault: Vault,
    recovered: Recovered,
) -> Result<Arc<Group>, StartError> {
    let (signed, has_started) = (recovered.kept_head(), recovered.has_started);
    let Recovered {
        journals, replica, sealer, state, log, overlay, leased, group: founded, genesis, membership, ..
    } = recovered;
    let opened = Opened {
        first: first(&founded, FIRST_LOGIC),
        is_alone: has_started && membership.members == [founded.replica],
        incarnation: replica.status().map_or_else(Incarnation::default, |status| status.incarnation),
        state,
        log,
        overlay,
        leased,
        replica: founded.replica,
        genesis,
        membership,
    };
    let (group, readiness) = Group::new(config, folder, keys, vault, opened)?;
    spawn(&group, readiness.founded, journals, replica, sealer, (signed, has_started))?;
    Ok(group)
}

/// Signs the head of the log that is there, once it is durable in the newest journal: a node that takes requests shows the ledger that it
/// has. Gives the newest head that was signed, or may be now.
pub(crate) fn sign_first(
    group: &Group,
    signed: Option<Head>,
    sealer: &Sealer<FjallState>,
    newest: Option<&mut Journal>,
) -> Result<Option<Head>, StartError> {
    agree(signed, sealer)?;
    let head = sealer.head();
    if head.size == 0 || signed.is_some_and(|signed| head.size < signed.size) {
        return Ok(signed);
    }
    if let Some(newest) = newest.filter(|_| signed != Some(head)) {
        let bytes = bytes::Bytes::copy_from_slice(&head.to_bytes());
        let kept = Kept { group: group.identity.group, kind: KeptKind::TREE_HEAD, bytes };
        newest.append(&[], &[kept])?;
    }
    group.sign(&[head]).map_err(|error| StartError::Ledger(error.to_string()))?;
    Ok(Some(head))
}

fn spawn(
    group: &Arc<Group>,
    is_founded: bool,
    mut recovered: BTreeMap<Epoch, (Membership, Journal)>,
    replica: Replica<FjallState>,
    sealer: Sealer<FjallState>,
    (signed, has_started): (Option<Head>, bool),
) -> Result<(), StartError> {
    let inbox = group.inbox.clone();
    let opener = Opener {
        folders: EpochFolders::new(&group.host.config.data),
        options: JournalOptions {
            segment_len: group.host.config.storage.journal_segment_len,
            ..JournalOptions::new(group.identity.genesis.cluster, group.identity.replica)
        },
        host: group.host.clone(),
        inbox: inbox.clone(),
    };
    let newest = if has_started {
        sign_first(group, signed, &sealer, recovered.values_mut().next_back().map(|(_, newest)| newest))?
    } else {
        // A member of a larger group signs nothing before the others have vouched for it: its folder may be an old copy.
        agree(signed, &sealer)?;
        signed
    };
    let has_it = |journal: &Journal| {
        let kept = journal.kept(group.identity.group, KeptKind::TREE_HEAD).and_then(|bytes| Head::from_bytes(&bytes));
        kept.is_some() && kept == newest
    };
    let has_head = recovered.iter().rfind(|(_, (_, journal))| has_it(journal)).map(|(epoch, _)| *epoch);
    let has_head = has_head.unwrap_or(Epoch(0));
    let mut journals =
        Journals { opener, by_epoch: BTreeMap::new(), has_head, tells_heads: Vec::new(), retention_due_ns: 0 };
    let mut bases = Vec::new();
    for (epoch, (membership, mut journal)) in recovered {
        bases.push((epoch, journal.take_bases(group.identity.group)));
        journals.by_epoch.insert(epoch, journals.opener.start(membership, journal)?);
    }
    let (sealing, messages) = mpsc::channel();
    let seals = Sealing { sealer, group: group.clone(), inbox, messages, keeping: VecDeque::new(), signed: newest };
    let (consensus, executor) = replica.into_parts();
    let (cut, executed) = executor.progress();
    let slow_margin_ns = group.host.config.storage.slow_margin.as_nanos().try_into().unwrap_or(u64::MAX);
    let config = driver::Config {
        replica: group.identity.replica,
        membership: Membership::clone(&group.members.current()),
        genesis: group.identity.genesis.clone(),
        is_founded,
        is_started: has_started,
        cut,
        executed,
        cluster_version_max: catalog::LOGIC_VERSION,
        seed: random(),
        timers: driver::Timers { slow_margin_ns, ..driver::Timers::DEFAULT },
    };
    let mut driver = Driver::new(clock::now(), consensus, group.reads.leased.clone(), config);
    for (epoch, bases) in bases {
        driver.restore_bases(epoch, bases.iter().filter_map(|base| dace::Base::for_peers(&base.bytes)));
    }
    let loops = Loop {
        driver,
        executor,
        group: group.clone(),
        journals,
        batcher: Batcher::new(group.identity.group),
        transport: Transport::new(tokio::runtime::Handle::current()),
        sealing,
        waiting: Waiting::default(),
        followers: Followers::default(),
    };
    spawn_thread(group, "loop", move || loops.run())?;
    spawn_thread(group, "sealer", move || seals.run())
}
