//! `entangle ledger trust-file`: fetches the policies of groups, or derives them from policies that are already trusted.

use std::path::Path;

use client::Request;
use ledger::policy::{asking, asking_witnesses, epoch_of, with_rules_of};
use ledger::receipt::receipt_in;
use ledger::{Handover, Policy, founding, origin};
use serde_json::json;
use types::GroupId;

use super::receipt::write_file;
use super::trust::Trust;
use crate::cli::LedgerPolicyArgs;
use crate::console::{Report, counted};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

/// A receipt in base64, and a policy.
const FOUNDING_LEN_MAX: usize = 256 << 10;
const UNVERIFIED: &str = "compare it with one from elsewhere before you trust it";

pub(super) async fn run(args: &LedgerPolicyArgs, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open_public(&args.remote, environment).await?;
    let trust = args.from.as_deref().map(|from| Trust::read(from, "--from")).transpose()?;
    if let Some(directory) = &args.out_dir {
        return write_all(&remote, trust.as_ref(), args.witnesses, directory).await;
    }
    let (policy, basis) = obtain(&remote, trust.as_ref(), args.witnesses).await?;
    let text = policy.to_string();
    let Some(path) = &args.out else {
        return Ok(Report::done(json!({ "policy": text }), text));
    };
    write_file(path, text.as_bytes())?;
    let path = path.display().to_string();
    let sentence = format!("The trust file of {} is in {path}; {basis}.", name_of(&remote, &policy));
    Ok(Report::done(json!({ "file": path, "policy": text }), sentence))
}

/// The policy that a group claims to have.
pub(super) async fn fetch(remote: &Remote) -> Result<Policy, Failure> {
    let bytes = remote.client.policy().await.map_err(|error| remote.failure(&error))?;
    Policy::from_bytes(&bytes).map_err(|error| {
        Failure::failed(format!("{} returned an invalid trust file: {error}", remote.client.endpoint()))
    })
}

/// The current policy of a group, from the root's current one: the root's ledger names the group's first member, and the group's
/// handovers lead on from there.
pub(super) async fn derive(remote: &Remote, root: &Policy, claimed: &Policy) -> Result<(Policy, String), Failure> {
    follow(remote, founded(remote, root, claimed).await?, claimed).await
}

/// The policy of a group when it was founded, or last restored.
async fn founded(remote: &Remote, root: &Policy, claimed: &Policy) -> Result<Policy, Failure> {
    let group =
        origin::group_of_policy(claimed).ok_or_else(|| Failure::failed("the node's trust file names no group"))?;
    let at_root = remote.for_group(GroupId::ROOT.0)?;
    let request = Request::new(http::Method::GET, format!("/_entangle/v1/founding/{group}"));
    let response = async { at_root.client.send_ok(request).await?.bytes(FOUNDING_LEN_MAX).await };
    let bytes = response.await.map_err(|error| at_root.failure(&error))?;
    let unverified = |reason: &dyn std::fmt::Display| {
        Failure::new(Exit::Unverified, format!("the root's ledger does not prove who founded group {group}: {reason}"))
    };
    let receipt = receipt_in(&bytes).map_err(|error| unverified(&error))?;
    founding::first_policy(&receipt, root, group).map_err(|error| unverified(&error))
}

/// Writes a file for each group. A group that fails keeps its old file, and does not stop the others.
async fn write_all(
    remote: &Remote,
    trust: Option<&Trust>,
    witnesses: Option<usize>,
    directory: &Path,
) -> anyhow::Result<Report> {
    let groups = remote.ledgers().await?;
    std::fs::create_dir_all(directory)
        .map_err(|error| Failure::failed(format!("{} cannot be created: {error}", directory.display())))?;
    let (mut exit, mut lines, mut documents, mut written) = (Exit::Done, String::new(), Vec::new(), 0);
    for group in &groups {
        let obtained = obtain(&remote.for_group(group.id)?, trust, witnesses).await;
        match obtained.and_then(|(policy, basis)| Ok((file_name(&policy, group.id)?, policy.to_string(), basis))) {
            Ok((name, text, basis)) => {
                let path = directory.join(name);
                write_file(&path, text.as_bytes())?;
                let path = path.display().to_string();
                lines.push_str(&format!("  {}: {path}; {basis}\n", group.name));
                documents.push(json!({ "id": group.id, "name": group.name, "file": path, "policy": text }));
                written += 1;
            }
            Err(failure) => {
                lines.push_str(&format!("  {}: not written: {failure}\n", group.name));
                documents.push(json!({ "id": group.id, "name": group.name, "error": failure.sentence }));
                exit = exit.or_worse(failure.exit);
            }
        }
    }
    let (all, directory) = (counted(groups.len() as u64, "group", "groups"), directory.display().to_string());
    let text = format!("{directory} has the trust files of {written} of {all}.\n\n{lines}");
    Ok(Report { exit, json: json!({ "directory": directory, "groups": documents }), text })
}

/// `CLUSTER-group-N.policy`, so that the directory of a witness can hold several clusters.
fn file_name(policy: &Policy, group: u32) -> Result<String, Failure> {
    let suffix = format!(".entangle/group/{group}");
    let cluster = origin::of_policy(policy).next().and_then(|log| log.strip_suffix(&suffix));
    let cluster = cluster.filter(|id| id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit()));
    let foreign = || Failure::new(Exit::Unverified, format!("the node's trust file is not that of group {group}"));
    Ok(format!("{}-group-{group}.policy", cluster.ok_or_else(foreign)?))
}

