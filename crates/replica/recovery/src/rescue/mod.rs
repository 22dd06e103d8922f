//! Disaster recovery: builds a new single-node cluster from one surviving member, when more members are permanently
//! lost than the group tolerates.
//!
//! The member's data directory is only read. Its stored state is copied. The commands in its journals above that
//! state are decided as recorded there, with stand-ins for the lost members (`stand_in.rs`), and executed. An
//! ordinary Reconfig, recorded in the ledger, then starts an epoch whose only member is new and has its own ID and
//! key. Nothing is ever signed again in the name of an old member.
//!
//! Writes that only the lost members had are lost. The ledger proves that nothing is missing up to the last head that
//! this member signed.

mod bodies;
mod in_flight;
mod sealed;
mod stand_in;
pub(crate) mod successor;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ::bodies::keys::random;
use catalog::query;
use dace::{Membership, Reconfig, ReconfigError, StreamError, Vouch};
use node::clock;
use node::config::GroupConfig;
use node::error::StartError;
use node::keys::Keys;
use node::replica::Step;
use node::stopped::{
    DataFolder, MAP, Recovered, SUSPECT, check_ledger, cluster_id, kept_command, recover, write_durably,
};
use serde::Serialize;
use store::journal::{KeptKind, Replayed};
use store::log::{LogError, LogFiles};
use types::command::{Member, PutNode};
use types::groups::GroupOp;
use types::journal::RecordKind;
use types::sign::Signer as _;
use types::state::ReadError;
use types::{ClusterId, Command, CommandId, Epoch, Op, ReplicaId, Timestamp};

use super::progress::Report;
use super::verify::{CACHE_LEN, VerifyError, hex, places_of, verify_but_bodies};
use in_flight::Copies;
use sealed::{Sealed, objects_of, sealed_from};
use stand_in::{Decisions, StandIns};

pub use bodies::Missing;

/// What to make a cluster of, and where.
#[derive(Clone, Debug)]
pub struct Rescue {
    /// The data folder of a member that is stopped, and its keys folder.
    pub from: PathBuf,
    /// See `from`.
    pub from_keys: PathBuf,
    /// The group as it was founded, and which replica that member is.
    pub group: GroupConfig,
    /// Data folders of other members: their vaults may have bodies that the first has not.
    pub also: Vec<PathBuf>,
    /// The new data folder. Its keys folder is there, with a new node key and the cluster's key.
    pub data: PathBuf,
    /// See `data`.
    pub keys: PathBuf,
    /// The new node's disks, for the large bodies.
    pub disks: Vec<PathBuf>,
    /// The region of the new node.
    pub region: String,
    /// How its mesh is reached.
    pub mesh: String,
    /// Its name.
    pub label: String,
    /// Go on without bodies that are in none of the vaults.
    pub without_bodies: bool,
    /// The new node's replica number is above this one, which an earlier rescue or restore of the group may have used.
    pub replica_above: u32,
}

/// What was made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Rescued {
    /// The cluster, which is the same.
    #[serde(serialize_with = "as_text")]
    pub cluster: ClusterId,
    /// Its group.
    pub group: u32,
    /// The number of the new node.
    pub replica: u32,
    /// The epoch that began with it.
    pub epoch: u32,
    /// The members before.
    pub members_before: Vec<u32>,
    /// Commands that stood in its journals above its stored state, and are in the new one.
    pub taken_up: u64,
    /// Delayed commands that were not executed, because only missing or damaged ledger entries could say whether the state has them.
    /// Also undecided writes whose body is on none of the disks.
    pub doubtful: u64,
    /// The objects that those commands write, as `s3://BUCKET/KEY`.
    pub doubtful_objects: BTreeSet<String>,
    /// Entries of the ledger.
    pub tree_size: u64,
    /// The root over them, in hex.
    pub root: String,
    /// The largest size of the ledger that the member had signed.
    pub signed_size: u64,
    /// Whether the ledger goes through what was signed: if not, receipts that were given of the last writes do not verify
    /// against it.
    pub is_continuous: bool,
    /// Bodies of large objects, and their bytes.
    pub bodies: u64,
    /// See `bodies`.
    pub body_bytes: u64,
    /// Objects whose bytes are in none of the vaults.
    pub missing: Vec<Missing>,
    /// How many of those are segments of the ledger's archive.
    pub missing_segments: u64,
    /// Whether entries in the ledger's files are damaged. A scrub of the new node names them.
    pub has_damaged_entries: bool,
    /// Bodies that are placed in external vaults, which a rescue does not read.
    pub unchecked_in_vaults: u64,
}

