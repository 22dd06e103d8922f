//! `entangle replication check`

use std::time::Duration;

use api::replication::{BucketCopy, Check, CheckPage, KeyDifference};
use node::pacing::Backoff;
use serde::Serialize;
use serde_json::json;

use crate::cli::ReplicationCheckArgs;
use crate::console::{Console, Report, count, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;

/// Differences that a JSON report names. Text has a line for each, as it is found.
const NAMED_MAX: usize = 10_000;
/// A long check outlasts the restart of a node, or a short outage of the store.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));
const ATTEMPTS_MAX: u32 = 3;

#[derive(Default, Serialize)]
struct Totals {
    target: String,
    destination: String,
    equal: u64,
    not_selected: u64,
    kept: u64,
    changed: u64,
    different: u64,
    differences: Vec<KeyDifference>,
}

pub(super) async fn run(remote: &Remote, args: &ReplicationCheckArgs, console: Console) -> Result<Report, Failure> {
    let (bucket, target) = (&args.copy.bucket, args.copy.target.as_deref());
    let copies =
        async || super::copies_of(remote.request(|api| api.replication()).await?.into_inner().copies, bucket, target);
    let (before, mut all) = (copies().await?, Vec::new());
    for copy in &before {
        all.push(check(remote, copy, args.download, console).await?);
    }
    // Each page is of one route. Keys that changed groups between two pages may have been in none.
    let groups = |copies: &[BucketCopy]| copies.iter().map(|copy| copy.groups.clone()).collect::<Vec<_>>();
    if groups(&copies().await?) != groups(&before) {
        return Err(Failure::new(Exit::Unavailable, "the bucket has moved during the check; repeat it"));
    }
    let is_equal = all.iter().all(|totals| totals.different == 0);
    let text: Vec<String> = all.iter().map(|totals| describe(bucket, totals, console)).collect();
    let json = json!({ "bucket": bucket, "equal": is_equal, "copies": all });
    Ok(Report { exit: if is_equal { Exit::Done } else { Exit::Unverified }, json, text: text.join("\n") })
}

async fn check(remote: &Remote, copy: &BucketCopy, download: bool, console: Console) -> Result<Totals, Failure> {
    let mut totals = Totals { target: copy.target.clone(), destination: copy.destination.clone(), ..Totals::default() };
    let mut progress = Progress::new(&console);
    let of_groups: Result<Vec<_>, _> = copy.groups.iter().map(|group| remote.client.for_group(group)).collect();
    let mut clients = of_groups.map_err(|error| remote.failure(&error))?;
    if clients.is_empty() {
        clients.push(remote.client.clone());
    }
    for client in clients {
        let mut request = Check { bucket: copy.bucket.clone(), target: copy.target.clone(), after: None, download };
        loop {
            let attempt = || async {
                let page = client
                    .api()
                    .check_replication(&request)
                    .await
                    .map_err(|error| remote.failure(&error))?
                    .into_inner();
                let unfinished = |error| {
                    Failure::new(
                        Exit::Unavailable,
                        format!("the check of {} could not finish: {error}", copy.destination),
                    )
                };
                page.error.clone().map_or(Ok(page), |error| Err(unfinished(error)))
            };
            let page =
                BACKOFF.retry(ATTEMPTS_MAX, |failure: &Failure| failure.exit == Exit::Unavailable, attempt).await;
            let page = page.inspect_err(|_| progress.hide())?;
            for KeyDifference { key, reason } in page.differences.iter().filter(|_| !console.json) {
                progress.above(|| console.line(&format!("{}: {}", escaped(key), escaped(reason))));
            }
            request.after = totals.add(page);
            progress.show("checking", totals.equal + totals.different, 0, false);
            if request.after.is_none() {
                break;
            }
        }
    }
    progress.hide();
    Ok(totals)
}

impl Totals {
    /// Returns where the next page begins.
    fn add(&mut self, page: CheckPage) -> Option<String> {
        self.equal += page.equal;
        self.not_selected += page.not_selected;
        self.kept += page.kept;
        self.changed += page.changed;
        self.different += page.differences.len() as u64;
        self.differences.extend(page.differences);
        self.differences.truncate(NAMED_MAX);
        page.next
    }
}

fn describe(bucket: &str, totals: &Totals, console: Console) -> String {
    let (bucket, destination, equal) =
        (escaped(bucket), escaped(&totals.destination), counted(totals.equal, "object", "objects"));
    let mut text = if totals.different == 0 {
        format!("{} {destination} has the {equal} of s3://{bucket}.", console.style.good("Equal."))
    } else {
        format!(
            "{} {destination} differs from s3://{bucket} in {}, and has {equal} right.\n\
             `entangle replication status` shows why; `entangle replication resync s3://{bucket}` sends what is missing.",
            console.style.bad("Different."),
            counted(totals.different, "key", "keys")
        )
    };
    for (number, what) in [
        (totals.not_selected, "Not selected by the rules, for example because of their tags or their encryption"),
        (totals.kept, "Only in the copy, because the rules do not pass their deletion on"),
        (totals.changed, "Written during the check, and not copied yet"),
    ] {
        text.extend((number > 0).then(|| format!("\n{what}: {}.", count(number))));
    }
    text
}
