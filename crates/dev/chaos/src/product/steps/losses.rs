//! Damage beyond what `status` tolerates. The printed advice must lead back to health, with everything that survived.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use client::{MultipartUpload, Request};

use super::advice::{self, Lost};
use super::backups::REPOSITORY;
use super::scratch::{LARGE, SMALL, Scratch};
use super::{backups, end, hidden_bodies, moves, storage};
use crate::product::audit;
use crate::product::deployment::cli::texts;
use crate::product::deployment::s3::{content, put};
use crate::product::model::access::ADMIN;
use crate::product::model::object::{Lock, Version};
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::Run;

/// Writes after a damaged journal record, so that the record is not taken for a torn end.
const LATER_WRITES: usize = 8;

/// What a group holds that no backup has.
pub(super) struct Exposed {
    group: String,
    scratch: Scratch,
    upload: Option<MultipartUpload>,
    /// Whether a backup has everything that the model knows.
    is_backed_up: bool,
    /// Whether the scratch bucket has left the group, which keeps a spare copy.
    has_moved: bool,
}

/// Damages or deletes every copy of every large body and archive segment of a group.
pub(super) fn lose_bodies(run: &mut Run, step: &Step) -> Result<()> {
    let (member, group) = run.member(step);
    let exposed = Exposed::prepare(run, step, &group)?;
    hidden_bodies::scrub(run, member)?;
    // The restart empties the caches, and no repair runs between the loss of one copy and the next.
    run.live.reboot(|live| {
        let damage = |file: &PathBuf| match step.get("how") {
            "delete" => Ok(fs::remove_file(file)?),
            _ => flip(file, fs::metadata(file)?.len() / 2),
        };
        end::bodies(live, &group).iter().try_for_each(damage)
    })?;
    if !exposed.has_moved {
        let scrub = run.live.complete(run.live.command(member, "scrub"))?;
        run.note("", Check::Durability.that(!scrub.is_ok(), "a scrub passes lost bodies", scrub));
    }
    let last_complete = back_up_without_bodies(run, member)?;
    let deleted = advice::follow(run, &group, "the loss of bodies", &["healthy"])?;
    if let Some(id) = last_complete {
        run.live.cli(member, &format!("backup --to {REPOSITORY} --keep 2"))?;
        let listing = run.live.require(&format!("restore --list --from {REPOSITORY}"))?;
        let (is_kept, what) =
            (texts(&listing["backups"], "id").contains(&id), "a backup that lacks bodies displaces a complete one");
        run.note(&id, Check::Backup.that(is_kept, what, listing.to_string()));
    }
    exposed.conclude(run, step, &deleted)
}

/// Flips a bit in the journals of a majority of running members. Once a scrub has passed, all must survive a power cut.
pub(super) fn rot_journals(run: &mut Run, step: &Step) -> Result<()> {
    let (_, group) = run.member(step);
    storage::end_all_drains(run)?;
    run.meet(step);
    let mut scratch = Scratch::create(run, &group)?;
    let members = run.live.members.iter().filter(|member| member.group == group).take(run.live.size(&group) / 2 + 1);
    for data in Vec::from_iter(members.map(|member| member.node.folder().join(member.node.name()))) {
        let key = format!("journaled-{}-object", run.model.serial());
        scratch.put(&mut run.live, &key, SMALL)?;
        (0..LATER_WRITES).try_for_each(|_| scratch.put(&mut run.live, "small", SMALL))?;
        let journals = ["journal", "epochs"].into_iter().map(|name| data.join(name)).filter(|path| path.is_dir());
        for (file, _) in journals.flat_map(|path| testkit::disk::find(&path, &[&key])) {
            // The member may have trimmed the segment meanwhile.
            let bytes = fs::read(&file).unwrap_or_default();
            if let Some(offset) = bytes.windows(key.len()).position(|window| window == key.as_bytes()) {
                run.live.trace(&format!("  a bit flips at {offset} in {}", file.display()));
                flip(&file, offset as u64)?;
            }
        }
    }
    advice::follow(run, &group, "damage to journals", &["healthy"])?;
    let started = run.live.reboot(|_| Ok(())).map_err(|error| format!("{error:#}"));
    Check::Durability.that(started.is_ok(), "a scrub passes journals that stop the next start", started)?;
    run.operated.insert(step.kind.name);
    scratch.finish(run, "a damaged journal loses an object")
}

