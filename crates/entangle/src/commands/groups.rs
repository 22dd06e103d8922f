//! `entangle group`, and the lines about groups in `entangle status`.

use std::time::Duration;

use api::cluster::{TokenRequest, TokenRole};
use api::groups::{Group, GroupState, GroupStatus, Losses, NewGroup, Purge, RemoveLost};
use api::tokens::NewToken;
use client::Parsed;
use serde_json::json;

use crate::bucket_path;
use crate::cli::{GroupAddArgs, GroupCommand, GroupPurgeArgs, GroupRemoveArgs, GroupTokenArgs, TokenArgs};
use crate::console::{Align, Console, Report, Style, count, counted, escaped, table};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::{Environment, Origin, Sourced, reached};
use crate::when;

/// A change that has waited longer for a group, or a longer silence of the root, is reported as a problem.
const LAG_MS_MAX: u64 = 30_000;
/// The node responds once the whole bucket is deleted, or the whole ledger is copied.
const PURGE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn run(command: &GroupCommand, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    match command {
        GroupCommand::Add(args) => add(args, console, environment).await,
        GroupCommand::Token(args) => token(args, console, environment).await,
        GroupCommand::Adopt(args) => Box::pin(super::moves::adopt(args, environment)).await,
        GroupCommand::Purge(args) => purge(args, console, environment).await,
        GroupCommand::List(args) => {
            let remote = Remote::open(&args.remote, environment)?;
            // Only the root knows of moves, and the list matters most while the root is away.
            let (listed, moves) = tokio::join!(
                remote.request(|api| api.groups_and_retired()),
                remote.request(|api| api.moves_overview())
            );
            let listed = listed?;
            let mut text = describe(&listed.response.groups, console.style);
            for retired in &listed.retired {
                let (name, heir) = (escaped(&retired.group.name), escaped(&retired.heir.name));
                text += &format!("  {heir} keeps the ledger of the removed group {name} ({})\n", retired.group.id);
            }
            let mut json = listed.into_json();
            match moves {
                Ok(moves) => {
                    text += &super::moves::describe(&moves, console.style);
                    json["moves"] = json!(moves.listed.moves);
                    json["copies"] = json!(moves.copies);
                    json["moved_since_backup"] = json!(moves.moved_since_backup);
                    json["loads"] = json!(moves.listed.groups);
                }
                Err(failure) => text += &format!("\n  sizes and moves are unknown: {failure}\n"),
            }
            Ok(Report::done(json, text))
        }
        GroupCommand::Drain(args) => Box::pin(super::moves::drain(args, console, environment)).await,
        GroupCommand::Remove(args) if args.lost => Box::pin(remove_lost(args, console, environment)).await,
        GroupCommand::Remove(args) => Box::pin(remove(args, console, environment)).await,
        GroupCommand::Skip(args) => {
            Remote::open(&args.remote, environment)?.request(|api| api.skip_group(&args.name)).await?;
            let text = format!(
                "The root no longer waits for the group {}. Check `entangle keys list`: unless another group has reported, the \
                 keys are those of the backup.\nRevocations are not acknowledged until the group returns or is removed.",
                escaped(&args.name)
            );
            Ok(Report::done(json!({ "skipped": args.name }), text))
        }
        GroupCommand::Resync(args) => {
            Remote::open(&args.remote, environment)?.request(|api| api.resync_group(&args.name)).await?;
            let text = format!("The group {} copies all keys and bucket settings again.", escaped(&args.name));
            Ok(Report::done(json!({ "group": args.name }), text))
        }
    }
}

