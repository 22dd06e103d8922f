//! The effects of the snapshot commands that cannot be undone.

use api::snapshots::{DiffRequest, History, Origin, Snapshot};

use super::{check_name, describe_point, parse_point, undo};
use crate::bucket_path::bucket_and_prefix;
use crate::cli::RemoteArgs;
use crate::cli::snapshot::{BucketArgs, NamedArgs, RestoreArgs, SnapshotCommand, WindowArgs};
use crate::commands::effects::{Effect, connect};
use crate::console::counted;
use crate::exit::{Exit, Failure};
use crate::settings::Environment;
use crate::when;

/// The pages of differences that are counted before a restore.
const DIFF_PAGES_MAX: usize = 10;

/// `None` if the command loses nothing and locks nothing.
pub(in crate::commands) async fn of(
    command: &SnapshotCommand,
    environment: &Environment,
) -> Result<Option<Effect>, Failure> {
    Ok(match command {
        SnapshotCommand::Create(args) => {
            check_name(&args.name)?;
            let until_ms = args.retain.as_deref().map(|text| when::future("retain", text)).transpose()?;
            until_ms.and_then(|until_ms| of_retention(&args.target.bucket, &args.name, until_ms))
        }
        SnapshotCommand::Retain(args) => {
            of_retention(&args.snapshot.target.bucket, &args.snapshot.name, when::future("until", &args.until)?)
        }
        SnapshotCommand::Delete(args) => of_deletion(args, history(&args.target, environment).await?.as_ref()),
        SnapshotCommand::Schedule(args) => match args.keep {
            Some(keep) => of_schedule(keep, history(&args.target, environment).await?.as_ref()),
            None => None,
        },
        SnapshotCommand::Window(args) if args.now => {
            of_window(args, history(&args.target, environment).await?.as_ref())
        }
        SnapshotCommand::Restore(args) => of_restore(args, environment).await?,
        SnapshotCommand::Detach(args) if args.drop => Some(Effect::new(
            "The fork loses every object that it has inherited from its source, and keeps only those written to it.",
            format!("Drop the inherited objects of s3://{}?", args.target.bucket),
        )),
        _ => None,
    })
}

pub(in crate::commands) fn connection(command: &SnapshotCommand) -> Option<&RemoteArgs> {
    Some(match command {
        SnapshotCommand::Create(args) => &args.target.remote,
        SnapshotCommand::Retain(args) => &args.snapshot.target.remote,
        SnapshotCommand::Delete(args) => &args.target.remote,
        SnapshotCommand::Schedule(args) => &args.target.remote,
        SnapshotCommand::Window(args) => &args.target.remote,
        SnapshotCommand::Restore(args) => &args.remote,
        SnapshotCommand::Detach(args) => &args.target.remote,
        _ => return None,
    })
}

/// `None` if the history is unknown.
async fn history(target: &BucketArgs, environment: &Environment) -> Result<Option<History>, Failure> {
    match connect(&target.remote, environment)?.request(|api| api.history(&target.bucket)).await {
        Ok(history) => Ok(Some(history.into_inner())),
        Err(failure) if failure.exit == Exit::NotFound => Err(failure),
        Err(_) => Ok(None),
    }
}

/// The length stands beside the date, because a slip such as 2207 for 2027 is easy to miss.
fn of_retention(bucket: &str, name: &str, until_ms: u64) -> Option<Effect> {
    let seconds = until_ms.checked_sub(when::now_ms())?.div_ceil(1000);
    Some(Effect::new(
        format!(
            "Until {}, nobody can delete the snapshot or s3://{bucket}, free its space, or erase a key that it holds. \
             Nobody can shorten that time.",
            when::format(until_ms)
        ),
        format!("Retain the snapshot {name} for {}?", when::span(seconds)),
    ))
}

