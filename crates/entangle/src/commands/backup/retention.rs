//! Decides which backups `--keep` keeps, verifies those, and deletes the others. A backup of several groups is one unit in all three.
//!
//! A backup goes only if a complete newer one continues its ledger, so the last backup of every history stays.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use catalog::usage::keys::Needs;
use node::kms::KeyService;
use recovery::repository::{
    self, Ancestors, DamagedBackup, GroupBackup, KeyTrials, Repository, RepositoryError, Scope, Summary, Taken,
    Verified,
};
use types::GroupId;

use super::open;
use super::outcome::{Deleted, Outcome};
use super::parts::{Gap, Parts};
use crate::cli::BackupArgs;
use crate::commands::folder::show;
use crate::console::Console;
use crate::progress::Progress;

/// What a verification reads back.
#[derive(Clone)]
pub(super) enum Extent {
    /// All kept backups, except for what this run has written.
    Kept,
    /// That too.
    Everything,
    /// What the new backup adds to the verified backup with this ID.
    Additions(Option<String>),
}

/// The backups at `--to`, divided into those that stay and those that go.
pub(super) struct Retention<'a> {
    args: &'a BackupArgs,
    console: Console,
    parts: Parts<'a>,
    kept: Vec<(Summary, Vec<Gap>)>,
    expired: BTreeMap<String, Summary>,
    /// The backups in `kept` that are old enough to go, but are the last of another history.
    last_of_history: BTreeSet<String>,
    /// In a run for one group, the backups of release 0.3.0 that stay because they may be parts.
    undecided: BTreeSet<String>,
}

impl<'a> Retention<'a> {
    /// Only complete backups of this cluster's history count towards `--keep`. Any other stays until it is older than all of those.
    pub(super) async fn plan(
        args: &'a BackupArgs,
        main: &Outcome,
        keep_since_ms: Option<u64>,
        console: Console,
    ) -> Result<Self, RepositoryError> {
        let parts = Parts::new(&args.to, &args.repository, &args.groups, console);
        let (kept, expired, last_of_history, undecided) = Default::default();
        let mut plan = Self { args, console, parts, kept, expired, last_of_history, undecided };
        let is_one_group = main.taken.backup.scope == Some(Scope::Group);
        let all = main.repository.list().await?.0;
        let mut backups = all.clone();
        if is_one_group {
            plan.exclude_parts(&mut backups, main.taken.backup.group).await;
        }
        let mut wanted = args.keep.map_or(usize::MAX, NonZeroUsize::get);
        let concerned: BTreeSet<String> = backups.into_iter().map(|backup| backup.id).collect();
        let (mut of_new, mut of_complete) = (Ancestors::default(), Ancestors::default());
        for backup in all.into_iter().rev() {
            let is_new = backup.id == main.taken.backup.id;
            let is_own = of_new.visit(&backup, is_new) || is_new;
            let is_continued = of_complete.visit(&backup, false);
            if !concerned.contains(&backup.id) {
                continue;
            }
            if wanted == 0 && is_continued && keep_since_ms.is_none_or(|since_ms| backup.created_ms < since_ms) {
                plan.expired.insert(backup.id.clone(), backup);
                continue;
            }
            let mut gaps = plan.parts.gaps(&backup).await;
            if !is_one_group && backup.scope == Some(Scope::Group) {
                gaps.push(Gap { is_damage: false, reason: "it was taken with --group".to_owned() });
            }
            of_complete.visit(&backup, gaps.is_empty());
            if wanted == 0 && !is_continued {
                plan.last_of_history.insert(backup.id.clone());
            }
            wanted = wanted.saturating_sub(usize::from(is_own && gaps.is_empty()));
            plan.kept.push((backup, gaps));
        }
        Ok(plan)
    }