async fn remove(args: &GroupRemoveArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open_for(&args.remote, environment, PURGE_TIMEOUT)?;
    // The name may also be that of a removed group, whose ledger is to be given up.
    let (id, name) = (remote.group_named(&args.name).await.ok().map(|group| group.id), escaped(&args.name));
    if args.discard_ledger {
        warn_of_inherited(&remote, &args.name, console).await;
    }
    let mut removal = Box::pin(remote.request(|api| async move {
        match &args.heir {
            Some(heir) => api.retire_group(&args.name, heir, args.force).await,
            None if args.discard_ledger => api.remove_group_and_ledger(&args.name, args.force).await,
            None => api.remove_group(&args.name, args.force).await,
        }
    }));
    if let Ok(removed) = tokio::time::timeout(Duration::from_secs(10), &mut removal).await {
        removed?;
    } else {
        console.remark("a long ledger takes time to hand over; keep the group running until this command ends");
        removal.await?;
    }
    let mut json = json!({ "removed": args.name });
    let mut next = "Stop its nodes and".to_owned();
    // The node that responds may belong to the removed group, so this is only for the message.
    if let Some(retired) =
        remote.retired().await.unwrap_or_default().iter().find(|retired| Some(retired.group.id) == id)
    {
        json["heir"] = json!(retired.heir);
        next = format!(
            "The group {} has verified its ledger, and serves its receipts, audit log and trust file.\nStop the nodes of {name}, \
             take a backup, and then",
            escaped(&retired.heir.name)
        );
    }
    Ok(Report::done(
        json,
        format!("The group {name} is removed. {next} delete their directories, which hold the cluster's keys."),
    ))
}

async fn warn_of_inherited(remote: &Remote, heir: &str, console: Console) {
    for retired in remote.retired().await.unwrap_or_default() {
        if retired.heir.name == heir || retired.heir.id.to_string() == heir {
            let name = escaped(&retired.group.name);
            console.remark(&format!("warning: this also gives up the ledger of the removed group {name}"));
        }
    }
}

/// The lines of `entangle status`; empty in a cluster of one group.
pub(super) fn describe_status(status: Option<&GroupStatus>, style: Style) -> String {
    let Some(status) = status else { return String::new() };
    let known: Vec<String> = status.known.iter().map(|group| escaped(&group.name)).collect();
    let mut text = format!("\n  this node is in the group {}", style.bold(&escaped(&status.name)));
    if !status.regions.is_empty() {
        text += &format!(", which is held to {}", escaped(&status.regions.join(", ")));
    }
    text += &format!("\n  groups: {}; `entangle group list` shows their health\n", known.join(", "));
    if status.stale {
        let note = "it has no current copy of the root group's keys and bucket settings";
        text += &format!("  {}: {note}\n", style.bad("the group refuses requests"));
    }
    if let Some(age_ms) = status.root_contact_age_ms.filter(|age_ms| *age_ms > LAG_MS_MAX) {
        let problem = format!("no contact with the root group for {}", when::span(age_ms / 1000));
        text += &format!("  {}: keys and bucket settings may be out of date\n", style.bad(&problem));
    }
    for outbox in &status.outboxes {
        text.extend(lag_note(&outbox.group.name, outbox.pending_changes, outbox.lag_ms, style));
    }
    text
}

async fn add(args: &GroupAddArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let mut new_token = token_request(&args.token, TokenRole::Member)?;
    let remote = Remote::open(&args.remote, environment)?;
    let new = NewGroup { name: args.name.clone(), regions: args.regions.clone(), members: Some(args.members) };
    let group = remote.request(|api| api.add_group(&new)).await?;
    new_token.request.group = Some(group.id);
    let mut tokens = Vec::new();
    for _ in 0..args.members {
        tokens.push(remote.request(|api| api.issue_restricted_token(&new_token)).await?);
    }
    let mut text = tokens.iter().map(|token| token.issued.token.0.as_str()).collect::<Vec<_>>().join("\n");
    // A program or a file gets only the tokens.
    if console.terminal {
        let note = format!(
            "The group {0} is added, and gets buckets once it has {1}. Each token admits one.\n{2}\n\
             Then let clients choose it:\n  entangle location add {0} --groups {0}",
            escaped(&group.name),
            counted(args.members.into(), "member", "members"),
            join_advice(&group.regions),
        );
        text += &format!("\n\n{}", console.style.dim(&note));
    }
    let tokens: Vec<_> = tokens.into_iter().map(Parsed::into_json).collect();
    Ok(Report::done(json!({ "group": group.into_json(), "tokens": tokens }), text))
}

