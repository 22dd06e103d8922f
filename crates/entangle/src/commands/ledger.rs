//! `entangle ledger verify` and `checkpoint`

use std::collections::BTreeMap;

use api::ledger::Gap;
use client::Client;
use ledger::entry::Entry;
use ledger::policy::{Accepted, CheckError};
use ledger::tile::{TileKind, TilePath, unbundle};
use ledger::tree::StoredHash;
use ledger::verify::{Summary, Walker};
use ledger::{Policy, SignedCheckpoint, origin};
use serde_json::json;

use super::retention::describe_gaps;
use super::trust::Trust;
use super::{every_group, policy};
use crate::cli::{LedgerCheckpointArgs, LedgerVerifyArgs};
use crate::console::{Console, Report, columns, count, counted};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::Environment;

/// Hashes of a full tile, entries of a full bundle.
const TILE_WIDTH: usize = 256;

pub(super) async fn run_verify(
    args: &LedgerVerifyArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    if let Some(data) = &args.data {
        return super::folder::run_verify(data, args.remote.keys.clone(), console).await;
    }
    let remote = Remote::open_public(&args.remote, environment).await?.at_node(&args.node).await?;
    // Without a policy of its own, the check still shows that the log is whole; it cannot show whose it is.
    let is_named = args.policy.policy.is_some() || environment.get("ENTANGLE_POLICY").is_some();
    let trust = match Trust::find(&args.policy, environment) {
        Ok(trust) => Some(trust),
        Err(failure) if is_named || failure.exit != Exit::Usage => return Err(failure.into()),
        Err(_) => None,
    };
    let audit = Audit { trust, is_named, allowed_gaps: args.allow_gap.clone(), console };
    let groups = match remote.ledgers().await {
        // A public ledger can be read without an access key, and the list of groups cannot.
        Err(failure) if failure.exit == Exit::Failed && remote.is_anonymous() => Vec::new(),
        groups => groups?,
    };
    if groups.len() < 2 {
        return Ok(audit.group(&remote, groups.first().map(|group| group.id)).await?);
    }
    let mut reports = Vec::new();
    for group in groups {
        let report = audit.group(&remote.for_group(group.id)?, Some(group.id)).await;
        reports.push((group, report));
    }
    let mut report = every_group::combine(reports, console);
    report.json["verified"] = json!(report.exit == Exit::Done);
    Ok(report)
}

/// What the ledgers of running groups are checked against.
struct Audit {
    trust: Option<Trust>,
    /// The user has named the policies, so a group's own word cannot stand in for them.
    is_named: bool,
    allowed_gaps: Vec<String>,
    console: Console,
}

impl Audit {
    async fn group(&self, remote: &Remote, id: Option<u32>) -> Result<Report, Failure> {
        // Another member may not have the tiles of this member's checkpoint yet.
        let (remote, name) = remote.at_named_member().await?;
        let mut report = self.member(&remote, id).await?;
        if let Some(name) = name {
            report.text = format!("{}\n\nThis is the copy at node {name}.", report.text.trim_end());
        }
        Ok(report)
    }

    async fn member(&self, remote: &Remote, id: Option<u32>) -> Result<Report, Failure> {
        let (console, endpoint) = (self.console, remote.client.endpoint().to_string());
        let reason = match self.policy(remote, id).await {
            Ok((policy, trusted)) => {
                let mut progress = Progress::new(&console);
                match verify(&remote.client, &policy, |done, total| progress.show("entries", done, total, false)).await
                {
                    Ok((accepted, summary)) => match self.refuse_gaps(&accepted, &summary) {
                        Some(reason) => reason,
                        None => return Ok(describe(console, &endpoint, trusted, &accepted, &summary)),
                    },
                    Err(Unverified::Unreachable(error)) => return Err(remote.failure(&error)),
                    Err(Unverified::Wrong(reason)) => reason,
                }
            }
            Err(Failure { exit: Exit::Unverified, sentence }) => sentence,
            Err(failure) => return Err(failure),
        };
        let text = format!("{} {reason}.", console.style.bad("The ledger does not verify:"));
        let json = json!({ "verified": false, "endpoint": endpoint, "reason": reason });
        Ok(Report { exit: Exit::Unverified, json, text })
    }

