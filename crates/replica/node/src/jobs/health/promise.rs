//! Reads the placements that are in use in a group. `placement::health::promise` says what they guarantee.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::query;
use placement::health::promise::Promise;
use placement::holders::Holders;
use types::state::{ReadError, StateRead};
use types::storage::Rule;

use crate::blobs::observed::RulesInUse;
use crate::group::handle::Group;

/// The owner of a rule is one of its buckets, or empty for the ledger's archive.
pub(super) fn read(group: &Group, holders: &Holders) -> Result<Promise, ReadError> {
    // The ledger's archive has the default placement, even if no bucket does.
    let has_archive = group.state.read(|rows| query::archive(rows))?.end > 0;
    let default = (group.blobs.vaults()?.row.default.clone().unwrap_or(Rule::MEMBERS), String::new());
    let of_buckets = rules_in_use(group)?;
    Ok(Promise::of(holders, has_archive.then_some(&default).into_iter().chain(of_buckets.iter()), &default.0))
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