fn as_text<S: serde::Serializer>(cluster: &ClusterId, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cluster)
}

/// Why no cluster was made. Each message says what to do next.
#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    /// A folder or keys could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A file could not be read or written.
    #[error("{path}: {source}; check that the disk has free space and that this user may read and write there")]
    Io {
        /// What was touched.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// There is something where the new folder is to be.
    #[error("{0} is not empty; name a new directory with --data")]
    NotEmpty(PathBuf),
    /// The node needs no others.
    #[error("{0} is the data directory of the only member of its cluster, and needs no rescue: serve it")]
    Alone(PathBuf),
    /// It is that of no member.
    #[error("{0} is the data directory of a node that is not a member of its cluster; use that of another member")]
    NoMember(PathBuf),
    /// What it holds cannot be gone on from.
    #[error("cannot rescue from {0}: {1}; use the data directory of another surviving member")]
    Unusable(PathBuf, String),
    /// Another node was called that.
    #[error("node {0} of the cluster was called {1}: choose another name with --name")]
    Name(ReplicaId, String),
    /// The new node is outside the regions of its group.
    #[error("the group is held to {0}; name one of these regions with --region")]
    Region(String),
    /// Bodies of large objects are missing.
    #[error(
        "the bytes of {count} objects or ledger segments are on none of these disks, the first is {first}: name the \
         data directories of more old members with --also, even incomplete ones; or continue with --without-bodies, \
         and then take the bytes from a backup with `entangle scrub --from`"
    )]
    Bodies {
        /// How many.
        count: usize,
        /// The first.
        first: String,
    },
    /// Entries in the member's ledger files are damaged.
    #[error(
        "entries of this member's ledger are damaged; use the data directory of another surviving member, or continue \
         with --without-bodies, and then run `entangle scrub`"
    )]
    DamagedEntries,
    /// What came out does not verify.
    #[error(
        "the new data directory does not verify ({0}) and was removed; use the data directory of another surviving \
         member"
    )]
    Unverified(String),
}

impl From<VerifyError> for RescueError {
    fn from(error: VerifyError) -> Self {
        match error {
            VerifyError::Start(error) => Self::Start(error),
            VerifyError::Io { path, source } => Self::Io { path, source },
        }
    }
}

fn io_at(path: &Path) -> impl Fn(io::Error) -> RescueError + '_ {
    move |source| RescueError::Io { path: path.to_owned(), source }
}

/// Makes a new data folder. Blocks for as long as it takes to copy and to verify everything.
pub fn rescue(rescue: &Rescue, report: Report<'_>) -> Result<Rescued, RescueError> {
    let (source, _) = DataFolder::open(&rescue.from, false)?;
    let keys = Keys::open(&rescue.from_keys, false)?;
    let new_keys = Keys::open(&rescue.keys, false)?;
    let existed = rescue.data.symlink_metadata().is_ok();
    let target = DataFolder::begin(&rescue.data)?.ok_or_else(|| RescueError::NotEmpty(rescue.data.clone()))?;
    let made = fill(rescue, (&source, &keys), (&target, &new_keys), report).and_then(|made| {
        target.finish_for(rescue.group.group())?;
        Ok(made)
    });
    if made.is_err() {
        target.clear(existed);
    }
    made
}