    /// A node's claim of a gap is not signed, and could hide any history. So the user must name each gap.
    fn refuse_gaps(&self, accepted: &Accepted, summary: &Summary) -> Option<String> {
        let group = origin::group_of(&accepted.checkpoint.origin).unwrap_or(types::GroupId::ROOT.0);
        let gaps = summary.gaps.iter().map(|gap| format!("{group}:{}-{}", gap.start, gap.end - 1));
        let flags: Vec<String> =
            gaps.filter(|gap| !self.allowed_gaps.contains(gap)).map(|gap| format!("--allow-gap={gap}")).collect();
        (!flags.is_empty()).then(|| {
            format!("the node reports entries as lost; if the operator confirms that, add `{}`", flags.join(" "))
        })
    }

    /// The policy of a group, and whether it rests on more than that group's word.
    async fn policy(&self, remote: &Remote, id: Option<u32>) -> Result<(Policy, bool), Failure> {
        let unverified = |reason: String| Failure::new(Exit::Unverified, reason);
        let note = remote.client.checkpoint().await.map_err(|error| remote.failure(&error))?;
        let signed = SignedCheckpoint::from_bytes(&note).map_err(|error| unverified(error.to_string()))?;
        let log = signed.checkpoint().origin.as_str();
        if let Some(id) = id.filter(|id| origin::group_of(log) != Some(*id)) {
            return Err(unverified(format!("the node returned another ledger than that of group {id}")));
        }
        let Some(trust) = &self.trust else { return Ok((policy::fetch(remote).await?, false)) };
        if trust.of_log(log).is_none() && trust.knows_cluster_of(log) {
            let claimed = policy::fetch(remote).await?;
            if let Some(root) = trust.of_root(log) {
                match policy::derive(remote, root, &claimed).await {
                    Ok((derived, _)) => return Ok((derived, true)),
                    Err(failure) if self.is_named => return Err(failure),
                    // After a restore or a rescue of the group, no chain of handovers exists.
                    Err(_) => {}
                }
            }
            if !self.is_named {
                return Ok((claimed, false));
            }
        }
        Ok((trust.for_log(log).map_err(unverified)?.1.clone(), true))
    }
}

/// Why a ledger is not verified.
pub(super) enum Unverified {
    /// It could not be read.
    Unreachable(client::Error),
    /// It is not as it should be.
    Wrong(String),
}

impl From<client::Error> for Unverified {
    fn from(error: client::Error) -> Self {
        match error {
            // The checkpoint speaks of it, so it has to be there.
            client::Error::Refused(refused) if refused.status == 404 => {
                Self::Wrong(format!("data that the checkpoint covers is missing: {}", refused.message))
            }
            error => Self::Unreachable(error),
        }
    }
}

fn wrong(reason: impl Into<String>) -> Unverified {
    Unverified::Wrong(reason.into())
}

