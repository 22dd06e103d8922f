//! Applies the decisions of `placement::stripe` to the clients of the vaults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::query;
use placement::health::margins::Margins;
use placement::survival::{of_pieces, survived};
use store::external::Shape;
use types::object::PlacementId;
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use super::admission::{Gate, VaultLimit};
use super::vaults::{Handle, RuleVaults, Vaults};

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
        let (pieces, spares) = self.borrowed().model().assign(body);
        let pieces = pieces.into_iter().map(|(at, shape)| (self.vaults[at].clone(), shape)).collect();
        (pieces, spares.into_iter().map(|at| self.vaults[at].clone()).collect())
    }

    pub(super) fn borrowed(&self) -> RuleVaults<'_> {
        RuleVaults { rule: &self.rule, vaults: &self.vaults }
    }

    /// The same code over the other vaults.
    pub(crate) fn without(&self, name: &str) -> Self {
        let vaults = self.vaults.iter().filter(|vault| vault.name() != name).cloned().collect();
        Self { rule: self.rule.clone(), vaults, window: self.window.clone() }
    }

    /// Whether these pieces survive one more failure: of a region, or of a vault if the rule was forced.
    pub(crate) fn is_safe(&self, pieces: &[Piece]) -> bool {
        self.borrowed().is_safe(pieces)
    }
}

impl Vaults {
    /// The vaults for a bucket's bodies; `None`: the disks of the members.
    pub(crate) fn stripe_of(&self, rows: &dyn StateRead, bucket: &str) -> Result<Option<Arc<Stripe>>, ReadError> {
        if self.handles.is_empty() || self.is_restored {
            return Ok(None);
        }
        let Some(rule) = query::rule(rows, bucket)?.or_else(|| self.row.default.clone()) else { return Ok(None) };
        Ok((!rule.vaults.is_empty()).then(|| {
            let vaults = rule.vaults.iter().filter_map(|name| self.named(name).cloned()).collect();
            let window = self.windows.lock().entry(rule.vaults.clone()).or_default().clone();
            Arc::new(Stripe { rule, vaults, window })
        }))
    }
}

/// Groups pieces by their code, copies first.
pub(crate) fn by_code(pieces: &[Piece]) -> BTreeMap<(u8, u8), Vec<Piece>> {
    let (mut codes, mut seen) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (vault, shape) in pieces.iter().filter(|(vault, shape)| seen.insert((vault.name(), *shape))) {
        codes.entry(shape.code()).or_default().push((vault.clone(), *shape));
    }
    codes
}

/// How many vaults may fail before these pieces no longer give the chunk; `None` if they do not give it now.
pub(crate) fn tolerance<'a>(pieces: impl IntoIterator<Item = &'a Piece>) -> Option<usize> {
    survived(pieces.into_iter().map(|(vault, shape)| (vault.name(), *shape)))
}

/// The failures of vaults and of their regions that these pieces survive; `None` if they do not give the chunk.
pub(crate) fn in_vaults(pieces: &[Piece]) -> Option<Margins> {
    // By location, because an inherited vault fails together with its successor.
    let located =
        pieces.iter().map(|(vault, shape)| ((&vault.row.spec.url, &vault.row.spec.endpoint), vault.region(), *shape));
    let survival = of_pieces(located)?;
    Some(Margins { holders: None, vaults: Some(survival.holders as u32), vault_regions: Some(survival.regions as u32) })
}