    /// Checks the kept backups. In the result of `main`, a backup is intact only if all its parts are.
    pub(super) async fn verify(
        &mut self,
        main: &mut Outcome,
        others: &mut [&mut Outcome],
        extent: &Extent,
        service: Option<KeyService>,
    ) -> Result<(), RepositoryError> {
        let mut parts_of_base = Vec::new();
        match extent {
            Extent::Kept => {}
            Extent::Everything => {
                main.taken.distrust_writes();
                others.iter_mut().for_each(|other| other.taken.distrust_writes());
            }
            Extent::Additions(base) => {
                let all = self.kept.iter().map(|(backup, _)| backup).chain(self.expired.values());
                let bases = all.filter(|backup| Some(&backup.id) == base.as_ref());
                parts_of_base.extend(bases.flat_map(|backup| backup.other_groups.clone()));
                self.kept.retain(|(backup, _)| backup.id == main.taken.backup.id);
            }
        }
        let mut needs_of_parts = BTreeMap::new();
        let damaged_parts = self.verify_parts(others, (extent, &parts_of_base), &mut needs_of_parts).await?;
        let ids = self.kept.iter().map(|(backup, _)| backup.id.clone()).collect();
        let mut verified = check(&main.repository, Some(&main.taken), (&ids, extent), self.console).await?;
        for (backup, gaps) in &self.kept {
            for gap in gaps {
                if gap.is_damage {
                    add_damage(&mut verified, &backup.id, false, gap.reason.clone());
                } else {
                    verified.intact.retain(|id| *id != backup.id);
                    main.incomplete.entry(backup.id.clone()).or_default().push(gap.reason.clone());
                }
            }
            for record in &backup.other_groups {
                if let Some(needs) = record.backup.clone().and_then(|id| needs_of_parts.get(&(record.id, id))) {
                    verified.needs.entry(backup.id.clone()).or_default().merge(needs);
                }
                if let Some(part) = record.backup.clone().and_then(|id| damaged_parts.get(&(record.id, id))) {
                    let reason = format!("in the group {}: {}", record.name, part.reason);
                    add_damage(&mut verified, &backup.id, part.only_bodies, reason);
                }
            }
        }
        verified.damaged.sort_by(|a, b| a.id.cmp(&b.id));
        main.verified = Some(verified);
        let mut trials = service.map(|service| KeyTrials::new(Some(service)));
        for outcome in others.iter_mut().map(|other| &mut **other).chain([main]) {
            outcome.try_keys(trials.as_mut()).await;
        }
        Ok(())
    }

