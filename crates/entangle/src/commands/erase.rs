//! `entangle erase`

use std::time::Duration;

use api::objects::{Erase, Erasure};
use client::{Error, Parsed, Request};
use http::Method;

use super::receipt::split_object;
use crate::cli::EraseArgs;
use crate::console::{Console, Report, counted, escaped};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

/// How often the members are asked how far they are.
const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(args: &EraseArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, key) = split_object(&args.object)?;
    let remote = Remote::open(&args.remote, environment)?;
    let request = Erase { bucket: bucket.to_owned(), key: key.to_owned() };
    let first = match remote.client.api().erase(&request).await {
        Ok(first) => first,
        Err(error) => return Err(explain(&remote, bucket, &error).await.into()),
    };
    let (erasure, others) = (first.erasure.clone(), first.others.clone().unwrap_or_default());
    let standing = wait(&remote, first, args, console).await?;
    let (is_final, mut entries, waiting) = (standing.r#final, standing.entries, waits_for(&standing));
    let mut json = standing.into_json();
    for other in others.iter().filter(|_| !args.no_wait) {
        let other = wait(&remote, remote.request(|api| api.erasure(other)).await?, args, console).await?;
        entries = Some(entries.unwrap_or_default() + other.entries.unwrap_or_default());
        json["entries"] = entries.into();
    }
    let mut text = if is_final {
        format!(
            "{} {} is erased at every member. {} of the ledger referred to it; their proofs stay valid.",
            console.style.good("Final."),
            args.object,
            counted(entries.unwrap_or_default(), "entry", "entries")
        )
    } else {
        format!("{} is removed. Its erasure {erasure} is not final yet: {waiting}.", args.object)
    };
    if !others.is_empty() {
        if !is_final {
            text +=
                &format!("\nThese erasures in other groups must become final too: {}.", escaped(&others.join(", ")));
        }
        json["others"] = others.into();
    }
    Ok(Report::done(json, text))
}

/// Follows the erasure of one group until it is final, unless the user does not want to wait.
async fn wait(
    remote: &Remote,
    mut standing: Parsed<Erasure>,
    args: &EraseArgs,
    console: Console,
) -> Result<Parsed<Erasure>, Failure> {
    let (erasure, mut told) = (standing.erasure.clone(), String::new());
    while !args.no_wait && !standing.r#final {
        let waits_for = waits_for(&standing);
        if waits_for != told {
            console.remark(&format!("{} is removed; its erasure is not final yet: {waits_for}", args.object));
            told = waits_for;
        }
        tokio::time::sleep(EVERY).await;
        standing = remote.request(|api| api.erasure(&erasure)).await?;
    }
    Ok(standing)
}

/// S3 reports a locked object and a missing right with the same code, so this asks whether the bucket has object lock.
async fn explain(remote: &Remote, bucket: &str, error: &Error) -> Failure {
    let configuration = Request::new(Method::GET, format!("/{bucket}")).query("object-lock", "");
    if let Error::Refused(refused) = error
        && refused.code == "AccessDenied"
        && remote.client.send_ok(configuration).await.is_ok()
    {
        return Failure::failed(format!(
            "{}; the bucket has object lock: an administrator can erase the object once its retention has ended and it \
             has no legal hold",
            refused.message.trim_end_matches('.')
        ));
    }
    remote.failure(error)
}

/// Which members are not done yet, and why.
fn waits_for(erasure: &Erasure) -> String {
    let waiting = erasure.members.iter().filter(|member| !member.done);
    let reasons: Vec<String> = waiting
        .map(|member| {
            format!("member {}: {}", member.replica, escaped(member.waits_for.as_deref().unwrap_or_default()))
        })
        .collect();
    reasons.join("; ")
}