/// Fetches the whole log of a node, recomputes it, and compares every tile.
pub(super) async fn verify(
    client: &Client,
    policy: &Policy,
    mut show: impl FnMut(u64, u64),
) -> Result<(Accepted, Summary), Unverified> {
    let note = client.checkpoint().await?;
    let accepted = policy.check(&note).map_err(|error| match error {
        CheckError::Quorum(_) => wrong(format!(
            "{error}; if the members have changed since the trust file was written, derive the current one with \
             `entangle ledger trust-file --from FILE`"
        )),
        CheckError::Log(_) => wrong(format!(
            "{error}; if the operator confirms that the cluster was rescued or restored, use its new trust file, which \
             is `policy` in a member's keys directory"
        )),
        _ => wrong(error.to_string()),
    })?;
    let size = accepted.checkpoint.size;
    let mut walker = Walker::new(vec![(size, accepted.checkpoint.root)]);
    let mut tiles = Tiles::default();
    for path in TilePath::all_of(TileKind::Entries, size) {
        let bundle = match client.tile(&path.to_string()).await {
            Err(client::Error::Refused(refused)) if refused.code == "LedgerGap" => {
                // In a running group, the record of a loss follows the gap.
                if path.range().end >= size {
                    return Err(wrong(
                        "its last entries are lost, so its checkpoint cannot be checked; if it is the ledger of a removed \
                         group, `entangle group remove NAME --discard-ledger` gives it up",
                    ));
                }
                let root = tile_root(client, path.range().start / 256, size).await?;
                tiles.levels.remove(&0);
                walker.skip_tile(root, |stored| tiles.push(stored)).map_err(|error| wrong(error.to_string()))?;
                continue;
            }
            bundle => bundle?,
        };
        let entries = unbundle(&bundle).map_err(|error| wrong(format!("{path}: {error}")))?;
        if entries.len() != usize::from(path.width()) {
            return Err(wrong(format!("{path} holds {} entries instead of {}", entries.len(), path.width())));
        }
        for entry in entries {
            let entry: &[u8; Entry::LEN] =
                entry.try_into().map_err(|_| wrong(format!("{path} holds an entry that is not 128 bytes long")))?;
            walker.push(entry, None, |stored| tiles.push(stored)).map_err(|error| wrong(error.to_string()))?;
        }
        for (full, expected) in tiles.take_full() {
            compare(client, full, &expected).await?;
        }
        show(path.range().end, size);
    }
    for (partial, expected) in tiles.take_rest() {
        compare(client, partial, &expected).await?;
    }
    Ok((accepted, walker.finish(None).map_err(|error| wrong(error.to_string()))?))
}

/// The root that the node has stored for a full tile of entries. The walk compares it with the checkpoint.
async fn tile_root(client: &Client, tile: u64, size: u64) -> Result<[u8; 32], Unverified> {
    let path = TilePath::all_of(TileKind::Hashes(1), size).find(|path| path.range().contains(&tile));
    let path = path.ok_or_else(|| wrong("the log is too large for tile paths"))?;
    let roots = client.tile(&path.to_string()).await?;
    roots.as_chunks().0.get((tile % 256) as usize).copied().ok_or_else(|| wrong(format!("{path} is too short")))
}

/// Hashes that tiles have to hold, until their tile is complete.
#[derive(Default)]
struct Tiles {
    /// By level: the index of the first hash, and the hashes from there on.
    levels: BTreeMap<u8, (u64, Vec<[u8; 32]>)>,
}

impl Tiles {
    /// Indexes rise by one within a level.
    fn push(&mut self, stored: StoredHash) {
        let (_, hashes) = self.levels.entry(stored.level).or_insert((stored.index, Vec::new()));
        hashes.push(stored.hash);
    }

    /// The complete tiles, with their bytes.
    fn take_full(&mut self) -> Vec<(Option<TilePath>, Vec<u8>)> {
        let mut full = Vec::new();
        for (level, (first, hashes)) in &mut self.levels {
            while hashes.len() >= TILE_WIDTH {
                let bytes = hashes.drain(..TILE_WIDTH).flatten().collect();
                full.push((TilePath::new(TileKind::Hashes(*level), *first / 256, 256).ok(), bytes));
                *first += 256;
            }
        }
        full
    }

    /// The partial tiles at the end.
    fn take_rest(self) -> Vec<(Option<TilePath>, Vec<u8>)> {
        let partial = self.levels.into_iter().filter(|(_, (_, hashes))| !hashes.is_empty());
        partial
            .map(|(level, (first, hashes))| {
                let width = u16::try_from(hashes.len()).unwrap_or(u16::MAX);
                (TilePath::new(TileKind::Hashes(level), first / 256, width).ok(), hashes.concat())
            })
            .collect()
    }
}