    /// Deletes the root's manifests before their parts, so that an interruption leaves no backup that lacks a part.
    pub(super) async fn delete(&self, main: &mut Outcome, others: &mut [&mut Outcome]) {
        // Collected under the lock, because another run may have finished since the plan.
        let mut oldest_needed: BTreeMap<u32, String> = BTreeMap::new();
        let mut pinned = BTreeSet::new();
        let mut is_expired = |backup: &Summary| {
            if self.last_of_history.contains(&backup.id) {
                pinned.extend(backup.other_groups.iter().filter_map(|part| Some((part.id, part.backup.clone()?))));
                return false;
            }
            let is_expired = self.expired.contains_key(&backup.id) && !self.undecided.contains(&backup.id);
            for record in backup.other_groups.iter().filter(|_| !is_expired) {
                if let Some(id) = &record.backup
                    && oldest_needed.get(&record.id).is_none_or(|oldest| id < oldest)
                {
                    oldest_needed.insert(record.id, id.clone());
                }
            }
            is_expired
        };
        main.deleted = Some(repository::prune(&main.repository, &mut is_expired).await.into());
        if !matches!(main.deleted, Some(Deleted::Done(_))) {
            for other in others {
                other.deleted = Some(Deleted::Skipped("the root's backups were not deleted"));
            }
            return;
        }
        main.left.extend(self.undecided.iter().filter(|id| self.expired.contains_key(*id)).map(|id| {
            format!(
                "{id} is from release 0.3.0, and a backup of all groups may need it; if none does, delete backups/{id}"
            )
        }));
        main.left.extend(self.last_of_history.iter().map(|id| describe_last(&self.args.to, id)));
        // This includes what interrupted runs have left. A run that begins now writes only newer parts.
        let mut is_unneeded = |part: &Summary| match oldest_needed.get(&part.group) {
            _ if pinned.contains(&(part.group, part.id.clone())) => false,
            Some(oldest) => part.id < *oldest,
            None => {
                self.expired_parts().any(|record| record.id == part.group && record.backup.as_ref() >= Some(&part.id))
            }
        };
        for other in others.iter_mut() {
            // A group can be restored or rescued by itself, so its history may fork where the root's does not.
            let (mut of_complete, left, url) = (Ancestors::default(), &mut other.left, &other.url);
            let mut is_expired = |part: &Summary| {
                let (is_continued, is_unneeded) = (of_complete.visit(part, !part.lacks_data), is_unneeded(part));
                left.extend((is_unneeded && !is_continued).then(|| describe_last(url, &part.id)));
                is_unneeded && is_continued
            };
            other.deleted = Some(repository::prune(&other.repository, &mut is_expired).await.into());
        }
        let former: BTreeMap<PathBuf, &GroupBackup> =
            self.expired_parts().map(|record| (self.parts.recorded_url(record), record)).collect();
        for (url, record) in former {
            if others.iter().all(|other| other.url != url)
                && let Err(reason) = self.prune_former(record, &mut is_unneeded).await
            {
                let (name, url) = (&record.name, url.display());
                main.left.push(format!("old backups of the group {name} at {url}: {reason}"));
            }
        }
    }

    /// Prunes a repository that this run has not written to, because its group was removed or has another by now.
    async fn prune_former(
        &self,
        record: &GroupBackup,
        is_unneeded: &mut dyn FnMut(&Summary) -> bool,
    ) -> Result<(), String> {
        // `--to` may be a copy of the root's repository, whose original still needs the parts at that URL.
        if record.repository.is_some() {
            return Err("no flag names that repository; delete it once no kept backup needs it".to_owned());
        }
        let repository = open(&self.parts.recorded_url(record), &self.args.repository, false, self.console);
        // The group's last part ends its history. Any other part that no newer one continues belongs to another history.
        let (mut of_newer, mut is_newest, mut kept) = (Ancestors::default(), true, Vec::new());
        let mut is_expired = |part: &Summary| {
            let is_continued = of_newer.visit(part, true) | std::mem::take(&mut is_newest);
            let is_unneeded = is_unneeded(part);
            kept.extend((is_unneeded && !is_continued).then(|| part.id.clone()));
            is_unneeded && is_continued
        };
        let pruned = repository::prune(&repository.map_err(|failure| failure.sentence)?, &mut is_expired).await;
        pruned.map_err(|error| error.to_string())?;
        if kept.is_empty() {
            return Ok(());
        }
        Err(format!("no newer backup continues {}; delete them once you need none of their writes", kept.join(", ")))
    }

    fn expired_parts(&self) -> impl Iterator<Item = &GroupBackup> {
        self.expired.values().flat_map(|backup| &backup.other_groups).filter(|record| record.backup.is_some())
    }

