//! What nodes have promised, and whether they keep it: every receipt in an answer speaks of an entry, which has to come into the ledger
//! just so; and a size of the ledger has one root, whoever has signed it, and whatever happened since.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::Client;
use ledger::receipt::{Proof, Receipt};
use ledger::tile::{TileKind, TilePath, unbundle};
use ledger::tree::{Frontier, Hash, leaf_hash};
use ledger::{Entry, SignedCheckpoint};
use parking_lot::Mutex;

/// What was promised is in the ledger within this, once nothing is wrong.
const KEPT_WITHIN: Duration = Duration::from_secs(30);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What was promised and not found yet, and the ledger as far as it was read. Whoever reads on has proved that what was read before is
/// still there: it is under the root that he comes to.
#[derive(Default)]
pub(crate) struct Promises {
    entries: Mutex<HashSet<[u8; Entry::LEN]>>,
    roots: Mutex<BTreeMap<u64, Hash>>,
    read: tokio::sync::Mutex<Frontier>,
    gaps: Vec<Range<u64>>,
}

impl Promises {
    /// For a ledger that has lost these entries. Only the roots of their tiles are read.
    pub(crate) fn with_gaps(gaps: Vec<Range<u64>>) -> Self {
        Self { gaps, ..Self::default() }
    }

    /// Notes the value of a header `x-entangle-receipt`.
    pub(crate) fn note(&self, receipt: &str) -> anyhow::Result<()> {
        let bytes = BASE64.decode(receipt).context("a receipt that is no base64")?;
        let entry = match Receipt::from_bytes(&bytes).context("a receipt that is none")?.proof {
            Proof::Commit(receipt) => receipt.entry,
            Proof::Included(proof) => {
                proof.extra.as_deref().and_then(|entry| entry.try_into().ok()).context("no entry")?
            }
        };
        self.entries.lock().insert(entry);
        Ok(())
    }

    /// Takes over the entries of one group from promises that several groups have made.
    pub(crate) fn take_group(&self, mixed: &Self, group: u32) {
        let is_own = |entry: &[u8; Entry::LEN]| Entry::from_bytes(entry).is_ok_and(|entry| entry.group.0 == group);
        self.entries.lock().extend(mixed.entries.lock().extract_if(is_own));
    }

    /// Whether no entry is left to find.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.lock().is_empty()
    }

    /// Notes a signed checkpoint. An error if its size had another root.
    pub(crate) fn note_checkpoint(&self, note: &[u8]) -> anyhow::Result<(u64, Hash)> {
        let signed = SignedCheckpoint::from_bytes(note).context("a checkpoint that is none")?;
        let (size, root) = (signed.checkpoint().size, signed.checkpoint().root);
        let known = *self.roots.lock().entry(size).or_insert(root);
        ensure!(known == root, "two roots were signed for size {size} of the ledger");
        Ok((size, root))
    }

    /// Notes every checkpoint that a node shows until it does not answer any more. An error is a violation.
    pub(crate) async fn follow(&self, client: &Client) -> anyhow::Result<()> {
        let mut failures = 0;
        while failures < 3 {
            match client.checkpoint().await {
                Ok(note) => {
                    self.note_checkpoint(&note)?;
                    failures = 0;
                }
                // There is none yet.
                Err(client::Error::Refused(_)) => {}
                Err(_) => failures += 1,
            }
            tokio::time::sleep(LOOK_EVERY / 2).await;
        }
        Ok(())
    }

    /// Reads the ledger of a node until everything that was promised was found there. Gives how much that was.
    pub(crate) async fn check(&self, client: &Client) -> anyhow::Result<usize> {
        let promised = self.entries.lock().len();
        let began = Instant::now();
        loop {
            // After a start there is none before enough have signed it.
            if let Ok(note) = client.checkpoint().await {
                let (size, root) = self.note_checkpoint(&note)?;
                self.read_to(client, size, &root).await?;
            }
            let missing = self.entries.lock().len();
            if missing == 0 {
                return Ok(promised);
            }
            if began.elapsed() > KEPT_WITHIN {
                bail!("{missing} of {promised} entries that receipts have promised are not in the ledger");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Reads on up to a size, whose root has to come out, as all that were signed on the way.
    async fn read_to(&self, client: &Client, size: u64, root: &Hash) -> anyhow::Result<()> {
        let mut frontier = self.read.lock().await;
        let known = frontier.size();
        for tile in TilePath::all_of(TileKind::Entries, size).filter(|tile| tile.range().end > known) {
            if self.gaps.iter().any(|gap| gap.contains(&tile.range().start)) {
                frontier.append_tile(tile_root(client, tile.index(), size).await?);
                continue;
            }
            let bundle = client.tile(&tile.to_string()).await.with_context(|| format!("{tile} of the ledger"))?;
            for (_, entry) in tile.range().zip(unbundle(&bundle)?).filter(|(index, _)| *index >= known) {
                frontier.append(leaf_hash(entry));
                let signed = self.roots.lock().get(&frontier.size()).copied();
                ensure!(
                    signed.is_none_or(|signed| signed == frontier.root()),
                    "the ledger has not the root any more that was signed at size {}",
                    frontier.size()
                );
                if let Ok(entry) = <&[u8; Entry::LEN]>::try_from(entry) {
                    self.entries.lock().remove(entry);
                }
            }
        }
        ensure!(size < frontier.size() || frontier.root() == *root, "the entries do not give the root at size {size}");
        Ok(())
    }
}

/// The root of a full tile of entries, from the level above it.
async fn tile_root(client: &Client, tile: u64, size: u64) -> anyhow::Result<Hash> {
    let path = TilePath::all_of(TileKind::Hashes(1), size).find(|path| path.range().contains(&tile));
    let path = path.context("a gap is not a full tile")?;
    let roots = client.tile(&path.to_string()).await.with_context(|| format!("{path} of the ledger"))?;
    let root = roots.as_chunks().0.get(usize::try_from(tile - path.range().start)?);
    root.copied().with_context(|| format!("{path} is too short"))
}