async fn token(args: &GroupTokenArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let mut new_token = token_request(&args.token, if args.spare { TokenRole::Node } else { TokenRole::Member })?;
    let remote = Remote::open(&args.remote, environment)?;
    new_token.fingerprint = args.fingerprint.map(|fingerprint| fingerprint.to_string());
    new_token.request.group = Some(remote.group_named(&args.name).await?.id);
    let token = remote.request(|api| api.issue_restricted_token(&new_token)).await?;
    let mut text = token.issued.token.0.clone();
    if console.terminal {
        text += &format!("\n\n{}", console.style.dim(&format!("It admits one node. {}", join_advice(&[]))));
    }
    Ok(Report::done(token.into_json(), text))
}

async fn purge(args: &GroupPurgeArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let remote = Remote::open_for(&args.remote, environment, PURGE_TIMEOUT)?;
    let request = Purge { bucket: bucket_path::name(&args.bucket).to_owned() };
    let (bucket, mut progress) = (escaped(&request.bucket), Progress::new(&console));
    progress.say(format!("deleting the objects of {bucket}"));
    if args.bypass_locks {
        while !remote.request(|api| api.purge_locked_orphan(&args.name, &request)).await?.done {}
    } else {
        while !remote.request(|api| api.purge_whole_orphan(&args.name, &request)).await?.done {}
    }
    let text = format!(
        "The group {} has given up what was orphaned, spare or missing of the bucket {bucket}.",
        escaped(&args.name)
    );
    Ok(Report::done(json!({ "group": args.name, "bucket": request.bucket }), text))
}

async fn remove_lost(args: &GroupRemoveArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (remote, name) = (Remote::open(&args.remote, environment)?, escaped(&args.name));
    warn_of_inherited(&remote, &args.name, console).await;
    let request = RemoveLost { dry_run: false, drop_shards: args.drop_shards, silent_for_s: args.silent_for };
    if !args.yes {
        let preview = RemoveLost { dry_run: true, ..request };
        let losses = remote.request(|api| api.remove_lost_group(&args.name, &preview)).await?;
        let effect = format!("removing the group {name} cannot be undone{}", describe_losses(&losses));
        if !args.drop_shards && !losses.sharded_buckets.is_empty() {
            let advice =
                "Nothing was changed. --drop-shards lets the sharded buckets continue without the lost objects";
            // These lines are the program's own, and their names are escaped.
            return Err(Failure { exit: crate::exit::Exit::Usage, sentence: format!("{effect}\n{advice}") }.into());
        }
        console.remark(&effect);
        if !console.confirm(&format!("Remove the group {name}?")) {
            let shown = if console.json { format!("; {effect}") } else { String::new() };
            return Err(Failure::usage(format!("nothing was changed; confirm with --yes{shown}")).into());
        }
    }
    let losses = remote.request(|api| api.remove_lost_group(&args.name, &request)).await?;
    let text = format!(
        "The group {name} is removed.{}\nA bucket remains if another group has an earlier copy of it, and `entangle status` says how to \
         adopt that.\nThe removed group's disks hold the cluster's keys. Unless they are destroyed, run \
         `entangle cluster rotate-keys`.",
        describe_losses(&losses)
    );
    Ok(Report::done(json!({ "removed": args.name, "losses": losses.into_json() }), text))
}

/// One line for each kind of loss, each after a line break.
fn describe_losses(losses: &Losses) -> String {
    let mut text = String::new();
    for (kind, names) in [
        ("buckets deleted with all their objects", &losses.buckets),
        ("buckets that lose the objects of a shard", &losses.sharded_buckets),
        ("locations that lose the group", &losses.locations),
    ] {
        if !names.is_empty() {
            text += &format!("\n  {kind}: {}", escaped(&names.join(", ")));
        }
    }
    text
}

fn token_request(args: &TokenArgs, role: TokenRole) -> Result<NewToken, Failure> {
    let checked = |text: &String| reached(&Sourced { text: text.clone(), origin: Origin::Flag("address") });
    let mut new = NewToken::from(TokenRequest {
        role,
        days: args.days,
        address: args.address.as_ref().map(checked).transpose()?,
        group: None,
    });
    new.valid_s = args.valid;
    Ok(new)
}

