//! Computes which vault holds which piece of a body, and when a write to vaults is safe.

use types::object::PlacementId;
use types::storage::{Rule, Shape};

use crate::ranking::{Dealer, most_in_region};
use crate::sites::score;
use crate::survival::{Survival, of_pieces};

/// A piece of a chunk, with the index of its vault in the stripe.
pub type StripePiece = (usize, Shape);

/// A rule with its vaults.
#[derive(Clone, Debug)]
pub struct Stripe<'a> {
    /// The rule.
    pub rule: &'a Rule,
    /// The name and the region of each vault, in the order of the rule.
    pub vaults: Vec<(&'a str, &'a str)>,
}

impl Stripe<'_> {
    /// The pieces that a body should have, and the vaults that can stand in for a failed one.
    pub fn assign(&self, body: PlacementId) -> (Vec<StripePiece>, Vec<usize>) {
        let mut dealer = Dealer::new(self.vaults.iter().map(|(name, region)| (*region, score(body, name.as_bytes()))));
        let mut chosen = dealer.deal(self.vaults.len());
        let spares = chosen.split_off(self.rule.width().min(chosen.len()));
        // Shards follow the order of the rule, so that replacing one name moves only that vault's shards.
        chosen.sort_unstable();
        let first = usize::from(body.0[1]) % chosen.len().max(1);
        chosen.rotate_left(first);
        let Rule { data, parity, .. } = *self.rule;
        let shape = |shard| if data == 1 { Shape::COPY } else { Shape { data, parity, shard } };
        (chosen.into_iter().zip((0..).map(shape)).collect(), spares)
    }

    /// What these pieces survive; `None` if they do not give the chunk.
    pub fn survival(&self, pieces: &[StripePiece]) -> Option<Survival> {
        of_pieces(pieces.iter().map(|(at, shape)| (*at, self.vaults[*at].1, *shape)))
    }

    /// What a write must survive: one more region, or one more vault if the rule was forced.
    pub fn required(&self) -> Survival {
        let regions = self.rule.survives_region(&self.regions());
        Survival { holders: usize::from(self.rule.parity > 0), regions: regions.into() }
    }

    /// Whether pieces that survive this much are enough for a write.
    pub fn is_safe(&self, survival: Survival) -> bool {
        let required = self.required();
        survival.holders >= required.holders && survival.regions >= required.regions
    }

    /// What a chunk survives with all its pieces. Bodies differ in their vaults, but not in how their pieces divide among
    /// regions, so any one body stands for all.
    pub(crate) fn promised(&self) -> Survival {
        self.survival(&self.assign(PlacementId([0; 16])).0).unwrap_or_default()
    }

    /// Whether some body has more pieces in the region than it can do without.
    pub(crate) fn depends_on(&self, region: &str) -> bool {
        most_in_region(&self.regions(), self.rule.width(), region) > self.rule.parity.into()
    }

    fn regions(&self) -> Vec<&str> {
        self.vaults.iter().map(|(_, region)| *region).collect()
    }
}
