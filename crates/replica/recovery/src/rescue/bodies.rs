//! Collects the bodies of large objects from the vaults of the surviving members, and names the objects whose bytes are lost.

use core::fmt;
use core::ops::ControlFlow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::PathBuf;

use bodies::chunk::WireChunk;
use catalog::query;
use catalog::rows::BodyAt;
use node::stopped::DataFolder;
use serde::Serialize;
use store::state::FjallState;
use store::vault::Vault;
use types::object::{Placement, PlacementId};
use types::state::ReadError;

use super::error::RescueError;
use crate::printable::one_line;
use crate::progress::{Phase, Report, Unit};
use crate::verify::Chunks;
use crate::walk::{Described, Owner, each_row};

/// An object, or a part of an upload, whose bytes are in none of the vaults, or are damaged in the state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize)]
pub struct Missing {
    /// Its bucket; empty for a part, and for a segment of the ledger's archive.
    pub bucket: String,
    /// Its key; of a part, which upload it is of.
    pub key: String,
    /// The version.
    pub version: String,
    /// Its length in bytes.
    pub len: u64,
    /// In a restore: the backup has left the bytes out, because an operator had accepted their loss.
    #[serde(skip)]
    pub is_accepted: bool,
}

impl Missing {
    pub(crate) fn of(body: &Described<'_>) -> Self {
        let (bucket, key, version) = match body.owner {
            Owner::Object(place, row) => (place.bucket.clone(), place.key.clone(), row.version_text()),
            Owner::Part(holder, _) => {
                (String::new(), format!("part {} of {}", body.number, holder.to_hex()), body.order.to_hex())
            }
            Owner::Segment(name) => (String::new(), name.to_owned(), body.order.to_hex()),
        };
        Self { bucket, key, version, len: body.len, is_accepted: false }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.bucket.is_empty() {
            return write!(f, "{} ({} bytes)", self.key, self.len);
        }
        write!(f, "{}/{} (version {}, {} bytes)", self.bucket, one_line(&self.key), self.version, self.len)
    }
}

/// What was found.
pub(super) struct Gathered {
    pub(super) missing: Vec<Missing>,
    /// How many of those are segments of the ledger's archive.
    pub(super) missing_segments: u64,
    /// Bodies that are on none of the disks, and whose placement is in external vaults.
    pub(super) in_vaults: u64,
    /// If a body is missing: the first error of the operating system in reading one, and the disks that are out of service.
    pub(super) unreadable: BTreeSet<String>,
}

/// Copies every body that the state refers to into the vault of the new folder. Each chunk is compared with its digest.
/// A chunk without a good copy is decoded from the shards of all the members together.
pub(super) fn gather(
    state: &FjallState,
    source: &DataFolder,
    also: &[PathBuf],
    target: &DataFolder,
    report: Report<'_>,
) -> Result<Gathered, RescueError> {
    let storage = query::storage(state).map_err(|error| node::error::StartError::State(error.to_string()))?;
    let mut vaults = Vec::new();
    for path in core::iter::once(source.vault()).chain(also.iter().map(|data| data.join("vault"))) {
        let vault = Vault::existing(&path).map_err(|error| RescueError::Unusable(path.clone(), error.to_string()))?;
        // The bodies in a directory that cannot be read must not be reported as lost.
        let listed = Chunks::new(vault.clone()).map_err(super::io_at(&path))?.list();
        listed.map_err(|error| RescueError::Unusable(path, error.to_string()))?;
        vaults.push(vault);
    }
    let vault = Vault::local(target.vault()).map_err(|error| node::error::StartError::Vault(error.to_string()))?;
    let new = Chunks::new(vault).map_err(super::io_at(target.root()))?.with_codes(storage.codes());
    let wanted = wanted(state).map_err(|error| node::error::StartError::State(error.to_string()))?;
    let total = wanted.iter().map(Placement::len).sum();
    let mut phase = Phase::new(report, "bodies", total, Unit::Bytes);
    let (external, segments) = classify(state).map_err(|error| node::error::StartError::State(error.to_string()))?;
    let (mut lost, mut missing_segments, mut in_vaults) = (HashSet::new(), 0, 0);
    let mut read_failure = None;
    for placement in wanted {
        let mut is_whole = true;
        for chunk in WireChunk::all_of(&placement) {
            let Some(bytes) = new.read_from(&vaults, chunk) else {
                is_whole = false;
                if read_failure.is_none() && !external.contains(&placement.id) {
                    read_failure = new.read_failure(&vaults, chunk).map(|error| error.to_string());
                }
                continue;
            };
            phase.add(bytes.len() as u64);
            let put = new.put(chunk.placement, chunk.placed_at, chunk.index, bytes);
            put.map_err(|error| super::io_at(target.root())(std::io::Error::other(error.to_string())))?;
        }
        if !is_whole && external.contains(&placement.id) {
            in_vaults += 1;
        } else if !is_whole {
            missing_segments += u64::from(segments.contains(&placement.id));
            lost.insert(placement.id);
        }
    }
    let missing = owners(state, &|body| matches!(body.at, BodyAt::Placed(placement) if lost.contains(&placement.id)))
        .map_err(|error| node::error::StartError::State(error.to_string()))?;
    let outages = vaults.iter().filter(|_| !missing.is_empty()).filter_map(Vault::outage);
    let unreadable = outages.chain(read_failure).collect();
    Ok(Gathered { missing, missing_segments, in_vaults, unreadable })
}

