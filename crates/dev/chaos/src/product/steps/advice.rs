//! An operator who knows no manual, and runs only the commands that the product prints.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::backups::REPOSITORY;
use crate::product::deployment::cli::texts;
use crate::product::deployment::s3::{delete, get};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::Check;
use crate::product::run::Run;

const ROUND_PAUSE: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The commands that change something, from the harmless ones to those that give data up. A round runs only one.
const REMEDIES: [&str; 4] = ["group adopt ", "bucket move ", "scrub --accept-loss", "group purge "];

/// A version or an upload that a scrub lists as lost.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Lost {
    pub(super) bucket: String,
    pub(super) key: String,
    pub(super) id: String,
    pub(super) is_upload: bool,
}

/// Follows the advice of `status` until the cluster has one of `states`. Returns what it has deleted on that advice.
pub(super) fn follow(run: &mut Run, group: &str, cause: &str, states: &[&str]) -> Result<Vec<Lost>> {
    let (member, began, mut deleted) = (run.live.serving_in(group)?, Instant::now(), Vec::new());
    // Until a scrub has read everything, `status` may not know of the damage.
    let mut text = investigate(run, member, "scrub")?;
    // A member that is killed right after a scrub may not have saved its findings.
    if super::sealing::return_to_service(&mut run.live)? {
        text = investigate(run, member, "scrub")?;
    }
    loop {
        let commands = commands_in(&text);
        if let Some(line) = REMEDIES.iter().find_map(|remedy| commands.iter().find(|line| line.starts_with(remedy))) {
            apply(run, member, line)?;
        }
        for lost in text.lines().filter_map(parse_lost) {
            give_up(run, &lost, &text)?;
            deleted.push(lost);
        }
        let health = run.live.document_at(member, "status")?["health"]["cluster"].take();
        if states.iter().any(|state| health["state"] == *state) {
            return Ok(deleted);
        }
        let what = format!("the printed advice does not restore health after {cause}");
        Check::Recovery.that(began.elapsed() < run.live.host.timeout, &what, (commands, health.to_string()))?;
        std::thread::sleep(ROUND_PAUSE);
        run.live.check_alive()?;
        text = investigate(run, member, "status")?;
    }
}

/// Runs a command, and then those that it names and that give nothing up. Returns the output that still applies.
fn investigate(run: &mut Run, member: usize, first: &str) -> Result<String> {
    let names = |text: &str, line: &str| first == line || commands_in(text).contains(&line);
    let mut text = if first == "status" { run.live.text_of(member, first)? } else { String::new() };
    if names(&text, "group list") {
        text += &run.live.text_of(member, "group list")?;
    }
    if names(&text, "scrub") {
        let mut scrub = run.live.text_of(member, "scrub")?;
        if names(&scrub, "scrub --from URL --key-file FILE") && !run.memory.backups.is_empty() {
            scrub = run.live.text_of(member, &format!("scrub --from {REPOSITORY}"))?;
        }
        text += &scrub;
    }
    Ok(text)
}

/// Runs a command, and again with each flag that its refusal asks for.
fn apply(run: &mut Run, member: usize, line: &str) -> Result<()> {
    let ran = run.live.complete(run.live.command(member, line))?;
    let is_asked_for = |flag: &&str| !ran.is_ok() && !line.contains(flag) && ran.json.to_string().contains(flag);
    let flag = ["--force", "--default-placement"].into_iter().find(is_asked_for);
    flag.map_or(Ok(()), |flag| apply(run, member, &format!("{line} {flag}")))
}

fn give_up(run: &mut Run, lost: &Lost, advice: &str) -> Result<()> {
    let Lost { bucket, key, id, is_upload } = lost;
    let path = format!("{bucket}/{key}");
    if *is_upload {
        if advice.contains("abort-multipart-upload") {
            run.live.send(ADMIN, &delete(&path).query("uploadId", id))?;
        }
        return Ok(());
    }
    let versions = run.live.versions(bucket, key)?.remove(key).unwrap_or_default();
    let is_listed = versions.iter().any(|version| version.id == *id);
    if is_listed && advice.contains("delete-object") {
        let endpoint = run.live.next_endpoint();
        let read = run.live.attempt(&endpoint, ADMIN, &get(&path).query("versionId", id), READ_TIMEOUT);
        Check::Durability.that(!read.is_ok_and(|reply| reply.is_ok()), "the advice deletes an intact version", lost)?;
        run.live.send(ADMIN, &delete(&path).query("versionId", id))?;
    } else if !is_listed && advice.contains("entangle snapshot delete") {
        for name in texts(&run.live.document(&format!("snapshots/{bucket}"))?["snapshots"], "name") {
            run.live.require(&format!("snapshot delete s3://{bucket} {name}"))?;
        }
    }
    Ok(())
}

/// The commands that a text quotes. It leaves out giving up moved objects, because every step leaves a copy to adopt.
fn commands_in(text: &str) -> Vec<&str> {
    let parts: Vec<&str> = text.split('`').collect();
    let quoted = parts.windows(2).filter(|pair| !pair[0].ends_with("give them up with "));
    quoted.filter_map(|pair| pair[1].strip_prefix("entangle ")).collect()
}

/// Reads a line such as `lost s3://photos/a.jpg (version null)`.
fn parse_lost(line: &str) -> Option<Lost> {
    let (path, rest) = line.trim().strip_prefix("lost s3://")?.strip_suffix(')')?.split_once(" (")?;
    let ((bucket, key), (kind, id)) = (path.split_once('/')?, rest.split_once(' ')?);
    Some(Lost { bucket: bucket.to_owned(), key: key.to_owned(), id: id.to_owned(), is_upload: kind == "upload" })
}