fn fill(
    rescue: &Rescue,
    (source, keys): (&DataFolder, &Keys),
    (target, new_keys): (&DataFolder, &Keys),
    report: Report<'_>,
) -> Result<Rescued, RescueError> {
    node::stopped::prepare_disks(target, &rescue.disks)?;
    let cluster = rescue.group.cluster;
    let node = |replica: ReplicaId| PutNode {
        member: Member { replica, name: Member::name_of(cluster, replica), key: new_keys.node.public_key() },
        region: rescue.region.clone(),
        mesh: rescue.mesh.clone(),
        label: rescue.label.clone(),
    };
    let Replay { recovered, begun, members_before, signed } =
        replay((source, keys, &rescue.also), &rescue.group, target, ReplicaId(rescue.replica_above), node)?;
    let Begun { replica, epoch, taken_up, doubtful } = begun;
    let doubtful_objects = objects_of(&recovered, &doubtful)?;
    let regions = successor::regions(recovered.state.as_ref()).unwrap_or_default();
    // The catalog has then refused the node, and the new epoch has a member without a key.
    if !regions.is_empty() && !regions.contains(&rescue.region) {
        return Err(RescueError::Region(regions.join(", ")));
    }
    let head = recovered.sealer.head();
    let is_continuous = signed.is_none_or(|(size, signed_root)| {
        let root = (size <= head.size).then(|| root_at(&recovered, size)).flatten();
        root == Some(signed_root)
    });
    let has_damaged_entries =
        matches!(check_ledger(&recovered.log, head.size, &mut |_| true), Err(LogError::Damaged { .. }));
    if has_damaged_entries && !rescue.without_bodies {
        return Err(RescueError::DamagedEntries);
    }
    let gathered = bodies::gather(&recovered.state, source, &rescue.also, target, report)?;
    let is_arbiter = recovered.membership.is_arbiter(recovered.group.replica);
    drop(recovered);
    if let Some(first) = gathered.missing.first().filter(|_| !rescue.without_bodies) {
        let outage = |outage: &String| format!("; {outage}, and its present path can be named with --also");
        let role = if is_arbiter { "; --from names an arbiter, which stores no large bodies" } else { "" };
        let first = format!("{first}{role}{}", gathered.outages.iter().map(outage).collect::<String>());
        return Err(RescueError::Bodies { count: gathered.missing.len(), first });
    }
    // The root's members may have changed since the old member joined. Without the map, the new node knows only those.
    if let Ok(map) = fs::read(source.root().join(MAP)) {
        let path = target.root().join(MAP);
        write_durably(&path, &map).map_err(io_at(&path))?;
    }
    node::stopped::EpochFolders::new(target.root()).set_over(Epoch(epoch.0 - 1))?;
    let may_lack_bodies = !gathered.missing.is_empty() || gathered.in_vaults > 0;
    let verified = verify_but_bodies((target, rescue.group.group()), new_keys, may_lack_bodies, report)?;
    // Recovery has compared the ledger's root with the state, and damaged entries end the rest of its verification.
    // The state's copies of recent entries then differ from the files too.
    let is_known = |place: &str| {
        has_damaged_entries && (place.starts_with("ledger") || place.starts_with("state, table ledger, row"))
    };
    if let Some(finding) = verified.findings.iter().find(|finding| !is_known(&finding.place)) {
        return Err(RescueError::Unverified(format!("{}: {}", finding.place, finding.what)));
    }
    if has_damaged_entries {
        let path = target.root().join(SUSPECT);
        write_durably(&path, b"").map_err(io_at(&path))?;
    }
    Ok(Rescued {
        cluster,
        group: rescue.group.group().0,
        replica: replica.0,
        epoch: epoch.0,
        members_before,
        taken_up,
        doubtful: doubtful.len() as u64,
        doubtful_objects,
        tree_size: head.size,
        root: hex(&head.root),
        signed_size: signed.map_or(0, |(size, _)| size),
        is_continuous,
        bodies: verified.bodies,
        body_bytes: verified.body_bytes,
        missing: gathered.missing,
        missing_segments: gathered.missing_segments,
        has_damaged_entries,
        unchecked_in_vaults: gathered.in_vaults,
    })
}

/// A copy of a member's state and ledger, with every command of its journals executed.
pub(super) struct Replay {
    pub(super) recovered: Recovered,
    begun: Begun,
    members_before: Vec<u32>,
    /// The size and the root of the last ledger head that the member signed.
    signed: Option<(u64, [u8; 32])>,
}