async fn compare(client: &Client, path: Option<TilePath>, expected: &[u8]) -> Result<(), Unverified> {
    let path = path.ok_or_else(|| wrong("the log is too large for tile paths"))?;
    let found = client.tile(&path.to_string()).await?;
    if found != expected {
        return Err(wrong(format!("{path} does not hold the hashes of its entries")));
    }
    Ok(())
}

fn describe(console: Console, endpoint: &str, trusted: bool, accepted: &Accepted, summary: &Summary) -> Report {
    let root: String = summary.root.iter().map(|byte| format!("{byte:02x}")).collect();
    let signers: Vec<&str> = accepted.cosigned.iter().map(|(name, _)| name.as_str()).collect();
    let rows = [
        ("origin", accepted.checkpoint.origin.clone()),
        ("entries", format!("{} in {}", count(summary.entries), counted(summary.blocks, "block", "blocks"))),
        ("root", root.clone()),
        ("signed by", format!("the log, {}", signers.join(", "))),
    ];
    let style = console.style;
    let gaps: Vec<Gap> = summary.gaps.iter().cloned().map(Gap::from).collect();
    let verdict = if gaps.is_empty() {
        format!("{} {endpoint}: every entry", style.good("The ledger is verified."))
    } else {
        let head = style.bad("The ledger has gaps.");
        format!("{head} {endpoint} reports {} as an accepted loss.\nEvery other entry", describe_gaps(&gaps))
    };
    let mut text = format!("{verdict}, every tile and the signed checkpoint agree.\n\n{}", columns(style, &rows));
    if !trusted {
        text.push('\n');
        text.push_str(&style.dim(
            "Checked with the node's own trust file: the ledger is intact, but only the node attests whose it is (use \
             --trust-file).",
        ));
    }
    let json = json!({
        "verified": true,
        "endpoint": endpoint,
        "origin": accepted.checkpoint.origin,
        "entries": summary.entries,
        "blocks": summary.blocks,
        "gaps": gaps,
        "root": root,
        "cosigned_by": signers,
        "policy_trusted": trusted,
    });
    Report::done(json, text)
}

pub(super) async fn run_checkpoint(args: &LedgerCheckpointArgs, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open_public(&args.remote, environment).await?.at_node(&args.node).await?;
    let note = remote.client.checkpoint().await.map_err(|error| remote.failure(&error))?;
    let signed = SignedCheckpoint::from_bytes(&note).map_err(|error| {
        Failure::failed(format!("{} returned an invalid checkpoint: {error}", remote.client.endpoint()))
    })?;
    let head = signed.checkpoint();
    let root: String = head.root.iter().map(|byte| format!("{byte:02x}")).collect();
    let text = String::from_utf8_lossy(&note).into_owned();
    let json = json!({ "origin": head.origin, "size": head.size, "root": root, "note": text });
    Ok(Report::done(json, text))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn tiles_come_out_in_full_and_then_the_rest() {
        let mut tiles = Tiles::default();
        for index in 0..600_u64 {
            tiles.push(StoredHash { level: 0, index, hash: [u8::try_from(index % 251).unwrap(); 32] });
        }
        tiles.push(StoredHash { level: 1, index: 0, hash: [7; 32] });
        let full = tiles.take_full();
        let names: Vec<String> = full.iter().map(|(path, _)| path.unwrap().to_string()).collect();
        assert_eq!(names, ["tile/0/000", "tile/0/001"]);
        assert_eq!(full[1].1[..32], [5; 32], "256 modulo 251");
        let rest = tiles.take_rest();
        let names: Vec<String> = rest.iter().map(|(path, _)| path.unwrap().to_string()).collect();
        assert_eq!(names, ["tile/0/002.p/88", "tile/1/000.p/1"]);
        assert_eq!((rest[0].1.len(), rest[1].1.len()), (88 * 32, 32));
    }
}
