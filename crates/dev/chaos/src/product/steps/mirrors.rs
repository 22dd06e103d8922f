//! A listener that applies events as `mc mirror --watch` does must end up with the bucket's objects.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use bench::random::Random;
use client::Response;
use serde_json::Value as Json;

use super::buckets::nested;
use super::scratch::Scratch;
use crate::product::deployment::s3::{Headers as _, content, delete, get, once, put};
use crate::product::deployment::{Deployment, ROOT};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

const EVENTS: [&str; 4] = ["ObjectCreated", "ObjectRemoved", "BucketCreated", "BucketRemoved"];
const CHANGES: u64 = 16;
const TAGS: &str = "<Key>class</Key><Value>mirrored</Value>";
/// The event of this key shows that those of all earlier writes have arrived.
const FENCE: &str = "fence";
/// With this metadata, the opposite mirror of an active-active pair marks its writes.
const SOURCE_TIME: &str = "X-Amz-Meta-Mm-Source-Mtime";

/// Changes two keys at random, and compares the mirror with the bucket after each change.
pub(super) fn follow(run: &mut Run, step: &Step) -> Result<()> {
    // A listener misses events while its node or its group is away.
    run.live.heal()?;
    let serial = run.model.serial();
    let mut scratch =
        if step.has("versioning") { Scratch::versioned(run, ROOT) } else { Scratch::empty(run, ROOT, serial) }?;
    let (mut mirror, mut random) =
        (Mirror::open(&mut run.live, &scratch.name)?, Random::new(step.number("order") as u64));
    for size in 1..=CHANGES {
        let key = ["one", "two"][random.below(2) as usize];
        let change = change(&mut run.live, &mut scratch, key, size, &mut random)?;
        let fence = put(&scratch.path(FENCE), content(size)).with(SOURCE_TIME, "2025-01-01T00:00:00Z");
        run.live.must(&once(fence))?;
        let event = mirror.apply_until_fence(&run.live, size)?;
        let is_marked = event["userMetadata"][SOURCE_TIME].is_string();
        run.note(key, Check::Record.that(is_marked, "a mirror cannot recognize its own write", event.to_string()));
        let detail = (change, &scratch.objects, &mirror.objects);
        if !run.note(key, Check::Record.that(mirror.objects == scratch.objects, "a mirror has other objects", detail)) {
            break;
        }
    }
    drop(mirror);
    scratch.finish(run, "a mirrored object is gone")
}

/// Returns what it has done. It never removes a current version: `mc` would then delete its copy, also with MinIO.
fn change(
    live: &mut Deployment,
    scratch: &mut Scratch,
    key: &str,
    size: u64,
    random: &mut Random,
) -> Result<&'static str> {
    let (path, versions) = (scratch.path(key), live.versions(&scratch.name, key)?.remove(key).unwrap_or_default());
    let older = versions.iter().find(|version| !version.is_latest);
    let tag = put(&path, nested("Tagging TagSet Tag", TAGS)).query("tagging", "");
    let (name, request) = match (random.below(8), older) {
        _ if !scratch.objects.contains_key(key) => return scratch.put(live, key, size).map(|()| "put"),
        (0, _) => return scratch.delete(live, key).map(|()| "delete"),
        (1, _) => ("tag", tag),
        (2, _) => ("remove tags", delete(&path).query("tagging", "")),
        (3 | 4, Some(older)) if older.size.is_some() => ("tag an older version", tag.query("versionId", &older.id)),
        (5 | 6, Some(older)) => ("remove an older version", delete(&path).query("versionId", &older.id)),
        _ => return scratch.put(live, key, size).map(|()| "overwrite"),
    };
    live.must(&once(request)).map(|_| name)
}

struct Mirror {
    stream: Response,
    /// Received bytes that are not yet applied.
    pending: Vec<u8>,
    /// The size of each copy.
    objects: BTreeMap<String, u64>,
}

impl Mirror {
    fn open(live: &mut Deployment, bucket: &str) -> Result<Self> {
        let request = EVENTS.iter().fold(get(bucket), |request, name| request.query("events", format!("s3:{name}:*")));
        let mut stream = None;
        live.wait(|live| {
            let endpoint = live.next_endpoint();
            let client = live.clients.get(&endpoint, ADMIN)?;
            let opened = live.host.runtime.block_on(client.send_ok(request.clone()));
            let failed = |error| Check::Recovery.violation("a listener stays refused", error);
            Ok(opened.map(|response| stream = Some(response)).map_err(failed))
        })??;
        Ok(Self { stream: stream.context("no listener is open")?, pending: Vec::new(), objects: BTreeMap::new() })
    }

    /// `mc` ignores version IDs, and copies as many bytes as an event names. Returns the fence's object in its event.
    fn apply_until_fence(&mut self, live: &Deployment, fence_size: u64) -> Result<Json> {
        loop {
            let line = live.host.runtime.block_on(async { tokio::time::timeout(live.host.timeout, self.line()).await });
            let Ok(Ok(line)) = line else {
                return Err(Check::Record.violation("a listener misses an event", line).into());
            };
            // Lines without a record keep the connection alive.
            let message: Json = serde_json::from_slice(&line).unwrap_or_default();
            for record in message["Records"].as_array().into_iter().flatten() {
                let (object, name) = (&record["s3"]["object"], record["eventName"].as_str().unwrap_or_default());
                let (key, size) = (object["key"].as_str().unwrap_or_default(), object["size"].as_u64().unwrap_or(0));
                match key {
                    FENCE if size == fence_size => return Ok(object.clone()),
                    FENCE => {}
                    _ if name.starts_with("s3:ObjectCreated:") => _ = self.objects.insert(key.to_owned(), size),
                    _ => _ = self.objects.remove(key),
                }
            }
        }
    }

    async fn line(&mut self) -> Result<Vec<u8>> {
        loop {
            if let Some(end) = self.pending.iter().position(|byte| *byte == b'\n') {
                return Ok(self.pending.drain(..=end).collect());
            }
            self.pending.extend(self.stream.chunk().await?.context("the stream has ended")?);
        }
    }
}
