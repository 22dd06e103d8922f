//! What leads from the policy of one epoch to that of the next (`docs/formats/evidence.md`, Handover).
//!
//! Members sign heads anyway. Of those above the beginning of its epoch a node keeps the one that most have signed, with the entries that
//! name the members: those who were members before are among the signers. Handovers of earlier epochs it takes from other members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::query;
use dace::Membership;
use ledger::checkpoint::Checkpoint;
use ledger::handover::{HANDOVER_LEN_MAX, Handover};
use ledger::note::{KeyKind, VerifierKey};
use ledger::policy::of_group;
use ledger::receipt::{Proof, Receipt};
use ledger::side::SideRecord;
use ledger::tree::root_at;
use store::log::LogFiles;
use types::command::Member;
use types::state::StateRead;
use types::{Epoch, OrderKey, ReplicaId};

use super::{Certified, SignedHead, line};
use crate::background::Background;
use crate::folder::{HANDOVERS, write_durably};
use crate::node::{Node, Shared};
use crate::peer::Link;
use crate::peer::requests::Request;
use crate::proofs::Files;
use crate::write::seal::Head;

/// Signatures that are remembered of each node: those of some seconds.
const RECENT_MAX: usize = 512;
/// How often it is looked whether more have signed one head.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Other members are asked soon after a start or a change, and then ever more rarely, down to this.
const ASK_EVERY_MAX: Duration = Duration::from_secs(600);
/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// What each node has signed last, rising, unchecked.
#[derive(Default)]
pub(super) struct Recent(BTreeMap<ReplicaId, VecDeque<SignedHead>>);

impl Recent {
    pub(super) fn hear(&mut self, from: ReplicaId, signed: &[SignedHead]) {
        let heads = self.0.entry(from).or_default();
        for head in signed {
            if heads.back().is_none_or(|last| last.size < head.size) {
                heads.push_back(head.clone());
            }
        }
        heads.drain(..heads.len().saturating_sub(RECENT_MAX));
    }

    /// Of the own heads above an index the one that most have signed, by each of them.
    fn best(&self, own: ReplicaId, index: u64) -> Option<Vec<(ReplicaId, SignedHead)>> {
        let signers = |size: u64, root| {
            self.0.iter().filter_map(move |(by, heads)| {
                let same = &heads[heads.binary_search_by_key(&size, |head| head.size).ok()?];
                (same.root == root).then(|| (*by, same.clone()))
            })
        };
        let above = self.0.get(&own)?.iter().filter(|head| head.size > index);
        let best = above.max_by_key(|head| signers(head.size, head.root).count())?;
        Some(signers(best.size, best.root).collect())
    }
}

/// How many have signed the handover that is kept, by the epoch that it leads to.
pub(crate) type Held = BTreeMap<Epoch, u32>;

/// The files of a data folder that are to hold handovers.
pub(crate) fn files(data: &Path) -> BTreeMap<Epoch, PathBuf> {
    let files = std::fs::read_dir(data.join(HANDOVERS)).into_iter().flatten().flatten();
    files.filter_map(|file| Some((Epoch(file.file_name().to_str()?.parse().ok()?), file.path()))).collect()
}

/// The epoch that a handover leads to and how many nodes have cosigned it, if it holds in itself, is of this log, and has no signature
/// but theirs and that of the log.
pub(crate) fn weigh(handover: &Handover, state: &dyn StateRead, log: &LogFiles) -> Option<(Epoch, u32)> {
    let (genesis, nodes) = (query::genesis(state).ok()??.genesis, query::nodes(state).ok()?);
    let (epoch, _) = handover.claim(&of_group(&genesis.origin, &genesis.members, genesis.quorum).ok()?).ok()?;
    let signed = handover.checkpoint().ok()?;
    let known = genesis.members.iter().chain(nodes.iter().map(|row| &row.node.member));
    let has_signed = |by: &&Member| {
        VerifierKey::new(&by.name, KeyKind::Cosignature, &by.key).is_ok_and(|key| signed.is_signed_by(&key))
    };
    let signers = known.filter(has_signed).map(|by| by.replica).collect::<BTreeSet<_>>().len();
    let Checkpoint { size, root, .. } = *signed.checkpoint();
    let is_ours = size <= log.len() && root_at(&Files(log), size).ok()? == root;
    (is_ours && signed.note().signatures().len() == signers + 1).then_some((epoch, u32::try_from(signers).ok()?))
}

