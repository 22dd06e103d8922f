//! A member of the grown root group falls behind. It must catch up at the cost of what it missed, and count as down meanwhile.

use std::time::{Duration, Instant};

use anyhow::Result;
use testkit::grown::OBJECT_LEN;

use super::scratch::Scratch;
use super::{end, faults};
use crate::product::audit::{self, Depth};
use crate::product::deployment::faults::{Damage, Fault};
use crate::product::deployment::s3::get;
use crate::product::deployment::{Deployment, ROOT};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// Objects whose writes take the journals past two checkpoints.
const LITTLE: u64 = 6;
/// Objects whose writes take the journals past the segments that the members keep for an absent one.
const SEGMENTS: u64 = 320;
/// The writes of a step overwrite this many keys, so that the state hardly grows.
const KEYS: u64 = 8;
/// Time for the other members to make a checkpoint and trim their journals.
const TRIMMED_AFTER: Duration = Duration::from_secs(2);
/// A returning member may fetch this many times the bytes that it missed.
const FETCHED_FACTOR_MAX: u64 = 3;
/// It may also fetch this much for handshakes, heartbeats, and the records since its last checkpoint.
const FETCHED_MARGIN_LEN: u64 = 2_000_000;
/// The link of a returning member, in bits a second.
const RETURN_RATE: u64 = 8_000_000;
/// The pause between two writes that take a quarter of that link.
const WRITE_EVERY: Duration = Duration::from_millis(4 * 8 * OBJECT_LEN * 1000 / RETURN_RATE);
/// The link of a lagging member, which needs 24 s for a burst of [`BURST`] objects.
const LAG_RATE: u64 = 4_000_000;
const BURST: u64 = 120;
/// Health must notice a backlog within this time.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// A member that needs longer for a read has not caught up.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// A member misses a few writes. The bytes that it receives until it serves them must not depend on the size of the state.
pub(super) fn return_member(run: &mut Run, step: &Step) -> Result<()> {
    let Some((member, mut scratch)) = prepare(run, step)? else { return Ok(()) };
    let damage = if step.get("how") == "kill" { Damage::Killed } else { Damage::Partitioned };
    run.live.inject(Fault { member, damage })?;
    write(&mut run.live, &mut scratch, 0..LITTLE)?;
    std::thread::sleep(TRIMMED_AFTER);

    let (received, bodies) = (run.live.received_len(member), end::bodies_at(&run.live, member));
    run.live.heal()?;
    run.live.send_to(Some(member), ADMIN, &get(&scratch.path(&key(0))))?;
    let fetched = run.live.received_len(member) - received;
    // Repair may send bodies meanwhile.
    let new_bodies = end::bodies_at(&run.live, member).into_iter().filter(|file| !bodies.contains(file));
    let repaired: u64 = new_bodies.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    let missed = LITTLE * OBJECT_LEN + repaired;
    let figures = format!("missed {missed} bytes, and fetched {fetched}");
    run.live.trace(&format!("  the member {figures}"));
    let is_thrifty = fetched <= FETCHED_FACTOR_MAX * missed + FETCHED_MARGIN_LEN;
    run.note("", Check::Recovery.that(is_thrifty, "a returning member fetches far more than it missed", figures));
    finish(run, scratch)
}

/// A member returns behind a narrow link, while a client keeps writing. It must become ready, and serve the newest write.
pub(super) fn return_under_writes(run: &mut Run, step: &Step) -> Result<()> {
    let Some((member, mut scratch)) = prepare(run, step)? else { return Ok(()) };
    run.live.inject(Fault { member, damage: Damage::Killed })?;
    let mut count = if step.get("missed") == "segments" { SEGMENTS } else { LITTLE };
    run.live.with_wide_links(|live| write(live, &mut scratch, 0..count))?;
    std::thread::sleep(TRIMMED_AFTER);

    let (received, began) = (run.live.received_len(member), Instant::now());
    run.live.release_behind(member, RETURN_RATE)?;
    let (endpoint, mut is_back) = (run.live.members[member].node.endpoint(), false);
    while !is_back && began.elapsed() < run.live.host.timeout {
        let due = Instant::now() + WRITE_EVERY;
        write(&mut run.live, &mut scratch, count..count + 1)?;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let newest = get(&scratch.path(&key(count)));
        is_back = run.live.is_ready(&endpoint)
            && run.live.attempt(&endpoint, ADMIN, &newest, READ_TIMEOUT).is_ok_and(|reply| reply.is_ok());
        count += 1;
    }
    let figures = format!("fetched {} bytes in {:.0?}", run.live.received_len(member) - received, began.elapsed());
    run.live.trace(&format!("  the member {figures}"));
    run.note("", Check::Recovery.that(is_back, "a returning member does not catch up under writes", figures));
    finish(run, scratch)
}

/// A burst leaves a member far behind its narrow link. It must stop being ready, and health must not count on it.
pub(super) fn lag_member(run: &mut Run, step: &Step) -> Result<()> {
    let Some((member, mut scratch)) = prepare(run, step)? else { return Ok(()) };
    run.live.inject(Fault { member, damage: Damage::Narrowed(LAG_RATE) })?;
    run.live.with_wide_links(|live| write(live, &mut scratch, 0..BURST))?;

    let (endpoint, newest) = (run.live.members[member].node.endpoint(), get(&scratch.path(&key(BURST - 1))));
    let checked = run.live.wait_for(NOTICED_WITHIN, |live| {
        let health = live.document_at(live.serving_in(ROOT)?, "status")?["health"]["cluster"].take();
        let is_counted = health["state"] == "healthy" || live.is_ready(&endpoint);
        // The other members may have slowed the burst to what the link carries.
        let holds = !is_counted || live.attempt(&endpoint, ADMIN, &newest, READ_TIMEOUT).is_ok();
        Ok(Check::Outcome.that(holds, "a member that is far behind counts as healthy", health.to_string()))
    })?;
    run.note("", checked);
    finish(run, scratch)
}

/// Ends all faults. Returns a member of the root group and a bucket that it has, unless the group cannot spare a member.
pub(super) fn prepare(run: &mut Run, step: &Step) -> Result<Option<(usize, Scratch)>> {
    let members = Vec::from_iter((0..run.live.members.len()).filter(|at| run.live.members[*at].group == ROOT));
    if members.len() < 3 {
        return Ok(None);
    }
    let member = members[step.number("node") % members.len()];
    run.live.heal()?;
    if faults::tolerance(run, member, ROOT)?["members"].as_u64() < Some(1) {
        return Ok(None);
    }
    let scratch = Scratch::create(run, ROOT)?;
    run.live.send_to(Some(member), ADMIN, &get(&scratch.path("small")))?;
    Ok(Some((member, scratch)))
}

/// Each write has other bytes, so that a stale object is noticed.
fn write(live: &mut Deployment, scratch: &mut Scratch, mut numbers: std::ops::Range<u64>) -> Result<()> {
    numbers.try_for_each(|number| scratch.put(live, &key(number), OBJECT_LEN + number))
}

fn key(number: u64) -> String {
    format!("missed-{}", number % KEYS)
}

fn finish(run: &mut Run, scratch: Scratch) -> Result<()> {
    run.live.with_wide_links(Deployment::heal)?;
    scratch.finish(run, "a member that has caught up lacks a write")?;
    audit::everything(run, Depth::Sample)
}
