//! Writes that wait at a faulty member while their client gives up and writes elsewhere.

use std::io::Read as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::Result;
use client::Request;

use super::scratch::{LARGE, SMALL, Scratch};
use super::{catch_up, faults};
use crate::product::audit::{self, Depth};
use crate::product::deployment::faults::{Damage, Fault};
use crate::product::deployment::s3::{Headers as _, content, delete, get, put};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// How long the client waits for its writes.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than the 10 s in which an accepted write may still be ordered.
const EXPIRED_AFTER: Duration = Duration::from_secs(12);
/// A client that overlooks errors after status 200 gets no early status for 50 s.
const NO_EARLY_STATUS_FOR: Duration = Duration::from_secs(45);
/// Time for the returned member to propose what it has kept.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Far less than the time after which a write expires, and more than the second in which a late write may replace a newer one.
const BRIEF_CUT: Duration = Duration::from_secs(3);
const MC_AGENT: &str = "MinIO (linux; amd64) minio-go/v7.0.90 mc/RELEASE.2025-08-13T08-35-41Z";

/// Abandons one write of each kind at a member that is cut off. Once they have expired, writes the same keys at
/// other members. Those objects must outlast the member's return, which with `crash` is a restart.
pub(super) fn delay_writes(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    if run.live.size(&group) < 3 {
        return Ok(());
    }
    run.live.heal()?;
    let mut scratch = Scratch::create(run, &group)?;
    if faults::tolerance(run, member, &group)?["members"].as_u64() < Some(1) {
        return scratch.finish(run, "an object is gone");
    }
    let (writes, awaited) = (writes(&scratch), copy(&scratch, "awaited").with("user-agent", MC_AGENT));
    // A member that lacks the bucket would accept no write.
    run.live.send_to(Some(member), ADMIN, &get(&scratch.path("small")))?;

    run.live.inject(Fault { member, damage: Damage::Partitioned })?;
    let (endpoint, began) = (run.live.members[member].node.endpoint(), Instant::now());
    let streams = writes.iter().map(|(_, write)| run.live.begin(&endpoint, ADMIN, write, write.body.len()));
    let streams = streams.collect::<Result<Vec<_>>>()?;
    let awaited = run.live.begin(&endpoint, ADMIN, &awaited, 0)?;
    std::thread::sleep(CLIENT_TIMEOUT);
    drop(streams);
    std::thread::sleep(EXPIRED_AFTER);
    let is_misled = has_status_200(awaited)? && began.elapsed() < NO_EARLY_STATUS_FOR;
    run.note("", Check::Outcome.that(!is_misled, "a copy that cannot succeed gets status 200", MC_AGENT));
    if step.has("crash") {
        run.live.inject(Fault { member, damage: Damage::Killed })?;
    }
    writes.iter().try_for_each(|(key, _)| scratch.put(&mut run.live, key, SMALL + 1))?;

    run.live.heal()?;
    std::thread::sleep(SETTLED_AFTER);
    run.live.send_to(Some(member), ADMIN, &get(&scratch.name))?;
    scratch.finish(run, "a write that was given up replaces a newer one")?;
    audit::everything(run, Depth::Sample)
}

/// Like [`delay_writes`], but the client writes again at once, and the member returns before the abandoned writes expire.
pub(super) fn overtake_writes(run: &mut Run, step: &Step) -> Result<()> {
    let Some((member, mut scratch)) = catch_up::prepare(run, step)? else { return Ok(()) };
    let (abandoned, kept) = (writes(&scratch), writes_after_reads(&scratch));
    let writes: Vec<_> = abandoned.iter().chain(&kept).collect();
    run.live.inject(Fault { member, damage: Damage::Partitioned })?;
    let (endpoint, began) = (run.live.members[member].node.endpoint(), Instant::now());
    let streams = writes.iter().map(|(_, write)| run.live.begin(&endpoint, ADMIN, write, write.body.len()));
    let mut streams = streams.collect::<Result<Vec<_>>>()?;
    std::thread::sleep(CLIENT_TIMEOUT);
    // A proxy may keep a connection that its client has closed.
    drop(streams.drain(..abandoned.len()));
    writes.iter().try_for_each(|(key, _)| scratch.put(&mut run.live, key, SMALL + 1))?;
    std::thread::sleep(BRIEF_CUT.saturating_sub(began.elapsed()));

    run.live.heal()?;
    std::thread::sleep(SETTLED_AFTER);
    run.live.send_to(Some(member), ADMIN, &get(&scratch.name))?;
    scratch.finish(run, "a delayed write undoes a later one")?;
    audit::everything(run, Depth::Sample)
}

/// One write of each kind, with its key.
fn writes(scratch: &Scratch) -> [(&'static str, Request); 4] {
    [
        ("put", put(&scratch.path("put"), content(SMALL - 1))),
        ("large-put", put(&scratch.path("large-put"), content(LARGE - 1))),
        ("delete", delete(&scratch.path("delete"))),
        ("copy", copy(scratch, "copy")),
    ]
}

/// Writes for which a member reads from a quorum before it proposes them.
fn writes_after_reads(scratch: &Scratch) -> [(&'static str, Request); 2] {
    [
        ("summed-copy", copy(scratch, "summed-copy").with("x-amz-checksum-algorithm", "SHA256")),
        ("bypass", delete(&scratch.path("bypass")).with("x-amz-bypass-governance-retention", "true")),
    ]
}

fn copy(scratch: &Scratch, key: &str) -> Request {
    put(&scratch.path(key), "").with("x-amz-copy-source", &scratch.path("small"))
}

/// Whether that status has arrived. Closes the connection.
fn has_status_200(mut stream: TcpStream) -> Result<bool> {
    let mut line = [0; 12];
    stream.set_nonblocking(true)?;
    Ok(stream.read_exact(&mut line).is_ok() && line.ends_with(b" 200"))
}
