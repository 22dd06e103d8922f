//! `entangle cluster rescue`

mod backup;

use anyhow::Context as _;
use recovery::rescue::LeftBehind;
use serde_json::json;
use server::cluster::{ClusterError, RescueConfig, rescue, stored_region};

use self::backup::NewestBackup;
use super::folder::show;
use super::serve::{absolute, quoted};
use crate::cli::ClusterRescueArgs;
use crate::console::{Console, Report, Style, bytes, columns, count, counted, escaped};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::settings::{Environment, Origin, Sourced, new_region, reached};

/// Missing objects that are named in the text; the JSON document has all.
const NAMED_MAX: usize = 20;

pub(super) async fn run(
    args: ClusterRescueArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    recovery::backup::await_data(&args.data).map_err(|error| Failure::failed(error.to_string()))?;
    let flag = |text: &str, name| Sourced { text: text.to_owned(), origin: Origin::Flag(name) };
    let from_keys = args.from_keys.clone().unwrap_or_else(|| node::keys_beside(&args.from));
    let backup = Box::pin(NewestBackup::find(&args, &from_keys, console)).await?;
    let region = new_region(args.region.as_deref(), environment, stored_region(&from_keys)?)?;
    let wanted = RescueConfig {
        from_keys,
        keys: args.keys.unwrap_or_else(|| node::keys_beside(&args.data)),
        from: args.from,
        also: args.also,
        data: args.data,
        disks: args.disk,
        name: args.name,
        region: region.clone(),
        mesh: reached(&flag(&args.mesh, "mesh"))?,
        without_bodies: args.without_bodies,
        replica_above: args.replica_above.unwrap_or(0),
    };
    let (from, data, keys) = (wanted.from.display().to_string(), absolute(&wanted.data), absolute(&wanted.keys));
    let mut progress = Progress::new(&console);
    let (runtime, newest) = (tokio::runtime::Handle::current(), backup.clone());
    let work = tokio::task::spawn_blocking(move || {
        let (made, name) = rescue(&wanted, &mut |step| show(&mut progress, &step))?;
        let compared = newest.map(|newest| newest.compare((&wanted.data, &made), &runtime, &mut progress));
        Ok::<_, ClusterError>((made, name, compared))
    });
    let (made, name, compared) =
        work.await.context("a thread panicked, which is a bug in Entangle; please report it")??;
    let style = console.style;
    let missing = made.missing.len() as u64;
    let rows = [
        ("cluster", made.cluster.to_string()),
        ("node", format!("{name}, replica {}, the only member of epoch {}, in {region}", made.replica, made.epoch)),
        ("ledger", format!("{} entries, root {}", count(made.tree_size), made.root)),
        ("recovered", counted(made.taken_up, "command of the journal", "commands of the journal")),
        ("last write", crate::when::format(made.last_entry_ms)),
        ("bodies", format!("{}, {}", count(made.bodies), bytes(made.body_bytes))),
        ("data", data.display().to_string()),
        ("keys", keys.display().to_string()),
    ];
    let head = if !made.unreadable.is_empty() {
        style.bad("The new node has only what could be read in")
    } else if compared.as_ref().is_some_and(|compared| !compared.as_ref().is_ok_and(|beyond| beyond.is_contained)) {
        style.bad("The new node may lack writes of the newest backup, and has only those in")
    } else if made.left_behind.is_empty() {
        style.good("The new node has all data that remained in")
    } else {
        style.bad("The new node may lack writes of other survivors, and has only those in")
    };
    let ledger = if made.has_damaged_entries {
        "but ledger entries are damaged: run `entangle scrub` once the node serves"
    } else if made.missing_segments > 0 {
        "but a part of the ledger's archive is missing"
    } else {
        "and the ledger verifies"
    };
    let mut text = format!("{head} {from}, {ledger}.\n\n{}", columns(style, &rows));
    if made.group != types::GroupId::ROOT.0 {
        text.push_str(&format!(
            "\nThe node takes over group {}, and serves clients once it has copied keys and settings from the root.\n",
            made.group
        ));
    }
    if !made.is_continuous {
        text.push_str(&format!(
            "\n{} the last entries are in a different order than the old member had signed ({} entries): receipts of \
             those last writes do not verify against this ledger.\n",
            style.bad("Note:"),
            count(made.signed_size)
        ));
    }
    if missing > 0 {
        text.push_str(&format!(
            "\n{} the bytes of {}:\n",
            style.bad("Missing:"),
            if made.missing_segments > 0 {
                counted(missing, "object or ledger segment", "objects or ledger segments")
            } else {
                counted(missing, "object", "objects")
            }
        ));
        made.missing.iter().take(NAMED_MAX).for_each(|missing| text.push_str(&format!("  {missing}\n")));
        if made.missing.len() > NAMED_MAX {
            text.push_str("  … (--json names all)\n");
        }
    }
    if !made.unreadable.is_empty() {
        text.push_str(&format!("\n{} bodies that the new node lacks may be intact.\n", style.bad("Not read:")));
        text.extend(made.unreadable.iter().map(|reason| format!("  {}\n", escaped(reason))));
        text.push_str(
            "Unless those files are lost for good, make them readable or name a moved disk with --also, and rescue again \
             into a new directory before you serve.\n",
        );
    }
    text.extend(made.left_behind.iter().map(|left| describe_left_behind(left, style)));
    text.extend(backup.zip(compared.as_ref()).map(|(backup, compared)| backup.describe(compared, style)));
    let place =
        format!("--data {} --keys {}", quoted(&data.display().to_string()), quoted(&keys.display().to_string()));
    text.push_str(&format!(
        "\nWhat only the lost members had is lost. Never start a node on an old member's directory again. Before you remove \
         the directory of another survivor, check it with `entangle cluster salvage --from DIR`. Remove those directories \
         once this cluster has more members.\nGive the file `policy` in the new keys directory to \
         everyone who verifies the ledger or receipts.\n\n  entangle serve {place}\n  entangle cluster token \
         --member {place}\n",
    ));
    if made.doubtful > 0 {
        let commands = counted(made.doubtful, "delayed command", "delayed commands");
        text.push_str(&format!(
            "\nPossibly lost: {commands} of the journal. Either only missing or damaged ledger entries could say whether \
             the state includes them, or they were undecided while their bodies were being copied. If another \
             member's directory survives, rescue again with --also before you serve.\n"
        ));
        for object in made.doubtful_objects.iter().take(NAMED_MAX) {
            text.push_str(&format!("  check {}\n", escaped(object)));
        }
        if made.doubtful_objects.len() > NAMED_MAX {
            text.push_str("  … (--json names all)\n");
        }
    }
    if made.unchecked_in_vaults > 0 {
        let bodies = counted(made.unchecked_in_vaults, "body", "bodies");
        text.push_str(&format!(
            "\nNot checked: {bodies} with a placement in external vaults. After a recent change of placement, some may \
             be only on other members' disks. Keep those disks until `entangle scrub` passes on the new node; if it does \
             not, rescue again with --also.\n"
        ));
    }
    if missing > 0 {
        text.push_str(
            "\nOnce the node serves, and before you add members, take the missing bytes from a backup:\n\n  entangle scrub \
             --from URL --key-file FILE\n",
        );
    }
    if made.missing_segments > 0 {
        text.push_str(
            "\nBackups and erasures fail while a ledger segment is missing. If no backup has it, record the gap:\n\n  \
             entangle scrub --accept-loss\n",
        );
    }
    let mut json = json!({ "from": from, "data": data, "keys": keys, "name": name, "region": region, "report": made });
    if let Some(compared) = compared {
        json["newest_backup"] =
            compared.map_or_else(|failure| json!({ "error": failure.sentence }), |found| json!(found));
    }
    Ok(Report::done(json, text))
}

fn describe_left_behind(LeftBehind { directory, commands, objects, error }: &LeftBehind, style: Style) -> String {
    let mut text = String::new();
    if *commands > 0 {
        let commands = counted(*commands, "command", "commands");
        let head = style.bad("Not rescued:");
        text.push_str(&format!(
            "\n{head} {directory} has {commands} that the new node lacks, and that may have been acknowledged.\n"
        ));
        text.extend(objects.iter().take(NAMED_MAX).map(|object| format!("  {}\n", escaped(object))));
        if objects.len() > NAMED_MAX {
            text.push_str("  … (--json names all)\n");
        }
    }
    if let Some(error) = error {
        text.push_str(&format!(
            "\n{} {directory} may have writes that the new node lacks: {error}.\n",
            style.bad("Not compared:")
        ));
    }
    text.push_str(&format!(
        "Keep that directory and its keys. Either rescue again from it, or save its objects once the node serves, and repeat \
         recent changes to buckets and access keys:\n\n  entangle cluster salvage --from {} --to DIR\n",
        quoted(directory)
    ));
    text
}