/// Copies the state and the ledger into `target`, executes the journals there, and ends with an epoch of `node` alone,
/// whose number is above `floor`.
pub(super) fn replay(
    (source, keys, also): (&DataFolder, &Keys, &[PathBuf]),
    group: &GroupConfig,
    target: &DataFolder,
    floor: ReplicaId,
    node: impl FnOnce(ReplicaId) -> PutNode,
) -> Result<Replay, RescueError> {
    let from = source.root();
    if source.group() != group.group() {
        return Err(
            StartError::OtherGroup { path: from.to_owned(), found: source.group(), expected: group.group() }.into()
        );
    }
    let cluster = cluster_id(source, false, Some(group.cluster))?;
    let path = target.root().join("cluster");
    write_durably(&path, format!("{cluster}\n").as_bytes()).map_err(io_at(&path))?;
    copy(&source.state(), &target.state())?;
    copy(&source.ledger(), &target.ledger())?;
    let unusable = |reason: &dyn core::fmt::Display| RescueError::Unusable(from.to_owned(), reason.to_string());
    let old_log = LogFiles::open(places_of(source)?.ledger).map_err(|error| unusable(&error))?;
    let recover_copy = || {
        let mut places = places_of(source)?;
        (places.state, places.ledger) = (target.state(), node::stopped::open_disk(target.ledger())?);
        Ok::<_, RescueError>(recover(places, CACHE_LEN, true, keys, group.clone())?)
    };
    let recovered = match recover_copy() {
        // The state has copies of the newest entries, and recovery refuses files that differ from those.
        Err(RescueError::Start(StartError::Ledger(_)))
            if check_ledger(&old_log, old_log.len(), &mut |_| true).is_err()
                && node::stopped::rebuild_ledger_in(target).is_ok() =>
        {
            recover_copy()?
        }
        recovered => recovered?,
    };
    if recovered.has_started {
        return Err(RescueError::Alone(from.to_owned()));
    }
    let vaults: Vec<PathBuf> = [source.vault()].into_iter().chain(also.iter().map(|data| data.join("vault"))).collect();
    crate::verify::archive::connect_vaults(&recovered.log, &recovered.state, vaults.iter().cloned());
    let own = recovered.group.replica;
    if !recovered.membership.has(own) {
        return Err(RescueError::NoMember(from.to_owned()));
    }
    let members_before = recovered.membership.members.iter().map(|member| member.0).collect();
    let signed = recovered.kept_head().map(|head| (head.size, head.root));
    // What was sealed and not made durable in the state says best where commands were ordered.
    let sealed = sealed_from(&old_log, recovered.sealer.head().size, Timestamp::ZERO, |_| true)
        .map_err(|error| unusable(&error))?;
    let (stand_ins, copies) = (StandIns::new(own), Copies::new(vaults));
    let mut left = Left { recovered, stand_ins, copies, changed: None, executed: 0, doubtful: BTreeSet::new() };
    let begun = left.go_on(sealed.decisions, floor, node).map_err(|error| match error {
        Stuck::Name(taken, name) => RescueError::Name(taken, name),
        error => unusable(&error),
    })?;
    Ok(Replay { recovered: left.recovered, begun, members_before, signed })
}

fn root_at(recovered: &Recovered, size: u64) -> Option<[u8; 32]> {
    ledger::tree::root_at(&node::stopped::Files(&recovered.log), size).ok()
}

/// Copies a folder that has files and folders.
fn copy(from: &Path, to: &Path) -> Result<(), RescueError> {
    fs::create_dir_all(to).map_err(io_at(to))?;
    for entry in fs::read_dir(from).map_err(io_at(from))? {
        let entry = entry.map_err(io_at(from))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type().map_err(io_at(&path))?.is_dir() {
            copy(&path, &target)?;
        } else {
            fs::copy(&path, &target).map_err(io_at(&target))?;
        }
    }
    Ok(())
}

