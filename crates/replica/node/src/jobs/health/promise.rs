//! What the placements in use in a group guarantee. This covers the objects that no pass has seen yet.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::query;
use placement::holders::Holders;
use placement::tolerance::{FewCopies, Medium, Tolerance, tolerates};
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use super::runbooks::{self, Runbook};
use crate::blobs::observed::RulesInUse;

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
    pub(super) rules: Vec<Rule>,
}

impl Promise {
    pub(super) fn of(group: &Group, holders: &Holders) -> Result<Self, ReadError> {
        // The ledger's archive has the default placement, even if no bucket does.
        let has_archive = group.state.read(|rows| query::archive(rows))?.end > 0;
        let default = (group.blobs.vaults()?.row.default.clone().unwrap_or(Rule::MEMBERS), String::new());
        let mut all = Self::default();
        for (rule, bucket) in has_archive.then_some(&default).into_iter().chain(rules_in_use(group)?.iter()) {
            let tolerance = tolerates(holders, rule);
            let (intact, present) = margins(&tolerance);
            if present.holders == Some(0) {
                all.unprotected_bucket = Some(bucket.clone());
            }
            all.unapplied = unapplied(rule, &tolerance).or(all.unapplied);
            (all.intact, all.present) = (all.intact.least(intact), all.present.least(present));
            all.rules.push(rule.clone());
        }
        if all.rules.is_empty() {
            all.rules.push(default.0);
        }
        Ok(all)
    }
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

fn unapplied(rule: &Rule, tolerance: &Tolerance<'_>) -> Option<(Runbook, &'static str)> {
    if let Some(FewCopies::Members { .. }) = tolerance.few_copies() {
        return Some((runbooks::PLACEMENT, COPIES_UNAPPLIED));
    }
    let is_single_copy = tolerance.medium == Medium::Members && tolerance.pieces == (1, 0) && rule.parity > 0;
    is_single_copy.then_some(if rule.vaults.is_empty() {
        (runbooks::ERASURE_CODING, CODE_UNAPPLIED)
    } else {
        (runbooks::LOST_CLUSTER, VAULTS_UNAPPLIED)
    })
}
