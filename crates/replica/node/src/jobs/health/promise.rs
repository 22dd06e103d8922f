//! What the placements in use in a group guarantee. This covers the objects that no pass has seen yet.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::query;
use store::vault::DiskCondition;
use types::object::PlacementId;
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use super::regions::Placement;
use super::runbooks::{self, Runbook};
use crate::blobs::observed::RulesInUse;
use crate::blobs::topology::{Stripe, in_vaults};
use crate::group::handle::Group;
use crate::net::health::Margins;

const CODE_UNAPPLIED: &str = "a bucket with an erasure code has no redundancy on one disk (run `entangle disk add PATH`, add members, or \
     run `entangle bucket placement s3://BUCKET --members`)";
const COPIES_UNAPPLIED: &str = "a placement asks for more copies than there are full members (add some, or run `entangle bucket \
     placement s3://[BUCKET] --members`)";
const VAULTS_UNAPPLIED: &str = "a bucket that is placed in vaults gets a single copy on this node until the restored cluster is released \
     (run `entangle cluster release` only if it replaces its source)";

#[derive(Default)]
pub(super) struct Promise {
    /// While everything works.
    pub(super) intact: Margins,
    /// With the disks and vaults that take writes now.
    pub(super) present: Margins,
    /// A bucket whose new objects may survive the loss of no member or disk; empty for the ledger's archive.
    pub(super) unprotected_bucket: Option<String>,
    /// Why a placement with redundancy gives a single copy, or fewer copies than it asks for.
    pub(super) unapplied: Option<(Runbook, &'static str)>,
    /// The placements in use, or else the default.
    pub(super) placements: Vec<Placement>,
}

impl Promise {
    pub(super) fn of(group: &Group) -> Result<Self, ReadError> {
        let (blobs, membership) = (&group.blobs, group.members.current());
        let roster = group.state.read(|rows| blobs.roster(rows, &membership))?;
        let disks = blobs.vault.disks();
        let online =
            disks.iter().filter(|disk| disk.condition == DiskCondition::Online && disk.drain.is_none()).count();
        // The ledger's archive has the default placement, even if no bucket does.
        let has_archive = group.state.read(|rows| query::archive(rows))?.end > 0;
        let default = (blobs.vaults()?.row.default.clone().unwrap_or(Rule::MEMBERS), String::new());
        let mut all = Self::default();
        for (rule, bucket) in has_archive.then_some(&default).into_iter().chain(rules_in_use(group)?.iter()) {
            let stripe = blobs.stripe(bucket)?;
            all.placements.push(placement(rule, stripe.as_deref()));
            // Beside arbiters, the disks of the only full member fail together, as those of any member of a cluster do.
            let layout = roster.layout(rule).filter(|layout| !layout.is_single_node() || membership.members.len() == 1);
            let (intact, present) = match (stripe, layout) {
                (Some(stripe), _) => {
                    let failing = stripe.vaults.iter().filter(|vault| !vault.takes_writes()).count();
                    let intact = of_stripe(&stripe);
                    (intact, intact.after(0, failing as u32))
                }
                (None, Some(layout)) if layout.is_single_node() => {
                    (on_holders(layout.promised), on_holders(on_disks(layout.code, online)))
                }
                (None, layout) => {
                    let of_copies = roster.sites.copies(rule).saturating_sub(1);
                    if rule.member_copies().is_some_and(|asked| asked > roster.sites.copies(rule)) {
                        all.unapplied = Some((runbooks::PLACEMENT, COPIES_UNAPPLIED));
                    } else if of_copies == 0 && rule.parity > 0 {
                        all.unapplied = Some(if rule.vaults.is_empty() {
                            (runbooks::ERASURE_CODING, CODE_UNAPPLIED)
                        } else {
                            (runbooks::LOST_CLUSTER, VAULTS_UNAPPLIED)
                        });
                    }
                    let margins = on_holders(layout.map_or(of_copies, |layout| layout.required));
                    (margins, margins)
                }
            };
            if present.holders == Some(0) {
                all.unprotected_bucket = Some(bucket.clone());
            }
            (all.intact, all.present) = (all.intact.least(intact), all.present.least(present));
        }
        if all.placements.is_empty() {
            all.placements.push(placement(&default.0, blobs.stripe("")?.as_deref()));
        }
        Ok(all)
    }
}

/// The disk failures that a code survives on a single node with so many disks.
pub(super) fn on_disks((data, parity): (u8, u8), disks: usize) -> usize {
    disks.saturating_sub(data.into()).min(parity.into())
}

/// Bodies differ in their vaults, but not in how their pieces divide among regions, so any one body stands for all.
pub(super) fn of_stripe(stripe: &Stripe) -> Margins {
    let nothing = Margins { holders: None, vaults: Some(0), vault_regions: Some(0) };
    in_vaults(&stripe.assign(PlacementId([0; 16])).0).unwrap_or(nothing)
}

pub(crate) fn rules_in_use(group: &Group) -> Result<RulesInUse, ReadError> {
    let (cache, vaults) = (&group.blobs.health.observed.rules, group.blobs.vaults()?);
    let key = (group.state.overlay.shared_generation(), vaults.row.generation);
    if let Some((_, rules)) = cache.lock().as_ref().filter(|(known, _)| *known == key && key.0.is_settled()) {
        return Ok(rules.clone());
    }
    let rules = Arc::new(group.state.read_shared(|rows| read_rules(group, rows))?);
    *cache.lock() = Some((key, rules.clone()));
    Ok(rules)
}

fn read_rules(group: &Group, rows: &dyn StateRead) -> Result<Vec<(Rule, String)>, ReadError> {
    let default = query::storage(rows)?.default.unwrap_or(Rule::MEMBERS);
    let mut of_buckets: HashMap<String, Rule> = query::rules(rows)?.into_iter().collect();
    let mut distinct = HashMap::new();
    for (bucket, row) in query::buckets(rows)? {
        if row.route().is_none_or(|route| route.has(group.identity.group)) {
            distinct.entry(of_buckets.remove(&bucket).unwrap_or_else(|| default.clone())).or_insert(bucket);
        }
    }
    let mut rules: Vec<(Rule, String)> = distinct.into_iter().collect();
    rules.sort_by(|one, other| one.1.cmp(&other.1));
    Ok(rules)
}

fn placement(rule: &Rule, stripe: Option<&Stripe>) -> Placement {
    let vaults = stripe.into_iter().flat_map(|stripe| &stripe.vaults);
    let vaults = vaults.map(|vault| (vault.region().to_owned(), vault.takes_writes())).collect();
    Placement { rule: rule.clone(), vaults }
}

fn on_holders(margin: usize) -> Margins {
    Margins { holders: Some(margin as u32), ..Margins::default() }
}