/// Why what is left cannot be gone on from.
#[derive(Debug, thiserror::Error)]
enum Stuck {
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Apply(#[from] node::replica::ApplyError),
    #[error(transparent)]
    Seal(#[from] node::replica::SealError),
    #[error(transparent)]
    Core(#[from] dace::StartError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Submit(#[from] dace::SubmitError),
    #[error(transparent)]
    Reconfig(#[from] ReconfigError),
    #[error(transparent)]
    Write(#[from] node::error::WriteError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("node {0} had the name {1}")]
    Name(ReplicaId, String),
    #[error("{0}")]
    Other(&'static str),
}

/// The one that is left, among stand-ins.
struct Left {
    recovered: Recovered,
    stand_ins: StandIns,
    copies: Copies,
    /// The epoch that began last.
    changed: Option<Membership>,
    /// Commands that were executed above the stored state.
    executed: u64,
    /// See [`Rescued::doubtful`].
    doubtful: BTreeSet<CommandId>,
}

/// The new node is the only member.
struct Begun {
    replica: ReplicaId,
    epoch: Epoch,
    taken_up: u64,
    doubtful: BTreeSet<CommandId>,
}

impl Left {
    /// Executes what is known, and hands over to a new node.
    fn go_on(
        &mut self,
        sealed: Decisions,
        floor: ReplicaId,
        node: impl FnOnce(ReplicaId) -> PutNode,
    ) -> Result<Begun, Stuck> {
        let (mut decisions, unknown) = self.decisions()?;
        decisions.extend(sealed);
        self.start()?;
        self.take_up(&decisions, &unknown)?;
        let own = self.recovered.group.replica;
        let present = self.recovered.replica.consensus().newest().cloned().filter(|newest| newest.has(own));
        let present = present.ok_or(Stuck::Other("the last membership change removed this member"))?;
        if query::genesis(&self.recovered.layered())?.is_none() {
            return Err(Stuck::Other("it holds no data of its cluster yet"));
        }
        let replica = successor::next_replica(&self.recovered.layered(), &self.recovered.genesis, floor)?;
        let (replica, taken_up) = (replica.ok_or(Stuck::Other("no node numbers are left"))?, self.executed);
        let mut node = node(replica);
        // The node of a salvage has no region, and a group that is held to regions would refuse it.
        if node.region.is_empty() {
            node.region = successor::regions(&self.recovered.layered())?.pop().unwrap_or_default();
        }
        let known = query::nodes(&self.recovered.layered())?;
        if let Some(taken) = known.into_iter().find(|row| row.node.label == node.label) {
            return Err(Stuck::Name(taken.node.member.replica, node.label));
        }
        self.execute(Op::PutNode(node))?;
        if successor::has_groups(&self.recovered.layered())? {
            self.execute(GroupOp::Restored { founder: replica }.into())?;
        }
        let next = Reconfig { members: vec![replica], f: 0, logic: present.logic, arbiters: Vec::new() };
        self.recovered.replica.consensus().handle_reconfig(clock::now(), &next, &[replica], random())?;
        self.drain()?;
        let began = self.changed.take().filter(|changed| changed.members == [replica]);
        let began = began.ok_or(Stuck::Other("its cluster cannot change its members"))?;
        self.recovered.sealer.checkpoint()?;
        Ok(Begun { replica, epoch: began.epoch, taken_up, doubtful: self.doubtful.clone() })
    }

    fn execute(&mut self, op: Op) -> Result<(), Stuck> {
        let (principal, judged) = (String::new(), Vec::new());
        let logic = successor::logic_of(&op);
        let command =
            Command { salt: random(), principal, request: None, op, judged, logic, forwarded: None, in_flight: None };
        let submission = node::stopped::submission(&command)?;
        self.recovered.replica.handle_submit(clock::now(), command, submission)?;
        self.drain()
    }

    /// Where the commands of the journals were ordered, as far as the journals or the ledger tell. A member does not write
    /// down each decision that it hears of, and one that attached a command late attached it above its place. Taking that
    /// attach for the decision would execute a command of the stored state again, over later writes.
    ///
    /// Also returns the proposals that only unreadable entries could decide.
    fn decisions(&self) -> Result<(Decisions, Decisions), Stuck> {
        let (mut decisions, mut proposed) = (Decisions::new(), Decisions::new());
        for (_, journal) in self.recovered.journals.values() {
            for replayed in journal.reader().replay(self.recovered.group.group()) {
                let header = match replayed.map_err(|error| StartError::Journal(error.to_string()))? {
                    Replayed::Said(record) => Some(record.header),
                    Replayed::Kept(kept) if kept.kind == KeptKind::COMMAND => {
                        kept_command(&kept.bytes).map(|command| command.header)
                    }
                    Replayed::Kept(_) => None,
                };
                match header.map(|header| (header.kind, header.id, header.timestamp)) {
                    Some((RecordKind::Commit | RecordKind::Raise, id, at)) => _ = decisions.insert(id, at),
                    Some((RecordKind::Propose, id, at)) => _ = proposed.insert(id, at),
                    _ => {}
                }
            }
        }
        // No command is ordered below its proposal.
        let (log, oldest) = (&self.recovered.log, proposed.values().min().copied().unwrap_or(Timestamp(u64::MAX)));
        let sealed = sealed_from(log, 0, oldest, |id| proposed.contains_key(id))?;
        proposed.retain(|_, at| *at <= self.recovered.sealer.cut() && sealed.may_hide(*at));
        decisions.extend(sealed.decisions);
        Ok((decisions, proposed))
    }

    /// Opens a last incarnation, which the stand-ins vouch for.
    fn start(&mut self) -> Result<(), Stuck> {
        let consensus = self.recovered.replica.consensus();
        let epochs: Vec<Membership> = consensus.epochs().cloned().collect();
        let vouch = Vouch { epochs: epochs.iter().map(|epoch| epoch.epoch).collect(), over: Epoch(0) };
        for member in epochs.iter().flat_map(|epoch| &epoch.members) {
            consensus.handle_vouch(*member, &vouch);
        }
        self.recovered.replica.handle_start(clock::now())?;
        for epoch in &epochs {
            self.stand_ins.enter(self.recovered.replica.consensus(), epoch)?;
        }
        self.stand_ins.beat(self.recovered.replica.consensus())?;
        self.drain()
    }

    /// Has everything decided that this member has attached, the smallest first, so that it is executed.
    fn take_up(&mut self, decisions: &Decisions, unknown: &Decisions) -> Result<(), Stuck> {
        let own = self.recovered.group.replica;
        // The commands of the ledger from this timestamp on.
        let mut sealed: Option<(Timestamp, Sealed)> = None;
        let cut = self.recovered.sealer.cut();
        loop {
            let consensus = self.recovered.replica.consensus();
            let epochs: Vec<Epoch> = consensus.epochs().map(|epoch| epoch.epoch).collect();
            let first = epochs.into_iter().find_map(|epoch| {
                let (_, _, first) = consensus.core(epoch)?.blocking().find(|(of, ..)| *of == own)?;
                first.map(|(at, id)| (epoch, id, at))
            });
            let Some((epoch, id, attached)) = first else { return Ok(()) };
            let mut at = decisions.get(&id).or_else(|| unknown.get(&id)).copied().unwrap_or(attached);
            if at <= cut {
                if sealed.as_ref().is_none_or(|(from, _)| at < *from) {
                    sealed = Some((at, sealed_from(&self.recovered.log, 0, at, |_| true)?));
                }
                // A command that is as old as entries which cannot be read counts as executed. Executing it a second time would
                // undo later writes. If it reached this member after those entries, it may instead have been ordered above the cut.
                let is_doubtful = sealed.as_ref().is_some_and(|(_, sealed)| sealed.leaves_in_doubt(id, at, attached));
                self.doubtful.extend((is_doubtful && !decisions.contains_key(&id)).then_some(id));
                let executed = sealed
                    .as_ref()
                    .and_then(|(_, sealed)| sealed.decisions.get(&id).copied().or(sealed.may_hide(at).then_some(at)));
                // Not in the stored state: it was decided above that.
                at = executed.unwrap_or(cut.next());
            }
            if let Some(body) = self.recovered.replica.consensus().core(epoch).and_then(|core| core.body_in_flight(id))
            {
                let decided = decisions.get(&id).copied();
                let is_in_time = self.copies.is_in_time(&body, decided);
                self.doubtful.extend((!is_in_time && decided.is_none()).then_some(id));
                self.recovered.replica.overrule_deadline(id, is_in_time);
            }
            self.stand_ins.decide(self.recovered.replica.consensus(), epoch, (id, at))?;
            self.drain()?;
        }
    }

    /// Does what the replica wants. Its journals end here: what it says now is for the stand-ins alone.
    fn drain(&mut self) -> Result<(), Stuck> {
        loop {
            let (mut said, mut proposed) = (Vec::new(), Vec::new());
            let (mut entered, mut is_sealed) = (Vec::new(), false);
            while let Some(step) = self.recovered.replica.poll_step()? {
                match step {
                    Step::Append(epoch, record) => {
                        let header = record.header;
                        if header.kind == RecordKind::Propose {
                            proposed.push((epoch, (header.id, header.timestamp)));
                        }
                        said.push((epoch, header.position));
                    }
                    Step::Block(block) => {
                        self.recovered.sealer.seal(&block)?;
                        is_sealed = true;
                    }
                    Step::Executed(..) => self.executed += 1,
                    Step::Changed(changed) => self.changed = Some(changed),
                    Step::Begin(membership) => entered.push(membership),
                    Step::WantSnapshot(_) => {
                        return Err(Stuck::Other("it had not caught up with its cluster, and lacks its state"));
                    }
                    _ => {}
                }
            }
            if said.is_empty() && entered.is_empty() {
                return Ok(());
            }
            let now = clock::now();
            for (epoch, position) in said {
                self.recovered.replica.handle_durable(now, epoch, position);
            }
            let consensus = self.recovered.replica.consensus();
            for membership in &entered {
                self.stand_ins.enter(consensus, membership)?;
            }
            for (epoch, proposal) in proposed {
                self.stand_ins.agree(consensus, epoch, proposal)?;
            }
            if is_sealed && !entered.is_empty() {
                // An epoch is over once its successor's members have the state, this one among them.
                let cut = self.recovered.sealer.checkpoint()?;
                self.recovered.replica.consensus().handle_stored(clock::now(), cut);
            }
        }
    }
}