impl Shared {
    fn weigh(&self, handover: &Handover) -> Option<(Epoch, u32)> {
        self.read(|rows| weigh(handover, rows, &self.log))
    }

    fn held(&self, epoch: Epoch) -> u32 {
        self.heads.lock().handovers.get(&epoch).copied().unwrap_or_default()
    }

    /// Notes which files hold. The others count for nothing, and are made or fetched again.
    fn read_handovers(&self) {
        let read = |(epoch, path): (Epoch, PathBuf)| {
            self.weigh(&Handover::from_bytes(&std::fs::read(path).ok()?).ok()?).filter(|(of, _)| *of == epoch)
        };
        let held = files(&self.config.data).into_iter().filter_map(read).collect();
        self.heads.lock().handovers = held;
    }

    /// Keeps a handover that holds, if more have signed it than the one that is here; gives its epoch then.
    fn keep_handover(&self, handover: &Handover) -> Option<Epoch> {
        let (epoch, signers) = self.weigh(handover)?;
        let (folder, text) = (self.config.data.join(HANDOVERS), handover.to_text().ok()?);
        // One that forms and one that fetches may meet here.
        let _writing = self.writing_handover.lock();
        if signers <= self.held(epoch) {
            return None;
        }
        let path = folder.join(epoch.to_string());
        if let Err(error) = std::fs::create_dir_all(&folder).and_then(|()| write_durably(&path, text.as_bytes())) {
            // A full disk is told of elsewhere, and this is tried five times a second.
            tracing::debug!(path = %path.display(), %error, "a handover could not be written");
            return None;
        }
        self.heads.lock().handovers.insert(epoch, signers);
        Some(epoch)
    }

    /// The handover to the epoch of the state, where more have signed a head above its entries than the one that is kept.
    fn form_handover(&self) -> Option<Handover> {
        let row = self.read(|rows| query::epoch(rows)).ok()??;
        let membership = Membership::from_bytes(&row.membership)?;
        let to_beat = (self.held(membership.epoch) as usize).max(membership.members.len() / 2);
        let best = |index| self.heads.lock().recent.best(self.replica, index).filter(|by| by.len() > to_beat);
        // Most times that is all.
        best(0)?;
        let nodes = self.read(|rows| query::nodes(rows)).ok()?;
        let members = nodes.iter().filter(|row| membership.has(row.node.member.replica)).map(|row| row.order);
        let find = |order: OrderKey| {
            let (index, entry) = Files(&self.log).seek(order, self.head().size).ok()?;
            Some((index, entry?))
        };
        let entries: Vec<_> = [row.order].into_iter().chain(members).map(find).collect::<Option<_>>()?;
        let under = self.cosigned(&best(entries.iter().map(|(index, _)| *index).max()?)?)?;
        let receipts = entries.iter().map(|(index, entry)| {
            let side = SideRecord::from_bytes(&self.log.side(*index).ok()?).ok()?;
            Some(Receipt {
                proof: Proof::Included(self.prove(*index, entry, &under).ok()?),
                name: None,
                side: Some(side),
            })
        });
        Some(Handover { receipts: receipts.collect::<Option<_>>()? })
    }