/// The bodies whose placement is in external vaults, and the bodies of the ledger's archive.
fn classify(state: &FjallState) -> Result<(HashSet<PlacementId>, HashSet<PlacementId>), ReadError> {
    let (default, rules) =
        (query::storage(state)?.default, query::rules(state)?.into_iter().collect::<HashMap<_, _>>());
    let (mut external, mut segments) = (HashSet::new(), HashSet::new());
    query::each_body(state, |owner, placement| {
        let rule = rules.get(&owner.bucket).or(default.as_ref());
        external.extend(rule.is_some_and(|rule| !rule.vaults.is_empty()).then_some(placement.id));
        segments.extend(owner.bucket.is_empty().then_some(placement.id));
        ControlFlow::Continue(())
    })?;
    Ok((external, segments))
}

/// Every placement once.
fn wanted(state: &FjallState) -> Result<Vec<Placement>, ReadError> {
    let (mut seen, mut wanted) = (HashSet::new(), Vec::new());
    each_row(state, &mut |body| {
        if let BodyAt::Placed(placement) = body.at
            && seen.insert(placement.id)
        {
            wanted.push(placement.clone());
        }
    })?;
    Ok(wanted)
}

/// The objects whose inline bodies are missing or damaged.
pub(super) fn damaged_inline(state: &FjallState) -> Result<Vec<Missing>, RescueError> {
    let damaged = owners(state, &|body| body.is_damaged_inline(state));
    Ok(damaged.map_err(|error| node::error::StartError::State(error.to_string()))?)
}

/// Every version and ledger segment that needs a lost body. A part is named only if it belongs to no version.
fn owners(state: &FjallState, is_lost: &dyn Fn(&Described<'_>) -> bool) -> Result<Vec<Missing>, ReadError> {
    let (mut is_any_lost, mut incomplete) = (false, HashSet::new());
    each_row(state, &mut |body| {
        if is_lost(body) {
            is_any_lost = true;
            if let Owner::Part(holder, _) = body.owner {
                incomplete.insert(holder);
            }
        }
    })?;
    if !is_any_lost {
        return Ok(Vec::new());
    }
    let (mut named, mut missing) = (HashSet::new(), Vec::new());
    each_row(state, &mut |body| match (&body.owner, body.at) {
        (_, BodyAt::Parts(holder)) if incomplete.contains(holder) => {
            named.insert(*holder);
            missing.push(Missing::of(body));
        }
        (Owner::Part(holder, _), _) if named.contains(holder) => {}
        _ if is_lost(body) => missing.push(Missing::of(body)),
        _ => {}
    })?;
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_a_line_break_is_shown_on_one_line() {
        let missing = Missing {
            bucket: "b".to_owned(),
            key: "ä\nDone.".to_owned(),
            version: "null".to_owned(),
            len: 1,
            is_accepted: false,
        };
        assert_eq!(missing.to_string(), "b/ä\\nDone. (version null, 1 bytes)");
    }
}