impl Exposed {
    /// Writes the data that the step names, and checks the events and receipts that a gap in the ledger would hide.
    pub(super) fn prepare(run: &mut Run, step: &Step, group: &str) -> Result<Self> {
        storage::end_all_drains(run)?;
        audit::events(run)?;
        let is_backed_up = step.has("backup") || step.get("with") == "spare-copy" || has_pinned_bodies(run);
        if is_backed_up {
            backups::fresh(run)?;
        }
        let (mut scratch, mut upload, mut has_moved) = (Scratch::create(run, group)?, None, false);
        match step.get("with") {
            "segment" => storage::archive_in(run, &scratch.name)?,
            "upload" => upload = Some(begin_upload(run, &scratch)?),
            "snapshot" => {
                run.live.require(&format!("snapshot create s3://{} before", scratch.name))?;
                scratch.put(&mut run.live, "large", SMALL)?;
            }
            "spare-copy" => {
                if let Some(other) = run.live.groups().iter().find(|other| *other != group) {
                    moves::send(run, &scratch.name, other)?;
                    has_moved = true;
                }
            }
            _ => {}
        }
        let checked = run.receipts.check_ledgers(&mut run.live)?;
        run.note(group, checked);
        run.meet(step);
        Ok(Self { group: group.to_owned(), scratch, upload, is_backed_up, has_moved })
    }

    /// Takes what was given up out of the model. Everything else must be there, and backups must work again.
    pub(super) fn conclude(mut self, run: &mut Run, step: &Step, deleted: &[Lost]) -> Result<()> {
        let inline_len = run.inline_len();
        for lost in deleted {
            if lost.bucket == self.scratch.name {
                self.scratch.objects.retain(|key, size| *key != lost.key || *size <= inline_len || self.has_moved);
            } else if let Some(bucket) = run.model.buckets.get_mut(&lost.bucket).filter(|_| !self.is_backed_up) {
                let versions = &mut bucket.object(&lost.key).versions;
                versions.retain(|version| version.id.as_ref() != Some(&lost.id) || !is_large(version, inline_len));
                run.memory.uploads.retain(|pending| pending.upload.id != lost.id);
            }
        }
        if let Some(upload) = &self.upload {
            run.live.send(ADMIN, &upload.abort_request())?;
        }
        for name in texts(&run.live.document(&format!("snapshots/{}", self.scratch.name))?["snapshots"], "name") {
            run.live.require(&format!("snapshot delete s3://{} {name}", self.scratch.name))?;
        }
        self.scratch.finish(run, "an object that survived a loss is gone")?;
        run.receipts.accept_gaps(&mut run.live, &self.group)?;
        let verified = run.receipts.verify_ledgers(&mut run.live)?;
        run.note(&self.group, verified);
        run.operated.insert(step.kind.name);
        backups::back_up(run, &"backup keep=1".parse()?)
    }
}

/// If the run has backups, takes one that lacks the lost bodies. Returns the ID of the last complete backup.
fn back_up_without_bodies(run: &mut Run, member: usize) -> Result<Option<String>> {
    let Some(last) = run.memory.backups.last().map(|backup| backup.id.clone()) else { return Ok(None) };
    let line = format!("backup --to {REPOSITORY} --without-bodies --keep 2");
    // It succeeds if only a spare copy has lost bodies.
    Ok((!run.live.complete(run.live.command(member, &line))?.is_ok()).then_some(last))
}

/// Whether history or a lock may hold a large body. The model has no rule for giving those up, so they get a backup.
fn has_pinned_bodies(run: &Run) -> bool {
    let mut versions = run.model.buckets.values().flat_map(|bucket| bucket.all_versions());
    ["snapshot", "window"].iter().any(|name| run.operated.contains(name))
        || versions.any(|version| is_large(version, run.inline_len()) && version.lock != Some(Lock::default()))
}

fn is_large(version: &Version, inline_len: u64) -> bool {
    version.size > Some(inline_len) || version.is_multipart
}

fn begin_upload(run: &mut Run, scratch: &Scratch) -> Result<MultipartUpload> {
    let created = run.live.must(&MultipartUpload::create_request(&scratch.name, "upload"))?;
    let upload = MultipartUpload::parse_created(&scratch.name, "upload", &created.body)?;
    let part = put(&scratch.path("upload"), content(LARGE + run.model.serial()));
    run.live.must(&Request { query: upload.part_request(1).query, ..part })?;
    Ok(upload)
}

fn flip(path: &Path, offset: u64) -> Result<()> {
    let (file, mut byte) = (File::options().read(true).write(true).open(path)?, [0]);
    // A killed node may leave an empty file.
    let len = file.read_at(&mut byte, offset)?;
    Ok(file.write_all_at(&[byte[0] ^ 1][..len], offset)?)
}