    /// Returns the damaged parts by group and ID, and adds the KMS keys of all parts to `needs`.
    async fn verify_parts(
        &mut self,
        others: &mut [&mut Outcome],
        (extent, parts_of_base): (&Extent, &[GroupBackup]),
        needs: &mut BTreeMap<(u32, String), Needs>,
    ) -> Result<BTreeMap<(u32, String), DamagedBackup>, RepositoryError> {
        let mut needed: BTreeMap<(u32, PathBuf), (Repository, BTreeSet<String>)> = BTreeMap::new();
        for record in self.kept.iter().flat_map(|(backup, _)| &backup.other_groups) {
            if let Ok((url, repository)) = self.parts.find(record).await {
                needed.entry((record.id, url)).or_insert((repository, BTreeSet::new())).1.extend(record.backup.clone());
            }
        }
        let mut damaged = BTreeMap::new();
        for ((group, url), (repository, ids)) in needed {
            let outcome = others.iter_mut().find(|other| other.url == url);
            let base = parts_of_base.iter().find(|part| part.id == group).and_then(|part| part.backup.clone());
            let extent = if matches!(extent, Extent::Additions(_)) { Extent::Additions(base) } else { extent.clone() };
            let taken = outcome.as_ref().map(|other| &other.taken);
            let verified = check(&repository, taken, (&ids, &extent), self.console).await?;
            needs.extend(verified.needs.iter().map(|(id, needs)| ((group, id.clone()), needs.clone())));
            damaged.extend(verified.damaged.iter().map(|part| ((group, part.id.clone()), part.clone())));
            if let Some(outcome) = outcome {
                outcome.verified = Some(verified);
            }
        }
        Ok(damaged)
    }

    /// A run for one group neither counts nor deletes what belongs to a backup of the whole cluster.
    async fn exclude_parts(&mut self, backups: &mut Vec<Summary>, group: u32) {
        if group == GroupId::ROOT.0 {
            backups.retain(|backup| backup.other_groups.is_empty());
            return;
        }
        backups.retain(|backup| backup.scope != Some(Scope::Cluster));
        // Release 0.3.0 did not record the scope, so only the root's manifests tell which of its backups are parts.
        if backups.iter().all(|backup| backup.scope.is_some()) {
            return;
        }
        if let Some(parts) = self.parts_of_enclosing_root(group).await {
            backups.retain(|backup| !parts.contains(&backup.id));
        } else {
            self.undecided =
                backups.iter().filter(|backup| backup.scope.is_none()).map(|backup| backup.id.clone()).collect();
        }
    }

    /// `None` unless `--to` is below a repository of the root whose manifests all open.
    async fn parts_of_enclosing_root(&self, group: u32) -> Option<BTreeSet<String>> {
        let root = self.args.to.ancestors().nth(2).filter(|_| self.args.to.ends_with(format!("groups/{group}")))?;
        let (roots, unreadable) = open(root, &self.args.repository, false, self.console).ok()?.list().await.ok()?;
        let parts = roots.into_iter().flat_map(|root| root.other_groups).filter_map(|record| record.backup);
        unreadable.is_empty().then(|| parts.collect())
    }
}

fn describe_last(url: &Path, id: &str) -> String {
    format!(
        "{id} is the last backup of another history; read it with --from {} --backup {id}, and once you need none of its \
         writes, delete backups/{id} there",
        url.display()
    )
}

async fn check(
    repository: &Repository,
    taken: Option<&Taken>,
    (ids, extent): (&BTreeSet<String>, &Extent),
    console: Console,
) -> Result<Verified, RepositoryError> {
    let mut progress = Progress::new(&console);
    if let (Extent::Additions(base), Some(new)) = (extent, ids.last()) {
        let mut verified =
            repository::verify_additions(repository, new, base.as_deref(), &mut |step| show(&mut progress, &step))
                .await?;
        // The damaged manifest of an older backup does not fail this one. It still keeps all from being deleted.
        verified.damaged.retain(|damaged| damaged.id == *new);
        return Ok(verified);
    }
    repository::verify(repository, taken, &|id| ids.contains(id), &mut |step| show(&mut progress, &step)).await
}

fn add_damage(verified: &mut Verified, id: &str, only_bodies: bool, reason: String) {
    verified.intact.retain(|intact| intact != id);
    match verified.damaged.iter_mut().find(|damaged| damaged.id == id) {
        Some(damaged) => {
            damaged.only_bodies &= only_bodies;
            damaged.reason += &format!("; {reason}");
        }
        None => verified.damaged.push(DamagedBackup { id: id.to_owned(), only_bodies, reason }),
    }
}
