//! What the placements in use in a group guarantee. This covers the objects that no pass has seen yet.

use types::storage::Rule;

use super::margins::Margins;
use crate::holders::Holders;
use crate::tolerance::{FewCopies, Medium, Tolerance, tolerates};

/// What the weakest placements guarantee.
#[derive(Clone, Debug, Default)]
pub struct Promise {
    /// While everything works.
    pub intact: Margins,
    /// With the disks and vaults that take writes now.
    pub present: Margins,
    /// The owner of a rule whose new objects may survive the loss of no member or disk.
    pub unprotected: Option<String>,
    /// Why a placement gives less than it asks for.
    pub unapplied: Option<Unapplied>,
    /// The placements in use, or else the default.
    pub rules: Vec<Rule>,
}

/// The part of a placement that the holders cannot provide.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unapplied {
    /// There are fewer full members than copies.
    Copies,
    /// A single copy is stored in place of a code.
    Code,
    /// A single copy is stored on a member in place of the pieces in vaults.
    Vaults,
}

impl Promise {
    /// Takes each rule in use with its owner, such as a bucket.
    pub fn of<'a>(holders: &Holders, in_use: impl IntoIterator<Item = &'a (Rule, String)>, default: &Rule) -> Self {
        let mut all = Self::default();
        for (rule, owner) in in_use {
            let tolerance = tolerates(holders, rule);
            let (intact, present) = margins(&tolerance);
            if present.holders == Some(0) {
                all.unprotected = Some(owner.clone());
            }
            all.unapplied = unapplied(rule, &tolerance).or(all.unapplied);
            (all.intact, all.present) = (all.intact.least(intact), all.present.least(present));
            all.rules.push(rule.clone());
        }
        if all.rules.is_empty() {
            all.rules.push(default.clone());
        }
        all
    }
}

/// While everything works, and now.
fn margins(tolerance: &Tolerance<'_>) -> (Margins, Margins) {
    let (intact, present) = (tolerance.intact as u32, tolerance.present as u32);
    let Some(regions) = tolerance.vault_regions else {
        let on_holders = |margin| Margins { holders: Some(margin), ..Margins::default() };
        return (on_holders(intact), on_holders(present));
    };
    let margins = Margins { holders: None, vaults: Some(intact), vault_regions: Some(regions as u32) };
    (margins, margins.after(0, intact - present))
}

fn unapplied(rule: &Rule, tolerance: &Tolerance<'_>) -> Option<Unapplied> {
    if let Some(FewCopies::Members { .. }) = tolerance.few_copies() {
        return Some(Unapplied::Copies);
    }
    let is_single_copy = tolerance.medium == Medium::Members && tolerance.pieces == (1, 0) && rule.parity > 0;
    is_single_copy.then_some(if rule.vaults.is_empty() { Unapplied::Code } else { Unapplied::Vaults })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sites::Sites;

    #[test]
    fn the_weakest_rule_decides_and_one_that_does_not_apply_is_named() {
        let of = |regions: &str, f, data, parity| {
            let in_use = [(Rule::MEMBERS, "logs".into()), (Rule { data, parity, ..Rule::MEMBERS }, "photos".into())];
            let promise = Promise::of(&Holders::new(Sites::of_letters(regions, f)), &in_use, &Rule::MEMBERS);
            (promise.intact.holders, promise.unapplied, promise.unprotected)
        };
        assert_eq!(of("aaaaa", 2, 1, 1), (Some(1), None, None));
        assert_eq!(of("aaa", 1, 1, 3), (Some(1), Some(Unapplied::Copies), None));
        assert_eq!(of("a", 0, 2, 1), (Some(0), Some(Unapplied::Code), Some("photos".to_owned())));
    }
}
