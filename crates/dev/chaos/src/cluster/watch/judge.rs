//! What must hold of all that the watchers were told.

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::Ordering;

use anyhow::{Context as _, bail, ensure};

use super::Watched;
use super::write::Written;

/// The order key of a change. They compare as the changes stand in the ledger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Order([u8; 28]);

impl Order {
    pub(super) fn from_hex(text: &str) -> Option<Self> {
        let mut bytes = [0; 28];
        hex::decode_to_slice(text, &mut bytes).ok()?;
        Some(Self(bytes))
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A change that a watcher was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Told {
    pub(super) order: Order,
    /// Its key is on the side that some watch alone.
    pub(super) is_of_a: bool,
    /// It is the last that these want.
    pub(super) ends_a: bool,
}

/// What a watcher was told, in this order.
pub(super) struct Followed {
    prefix: &'static str,
    pub(super) told: Vec<Told>,
    pub(super) connections: u64,
}

impl Followed {
    pub(super) fn new(prefix: &'static str) -> Self {
        Self { prefix, told: Vec::new(), connections: 0 }
    }
}

/// Each watcher has checked that order keys rise, so that nothing came twice, and that nothing is missing of any key. Here they are compared
/// with each other, and with what was acknowledged.
pub(super) fn judge(all: &[Followed], written: &Written) -> anyhow::Result<Watched> {
    let whole = all.iter().find(|followed| followed.prefix.is_empty()).context("nobody watched the whole bucket")?;
    let mut side: Vec<Told> = whole.told.iter().filter(|told| told.is_of_a).copied().collect();
    // A write of unknown outcome may come behind it.
    side.truncate(1 + side.iter().position(|told| told.ends_a).context("the last change of a side is missing")?);
    for followed in all {
        let expected = if followed.prefix.is_empty() { &whole.told } else { &side };
        let len = followed.told.len().min(expected.len());
        if let Some(at) = (0..len).find(|at| followed.told[*at] != expected[*at]) {
            bail!("two watchers were told different things: {:?} and {:?}", followed.told[at], expected[at]);
        }
        ensure!(
            followed.told.len() == expected.len(),
            "one watcher was told {}, another {}",
            followed.told.len(),
            expected.len()
        );
    }
    let told: HashSet<Order> = whole.told.iter().map(|told| told.order).collect();
    let orders = written.orders.lock();
    if let Some(missing) = orders.iter().find(|order| !told.contains(*order)) {
        bail!("the write {missing} was acknowledged, and nobody was told of it");
    }
    Ok(Watched {
        acknowledged: orders.len(),
        unknown: written.unknown.load(Ordering::Relaxed),
        changes: whole.told.len(),
        told: all.iter().map(|followed| followed.told.len()).sum(),
        watchers: all.len(),
        connections: all.iter().map(|followed| followed.connections).sum(),
        ..Watched::default()
    })
}