    /// One of the own heads, with those of these signatures that hold. Whose does not is not counted again before it signs anew.
    fn cosigned(&self, signed: &[(ReplicaId, SignedHead)]) -> Option<Certified> {
        let SignedHead { size, root, .. } = signed.first()?.1;
        let text = Checkpoint::new(&self.genesis.origin, size, root).to_string();
        let mut lines = Vec::new();
        for (by, said) in signed {
            let holds = |key: VerifierKey| Some(line(&key, &said.signature)).filter(|it| key.check(&text, it).is_ok());
            match self.verifier(*by).and_then(holds) {
                Some(line) => lines.push(line),
                None => drop(self.heads.lock().recent.0.remove(by)),
            }
        }
        let head = Head { size, root, ..Head::default() };
        let checkpoint = Arc::new(self.signed_checkpoint(&head, lines).to_string().into_bytes());
        Some(Certified { head, membership: None, checkpoint })
    }

    /// The text of the earliest handover that is wanted, by its epoch and the number of its signers.
    fn handover(&self, is_wanted: impl Fn(Epoch, u32) -> bool) -> Option<Vec<u8>> {
        let held = self.heads.lock().handovers.clone();
        let mut wanted = held.into_iter().filter(|(epoch, signers)| is_wanted(*epoch, *signers));
        wanted.find_map(|(epoch, _)| std::fs::read(self.config.data.join(HANDOVERS).join(epoch.to_string())).ok())
    }
}

impl Node {
    /// The text of the first handover here that leads beyond an epoch ([`ledger::handover`]).
    #[must_use]
    pub fn handover_after(&self, epoch: Epoch) -> Option<Vec<u8>> {
        self.shared.handover(|of, _| of > epoch)
    }
}

/// For a member that holds these: the first that it lacks, or has with fewer signatures. Empty if there is none.
pub(crate) fn answer(shared: &Shared, theirs: &Held) -> Bytes {
    shared.handover(|epoch, signers| theirs.get(&epoch).is_none_or(|has| *has < signers)).unwrap_or_default().into()
}

/// Work with files, beside the runtime; `None` once the node stops.
async fn at_work<T: Send + 'static>(node: &Background, work: impl FnOnce(&Shared) -> T + Send + 'static) -> Option<T> {
    let shared = node.begin()?;
    tokio::task::spawn_blocking(move || work(&shared)).await.ok()
}

/// Forms handovers, and fetches those of others, until the node stops.
pub(crate) async fn look_after(node: Background) -> Option<()> {
    // After a crash the log may be shorter than it was, and the files would seem not to be of it.
    while node.begin()?.head().size == 0 {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    at_work(&node, Shared::read_handovers).await?;
    tokio::spawn(fetch_now_and_then(node.clone()));
    loop {
        at_work(&node, |shared| shared.keep_handover(&shared.form_handover()?)).await?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn fetch_now_and_then(node: Background) -> Option<()> {
    let (mut epoch, mut pause, mut asked) = (Epoch(1), ASK_EVERY_MAX, Instant::now());
    loop {
        let membership = node.begin()?.membership();
        if membership.epoch != epoch {
            (epoch, pause) = (membership.epoch, Duration::ZERO);
        }
        if asked.elapsed() >= pause {
            let links = node.begin()?.peers.links_to(&membership.members);
            for link in links {
                while fetch(&node, link.as_ref()).await.is_some() {}
            }
            (asked, pause) = (Instant::now(), (2 * pause).clamp(LOOK_EVERY, ASK_EVERY_MAX));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Takes a handover from a member, if it has a better one. Older builds do not know the question.
async fn fetch(node: &Background, link: &dyn Link) -> Option<Epoch> {
    let request = Request::Handover(node.begin()?.heads.lock().handovers.clone()).to_bytes();
    let text = tokio::time::timeout(PATIENCE, link.request(request, HANDOVER_LEN_MAX)).await.ok()?.ok()?;
    at_work(node, move |shared| shared.keep_handover(&Handover::from_bytes(&text).ok()?)).await?
}
