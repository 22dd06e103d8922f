//! The clients and the linearizability checker, at a cluster that another program runs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::Credentials;
use tokio::task::JoinSet;

use super::worker::{Shared, client};
use super::{Options, Summary, check_all, foremost, settle, spawn_workers};

/// Uses the bucket `cluster` at these endpoints until standard input ends. Also returns the duration of the longest call.
pub async fn attach(
    options: &Options,
    endpoints: &[String],
    say: &mut (dyn FnMut(&str) + Send),
) -> Result<(Summary, Duration)> {
    let variable = |name| std::env::var(name).with_context(|| format!("{name} must be set"));
    let credentials = Credentials::new(variable("ENTANGLE_ACCESS_KEY")?, variable("ENTANGLE_SECRET_KEY")?);
    let clients = endpoints.iter().map(|endpoint| client(endpoint, &credentials)).collect::<Result<_>>()?;
    let (shared, mut workers) = (Arc::new(Shared::new(clients)), JoinSet::new());
    spawn_workers(options, &shared, &mut workers)?;
    tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())).await??;
    shared.ending.store(true, Ordering::Relaxed);
    while let Some(ended) = workers.join_next().await {
        ended.context("a client panicked")?;
    }
    let history = shared.history.by_key();
    let longest = history.values().flatten().map(|call| call.end - call.begin).max().context("no call was made")?;
    settle::read_all(&shared, history.into_keys().collect(), 1).await?;
    let (keys, mut summary) = (check_all(&shared, say), Summary::of(&shared, &[]));
    (summary.keys, summary.undecided) = (keys.searched, keys.undecided);
    summary.violations = foremost(std::mem::take(&mut *shared.violations.lock()));
    Ok((summary, Duration::from_micros(longest)))
}
