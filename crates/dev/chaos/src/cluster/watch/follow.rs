//! Who watches: goes from node to node with nothing but its position.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bench::random::Random;
use client::{Error, Heard, Watching};
use serde_json::Value as Json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::super::worker::{BUCKET, Shared};
use super::judge::{Followed, Order, Told};
use super::write::last_of;

/// The longest time at one node, in ms.
const STAY_MS_MAX: u64 = 1_500;

/// A watcher.
pub(super) struct Follower {
    shared: Arc<Shared>,
    number: usize,
    random: Random,
    /// Told once it has a position.
    ready: Option<mpsc::Sender<()>>,
    prefix: &'static str,
    position: Option<String>,
    /// The write that made the object of each key.
    objects: HashMap<String, Order>,
    followed: Followed,
}

impl Follower {
    /// Every third one watches one side alone, and every second one begins with the first change there ever was.
    pub(super) fn new(shared: Arc<Shared>, number: usize, random: Random, ready: mpsc::Sender<()>) -> Self {
        let prefix = if number % 3 == 2 { "a/" } else { "" };
        let position = (number % 2 == 1).then(|| "beginning".to_owned());
        let (ready, objects, followed) = (Some(ready), HashMap::new(), Followed::new(prefix));
        Self { shared, number, random, ready, prefix, position, objects, followed }
    }

    /// Watches until it is told of the last change.
    pub(super) async fn follow(mut self) -> anyhow::Result<Followed> {
        while !self.shared.ending.load(Ordering::Relaxed) {
            let place = usize::try_from(self.random.below(self.shared.places() as u64))?;
            let leaves = Instant::now() + Duration::from_millis(1 + self.random.below(STAY_MS_MAX));
            let client = self.shared.client(place);
            match timeout_at(leaves, client.watch(BUCKET, self.prefix, self.position.as_deref())).await {
                Ok(Ok(watching)) => {
                    self.followed.connections += 1;
                    if self.listen(watching, leaves).await.with_context(|| format!("watcher {}", self.number))? {
                        return Ok(self.followed);
                    }
                }
                // What a position is refused with is no matter of the moment.
                Ok(Err(Error::Refused(refused))) if matches!(refused.status, 400 | 404 | 410) => {
                    bail!("watcher {} was refused at place {}: {refused}", self.number, place + 1);
                }
                Ok(Err(_)) | Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
        bail!("watcher {} was ended", self.number)
    }

    /// Takes what one node tells, and leaves at some moment. Whether it was told everything.
    async fn listen(&mut self, mut watching: Watching, leaves: Instant) -> anyhow::Result<bool> {
        while let Ok(Ok(Some(told))) = timeout_at(leaves, watching.next()).await {
            // Often in the middle of what came at once.
            let taken =
                if self.random.chance(10) { self.random.below(told.len() as u64 + 1) } else { told.len() as u64 };
            let is_cut = taken < told.len() as u64;
            for heard in told.into_iter().take(usize::try_from(taken)?) {
                match heard {
                    Heard::Change { data, position } => {
                        self.position = Some(position);
                        if self.take(&data).with_context(|| data.clone())? {
                            return Ok(true);
                        }
                    }
                    Heard::Position(position) => self.position = Some(position),
                    Heard::NotReady(_) => {}
                }
            }
            if self.position.is_some()
                && let Some(ready) = self.ready.take()
            {
                // Whoever waits for it may have given up.
                let _ = ready.send(()).await;
            }
            if is_cut {
                break;
            }
        }
        Ok(false)
    }

    /// Checks a change against those in front of it. Whether it is the last one.
    fn take(&mut self, data: &str) -> anyhow::Result<bool> {
        let change: Json = serde_json::from_str(data)?;
        let text = |name: &str| change[name].as_str().unwrap_or_default();
        let order = Order::from_hex(text("order")).context("it has no order key")?;
        if let Some(last) = self.followed.told.last() {
            ensure!(last.order < order, "told again, or too late: behind {}", last.order);
        }
        let (kind, key) = (text("kind"), text("key"));
        ensure!(key.starts_with(self.prefix) && text("bucket") == BUCKET, "nobody asked for that");
        let before =
            if kind == "delete" { self.objects.remove(key) } else { self.objects.insert(key.to_owned(), order) };
        ensure!(
            before == Order::from_hex(text("predecessor")),
            "a change of the key is missing in front of it: {before:?}"
        );
        ensure!(
            matches!((kind, before), ("create", None) | ("overwrite" | "delete", Some(_))),
            "it is of another kind"
        );
        self.followed.told.push(Told { order, is_of_a: key.starts_with("a/"), ends_a: key == last_of("a") });
        Ok(key == last_of(if self.prefix.is_empty() { "b" } else { "a" }))
    }
}