fn join_advice(regions: &[String]) -> String {
    let region = if let [only] = regions { escaped(only) } else { "REGION".to_owned() };
    format!(
        "On each new machine, with an empty data directory:\n  \
         ENTANGLE_JOIN=… entangle serve --data DIR --region {region} --mesh-advertise HOST:PORT"
    )
}

/// A table of the groups, and below it what is wrong.
fn describe(groups: &[Group], style: Style) -> String {
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for group in groups {
        let (name, size) = (escaped(&group.name), group.members.len());
        let state = match (&group.state, &group.health) {
            (GroupState::Active, None) => "not responding".to_owned(),
            (GroupState::Active, Some(health)) if health.ready => "ready".to_owned(),
            (GroupState::Active, Some(_)) => "not ready".to_owned(),
            (state, _) => state.to_string(),
        };
        let members = match (&group.health, group.size) {
            (_, Some(wanted)) if group.state == GroupState::Forming => format!("{size} of {wanted} joined"),
            (Some(health), _) => format!("{} of {size} up", health.reachable),
            (None, _) => size.to_string(),
        };
        let regions = if group.regions.is_empty() { "any".to_owned() } else { escaped(&group.regions.join(", ")) };
        let [buckets, pending] =
            [group.buckets, group.pending_changes].map(|number| number.map_or_else(|| "-".to_owned(), count));
        if let Some(trouble) = &group.trouble {
            notes += &format!("  {}: {}\n", style.bad(&name), escaped(trouble));
        }
        notes.extend(lag_note(&group.name, group.pending_changes.unwrap_or(0), group.lag_ms.unwrap_or(0), style));
        if !group.orphans.is_empty() {
            notes += &format!(
                "  {} holds orphaned buckets: {}; `entangle group adopt` replaces missing objects, and `group purge` deletes one\n",
                style.bad(&name),
                escaped(&group.orphans.join(", "))
            );
        }
        rows.push([name, group.id.to_string(), state, members, regions, buckets, pending]);
    }
    let header = ["group", "number", "state", "members", "regions", "buckets", "pending changes"];
    table(style, Align::Left, header, rows) + &notes
}

fn lag_note(group: &str, pending: u64, lag_ms: u64, style: Style) -> Option<String> {
    let (group, changes) = (style.bad(&escaped(group)), counted(pending, "change", "changes"));
    (lag_ms > LAG_MS_MAX).then(|| {
        format!(
            "  {group} has not confirmed {changes} for {}, and may accept revoked keys\n",
            when::span(lag_ms / 1000)
        )
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_a_table_and_problems_stand_below() {
        let member = json!({ "replica": 1, "name": "a", "region": "r", "mesh": "" });
        let groups = json!([
            {
                "id": 1, "name": "root", "regions": [], "state": "active", "members": [member], "buckets": 2, "orphans": [],
                "health": { "ready": true, "reachable": 1, "logic": 6 },
            },
            {
                "id": 2, "name": "eu", "regions": ["eu-a", "eu-b"], "state": "active", "members": [member], "buckets": 1,
                "pending_changes": 1, "lag_ms": 45_000, "orphans": ["old"], "trouble": "no member responds",
            },
            { "id": 3, "name": "us", "regions": [], "state": "forming", "members": [member], "size": 3, "orphans": [] },
        ]);
        assert_eq!(
            describe(&serde_json::from_value::<Vec<Group>>(groups).unwrap(), Style::default()),
            "  group  number  state           members        regions     buckets  pending changes
  root   1       ready           1 of 1 up      any         2        -
  eu     2       not responding  1              eu-a, eu-b  1        1
  us     3       forming         1 of 3 joined  any         -        -
  eu: no member responds
  eu has not confirmed 1 change for 45 s, and may accept revoked keys
  eu holds orphaned buckets: old; `entangle group adopt` replaces missing objects, and `group purge` deletes one
"
        );
    }
}