fn name_of(remote: &Remote, policy: &Policy) -> String {
    match origin::group_of_policy(policy).filter(|group| *group != GroupId::ROOT) {
        Some(group) => format!("group {group} at {}", remote.client.endpoint()),
        None => remote.client.endpoint().to_string(),
    }
}

/// The policy of the group that `remote` reaches, and what it rests on.
async fn obtain(remote: &Remote, trust: Option<&Trust>, witnesses: Option<usize>) -> Result<(Policy, String), Failure> {
    let claimed = fetch(remote).await?;
    let (policy, basis) = match trust {
        None => (claimed.clone(), UNVERIFIED.to_owned()),
        Some(trust) => from_trusted(remote, trust, &claimed).await?,
    };
    let Some(count) = witnesses else { return Ok((policy, basis)) };
    let strict = asking_witnesses(&policy, count).ok_or_else(|| {
        Failure::failed(format!(
            "{} does not have its ledger cosigned by {count} witnesses; see `entangle status` for its witnesses",
            name_of(remote, &policy)
        ))
    })?;
    Ok((strict, basis))
}

/// Follows a group's own trusted policy if there is one, and otherwise the root's.
async fn from_trusted(remote: &Remote, trust: &Trust, claimed: &Policy) -> Result<(Policy, String), Failure> {
    let log = origin::of_policy(claimed).next().unwrap_or_default();
    let Some(root) = trust.of_root(log).filter(|_| origin::group_of(log) != Some(GroupId::ROOT.0)) else {
        let refused = |reason| Failure::new(Exit::Unverified, format!("no trust file can be derived: {reason}"));
        return follow(remote, trust.for_log(log).map_err(refused)?.1.clone(), claimed).await;
    };
    let broken = match trust.of_log(log) {
        Some((_, own)) => match follow(remote, own.clone(), claimed).await {
            Err(failure) if failure.exit == Exit::Unverified => Some((own, failure)),
            followed => return followed,
        },
        None => None,
    };
    let at_root = remote.for_group(GroupId::ROOT.0)?;
    let (root, _) = follow(&at_root, root.clone(), &fetch(&at_root).await?).await?;
    let first = founded(remote, &root, claimed).await?;
    let Some((own, failure)) = broken else { return follow(remote, first, claimed).await };
    // Going back to an earlier founder would trust keys that the group's own policy has retired.
    if highest_replica(&first) <= highest_replica(own) {
        return Err(failure);
    }
    let (policy, basis) = follow(remote, with_rules_of(&first, own).map_err(|_| failure)?, claimed).await?;
    Ok((policy, format!("the root's ledger records that the group was restored or rescued; {basis}")))
}

fn highest_replica(policy: &Policy) -> Option<u32> {
    policy.witnesses().iter().filter_map(|witness| witness.name.strip_prefix('r')?.parse().ok()).max()
}

/// Goes from a policy that is trusted to that of the epoch which the node claims to be in. Says, too, which that is and how fresh: a node
/// can keep quiet about later ones.
async fn follow(remote: &Remote, mut trusted: Policy, claimed: &Policy) -> Result<(Policy, String), Failure> {
    let no_epoch =
        || Failure::usage("a trust file names no epoch; give --from one that `entangle ledger trust-file` has written");
    let ((mut at, _), (goal, _)) = epoch_of(&trusted).zip(epoch_of(claimed)).ok_or_else(no_epoch)?;
    let unverified = |at, reason: &dyn std::fmt::Display| {
        let said = format!(
            "no chain of handovers leads from epoch {at} to the trust file of {}, of epoch {goal}: {reason}; try \
             again in a moment, or at another member. If no member has one, as after a rescue or a restore, fetch the \
             trust file without --from and compare it with one from elsewhere",
            remote.client.endpoint()
        );
        Failure { exit: Exit::Unverified, ..Failure::failed(said) }
    };
    if goal < at {
        return Err(unverified(at, &"that is an earlier epoch"));
    }
    while at < goal {
        let text = remote.client.handover(at.0 + 1).await.map_err(|error| match error {
            client::Error::Refused(refused) if refused.status == 404 => unverified(at, &"it lacks the next handover"),
            error => remote.failure(&error),
        })?;
        let followed = Handover::from_bytes(&text).and_then(|handover| handover.follow(&trusted));
        (at, trusted) = followed.map_err(|error| unverified(at, &format!("the next handover is invalid: {error}")))?;
    }
    // Where there was no step to take, nothing has shown yet that the node is of this cluster.
    let members = epoch_of(&trusted).and_then(|(_, group)| asking(&trusted, &group)).ok_or_else(no_epoch)?;
    let checkpoint = remote.client.checkpoint().await.map_err(|error| remote.failure(&error))?;
    let accepted = members.check(&checkpoint).map_err(|error| unverified(at, &error))?;
    let seconds = accepted.cosigned.iter().map(|(_, time)| *time).min().unwrap_or_default();
    let when = crate::when::format(seconds.saturating_mul(1000));
    let trust = format!(
        "it was verified from your trust file. It is for epoch {at}, whose members signed the node's latest \
         checkpoint at {when}"
    );
    Ok((trusted, trust))
}
