//! `entangle erase`

use std::time::Duration;

use serde_json::Value;

use super::receipt::split_object;
use crate::cli::EraseArgs;
use crate::console::{Console, Report, counted};
use crate::exit::Failure;
use crate::remote::Remote;
use crate::settings::Environment;

/// How often the members are asked how far they are.
const EVERY: Duration = Duration::from_millis(500);

pub(super) async fn run(args: &EraseArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, key) = split_object(&args.object)?;
    let remote = Remote::open(&args.remote, environment)?;
    let mut standing = remote.client.erase(bucket, key).await.map_err(|error| remote.failure(&error))?;
    let unexpected = || Failure::failed("the node's response names no erasure; check the endpoint");
    let erasure = standing["erasure"].as_str().ok_or_else(unexpected)?.to_owned();
    let mut told = String::new();
    while !args.no_wait && standing["final"] != true {
        let waits_for = waits_for(&standing);
        if waits_for != told {
            console.remark(&format!("{} is removed; its erasure is not final yet: {waits_for}", args.object));
            told = waits_for;
        }
        tokio::time::sleep(EVERY).await;
        standing = remote.client.erasure(&erasure).await.map_err(|error| remote.failure(&error))?;
    }
    let text = if standing["final"] == true {
        let entries = standing["entries"].as_u64().unwrap_or_default();
        format!(
            "{} {} is erased at every member. {} of the ledger referred to it; their proofs stay valid.",
            console.style.good("Final."),
            args.object,
            counted(entries, "entry", "entries")
        )
    } else {
        format!("{} is removed. Its erasure {erasure} is not final yet: {}.", args.object, waits_for(&standing))
    };
    Ok(Report::done(standing, text))
}

/// Which members are not done yet, and why.
fn waits_for(standing: &Value) -> String {
    let members = standing["members"].as_array().map(Vec::as_slice).unwrap_or_default();
    let waiting = members.iter().filter(|member| member["done"] != true);
    let reasons: Vec<String> = waiting
        .map(|member| format!("member {}: {}", member["replica"], member["waits_for"].as_str().unwrap_or_default()))
        .collect();
    reasons.join("; ")
}
