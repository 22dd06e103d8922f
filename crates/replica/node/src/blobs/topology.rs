//! Computes where the chunks of a body belong. Every member comes to the same result from the same catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use placement::sites::score;
use placement::survival::survived;
use store::external::Shape;
use types::object::PlacementId;
use types::storage::Rule;

use super::admission::{Gate, VaultLimit};
use super::vaults::Handle;
use crate::net::health::Margins;

/// A piece of a chunk in one vault.
pub(crate) type Piece = (Arc<Handle>, Shape);

/// A placement rule with its vaults looked up.
#[derive(Clone)]
pub(crate) struct Stripe {
    pub(crate) rule: Rule,
    pub(crate) vaults: Vec<Arc<Handle>>,
    /// Shared by the rules that name the same vaults.
    pub(super) window: Arc<Gate<VaultLimit>>,
}

impl Stripe {
    /// The pieces that a body should have, and the vaults that can stand in for a failed one.
    pub(crate) fn assign(&self, body: PlacementId) -> (Vec<Piece>, Vec<Arc<Handle>>) {
        let mut order: Vec<usize> = (0..self.vaults.len()).collect();
        order.sort_by_cached_key(|at| score(body, self.vaults[*at].name().as_bytes()));
        let mut rounds: BTreeMap<&str, usize> = BTreeMap::new();
        let mut round =
            |at: usize| *rounds.entry(self.vaults[at].region()).and_modify(|round| *round += 1).or_default();
        let mut dealt: Vec<(usize, usize)> = order.into_iter().map(|at| (round(at), at)).collect();
        dealt.sort_by_key(|(round, _)| *round);
        let (chosen, spares) = dealt.split_at_mut(self.rule.width().min(self.vaults.len()));
        // Shards follow the order of the rule, so that replacing one name moves only that vault's shards.
        chosen.sort_by_key(|(_, at)| *at);
        chosen.rotate_left(usize::from(body.0[1]) % chosen.len().max(1));
        let Rule { data, parity, .. } = self.rule;
        let shape = |shard| if data == 1 { Shape::COPY } else { Shape { data, parity, shard } };
        let pieces = (0..).zip(&*chosen).map(|(shard, (_, at))| (self.vaults[*at].clone(), shape(shard))).collect();
        (pieces, spares.iter().map(|(_, at)| self.vaults[*at].clone()).collect())
    }

    /// The same code over the other vaults.
    pub(crate) fn without(&self, name: &str) -> Self {
        let vaults = self.vaults.iter().filter(|vault| vault.name() != name).cloned().collect();
        Self { rule: self.rule.clone(), vaults, window: self.window.clone() }
    }

    /// Whether these pieces survive one more failure: of a region, or of a vault if the rule was forced.
    pub(crate) fn is_safe(&self, pieces: &[Piece]) -> bool {
        let regions: Vec<&str> = self.vaults.iter().map(|vault| vault.region()).collect();
        let by_region = self.rule.survives_region(&regions);
        let survives = |lost: &Handle| {
            let is_left =
                |vault: &Handle| if by_region { vault.region() != lost.region() } else { vault.name() != lost.name() };
            tolerance(pieces.iter().filter(|(vault, _)| is_left(vault))).is_some()
        };
        tolerance(pieces).is_some() && (self.rule.parity == 0 || pieces.iter().all(|(vault, _)| survives(vault)))
    }
}

/// How many vaults may fail before these pieces no longer give the chunk; `None` if they do not give it now.
pub(crate) fn tolerance<'a>(pieces: impl IntoIterator<Item = &'a Piece>) -> Option<usize> {
    survived(pieces.into_iter().map(|(vault, shape)| (vault.name(), *shape)))
}

/// The failures of vaults and of their regions that these pieces survive; `None` if they do not give the chunk.
pub(crate) fn in_vaults(pieces: &[Piece]) -> Option<Margins> {
    // By location, because an inherited vault fails together with its successor.
    let vaults =
        survived(pieces.iter().map(|(vault, shape)| ((&vault.row.spec.url, &vault.row.spec.endpoint), *shape)))?;
    let regions = survived(pieces.iter().map(|(vault, shape)| (vault.region(), *shape)))?;
    Some(Margins { holders: None, vaults: Some(vaults as u32), vault_regions: Some(regions as u32) })
}
