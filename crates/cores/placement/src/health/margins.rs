//! The failures that some chunks survive, for each kind of holder.

use minicbor::{Decode, Encode};

/// The failures that some chunks survive. `None`: no chunk depends on that kind of holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Margins {
    /// Members or, on a single node, disks.
    #[n(0)]
    pub holders: Option<u32>,
    /// Vaults.
    #[n(1)]
    pub vaults: Option<u32>,
    /// The regions of vaults.
    #[n(2)]
    pub vault_regions: Option<u32>,
}

impl Margins {
    /// What the chunks of both survive.
    pub fn least(self, other: Self) -> Self {
        Self {
            holders: least(self.holders, other.holders),
            vaults: least(self.vaults, other.vaults),
            vault_regions: least(self.vault_regions, other.vault_regions),
        }
    }

    /// What is left at worst after these failures.
    pub fn after(self, holders: u32, vaults: u32) -> Self {
        Self {
            holders: self.holders.map(|margin| margin.saturating_sub(holders)),
            vaults: self.vaults.map(|margin| margin.saturating_sub(vaults)),
            vault_regions: self.vault_regions.map(|margin| margin.saturating_sub(vaults)),
        }
    }

    /// Whether some kind of holder matters to both, and has a lower margin here.
    pub fn is_below(self, other: Self) -> bool {
        [(self.holders, other.holders), (self.vaults, other.vaults), (self.vault_regions, other.vault_regions)]
            .into_iter()
            .any(|(own, other)| own.is_some() && own < other)
    }
}

/// The lower of two margins. `None` sets no limit.
pub fn least(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_holder_that_no_chunk_needs_sets_no_limit() {
        let on_members = Margins { holders: Some(2), ..Margins::default() };
        let in_vaults = Margins { holders: None, vaults: Some(2), vault_regions: Some(1) };
        let both = on_members.least(in_vaults);
        assert_eq!(both, Margins { holders: Some(2), ..in_vaults });
        assert_eq!(both.after(3, 1), Margins { holders: Some(0), vaults: Some(1), vault_regions: Some(0) });
        assert!(both.after(0, 1).is_below(both));
        assert!(!on_members.is_below(both) && !both.after(0, 1).is_below(on_members));
    }
}