fn of_deletion(NamedArgs { target, name }: &NamedArgs, history: Option<&History>) -> Option<Effect> {
    let taken = match history {
        Some(history) => {
            let snapshot = history.snapshots.iter().find(|snapshot| snapshot.name == *name)?;
            format!("The snapshot was taken at {}. ", when::format(snapshot.time_ms))
        }
        None => String::new(),
    };
    Some(Effect::new(
        format!("{taken}Objects that only this snapshot holds are lost."),
        format!("Delete the snapshot {name} of s3://{}?", target.bucket),
    ))
}

/// A schedule always deletes its oldest snapshot when it takes one. Only a lower count deletes more than that.
fn of_schedule(keep: u32, history: Option<&History>) -> Option<Effect> {
    let is_scheduled = |snapshot: &&Snapshot| snapshot.origin == Origin::Scheduled;
    let present = match history.map(|history| history.snapshots.iter().filter(is_scheduled).count()) {
        Some(count) if count <= keep as usize => return None,
        Some(count) => format!("The bucket has {count} scheduled snapshots. "),
        None => String::new(),
    };
    Some(Effect::new(
        format!(
            "{present}The next scheduled snapshot deletes the older ones, unless they are retained, attested or in use."
        ),
        format!("Keep only the newest {keep}?"),
    ))
}

fn of_window(args: &WindowArgs, history: Option<&History>) -> Option<Effect> {
    let wanted_s = args.keep.map_or(0, |keep| keep.as_secs());
    let present = match history {
        Some(history) => {
            let lengths =
                [history.window.map(|window| window.keep_s), history.former_window.map(|former| former.keep_s)];
            let longest_s = lengths.into_iter().flatten().max().filter(|longest_s| *longest_s > wanted_s)?;
            format!("The bucket has up to {} of history. ", when::period(longest_s))
        }
        None => String::new(),
    };
    let lost =
        if wanted_s == 0 { "all history".to_owned() } else { format!("history older than {}", when::period(wanted_s)) };
    Some(Effect::new(
        format!("{present}Objects that only the discarded history holds are lost. Snapshots stay."),
        format!("Discard {lost} of s3://{} now?", args.target.bucket),
    ))
}

/// A restore that only brings back deleted objects loses nothing.
async fn of_restore(args: &RestoreArgs, environment: &Environment) -> Result<Option<Effect>, Failure> {
    let ((bucket, key), point) = (bucket_and_prefix(&args.objects)?, parse_point(&args.point)?);
    let question = format!("Restore {} from {}?", args.objects, describe_point(&point));
    let (remote, is_prefix) = (connect(&args.remote, environment)?, undo::is_prefix(args, key));
    let mut request = DiffRequest { from: point, to: None, prefix: key.to_owned(), after: None };
    let (mut lost, mut is_complete) = (0, false);
    for _ in 0..DIFF_PAGES_MAX {
        let page = match remote.request(|api| api.diff(bucket, &request)).await {
            Ok(page) => page.into_inner(),
            Err(failure) if failure.exit == Exit::NotFound => return Err(failure),
            Err(_) => break,
        };
        let present = page.differences.iter().filter(|found| found.to.is_some() && (is_prefix || found.key == key));
        lost += present.filter(|found| found.from.is_some() || args.delete).count() as u64;
        // A single key comes before all others that begin with it.
        is_complete = page.next.is_none() || (!is_prefix && !page.differences.is_empty());
        request.after = page.next;
        if is_complete {
            break;
        }
    }
    let objects = match (lost, is_complete) {
        (0, true) => return Ok(None),
        (0, false) => "the objects that were written since".to_owned(),
        (_, true) => counted(lost, "object", "objects"),
        (_, false) => format!("at least {}", counted(lost, "object", "objects")),
    };
    let verb = if args.delete { "overwrites or deletes" } else { "overwrites" };
    let description = format!(
        "This {verb} {objects}, and takes no snapshot first. The present contents are lost, unless versioning, a window or \
         a snapshot keeps them."
    );
    Ok(Some(Effect::new(description, question)))
}
