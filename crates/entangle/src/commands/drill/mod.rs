//! `entangle drill`: restores each group of a backup in turn, and deletes the copy. It contacts nothing but the repositories and
//! the key service, and with `--report` the cluster.

mod findings;
mod scratch;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use node::kms::KeyService;
use recovery::repository::{self, Drilled, GroupBackup, Repository, Routes, Scope, Summary};
use serde_json::json;
use types::GroupId;
use types::groups::ROOT_NAME;

use self::findings::{Findings, GroupFindings};
use self::scratch::Scratch;
use super::backup::{open, open_group};
use super::folder::{blocking, show};
use super::serve::absolute;
use super::trust::Trust;
use crate::cli::DrillArgs;
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::remote::Remote;
use crate::settings::{self, Environment};
use crate::signals::Shutdown;
use crate::when;

pub(super) async fn run(args: &DrillArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let began = Instant::now();
    let trust = args.policy.as_deref().map(|path| Trust::read(path, "--trust-file")).transpose()?;
    let service = settings::kms::service(environment)?;
    let remote = args.report.then(|| Remote::open(&args.remote, environment)).transpose()?;
    let from = args.repository.url(args.from.as_deref())?;
    let repository = open(from, &args.repository, false, console)?;
    let backup = repository.summary(args.backup.as_deref()).await?;
    args.groups.check(backup.other_groups.iter().map(|group| (group.id, group.name.as_str())))?;
    let age = Duration::from_millis(when::now_ms().saturating_sub(backup.created_ms));
    let is_whole = backup.group == GroupId::ROOT.0 && backup.scope != Some(Scope::Group);
    if args.report && !is_whole {
        return Err(Failure::usage("--report needs a backup of the whole cluster, and this is of one group").into());
    }

    let mut shutdown = Shutdown::listen()?;
    let scratch = Scratch::create(&absolute(&args.scratch))?;
    let drill = Drill { args, from, backup: &backup, trust, service, scratch: &scratch, console };
    let ended = tokio::select! {
        groups = Box::pin(drill.all_groups(repository, is_whole)) => Ok(groups),
        signal = shutdown.next() => Err(signal),
    };
    let removed = scratch.remove();
    let groups = ended.unwrap_or_else(|(name, number)| {
        let interrupted = Failure::failed(format!("the drill was interrupted by {name}, and its copy is deleted"));
        console.failure(removed.as_ref().err().unwrap_or(&interrupted));
        // Returning would wait for the thread of the restore.
        std::process::exit(128 + number)
    });
    removed?;
    let is_too_old = args.max_age.is_some_and(|max| age > max);
    let findings = Findings { backup, is_whole, is_too_old, groups, duration: began.elapsed() };
    let mut report = findings.report(console);
    if let Some(remote) = remote {
        let record = findings.record();
        let failure = remote.request(|api| api.record_drill(&record)).await.err();
        report.json["reported"] = json!(failure.is_none());
        if let Some(Failure { exit, sentence }) = failure {
            report.exit = report.exit.or_worse(exit);
            report.text += &format!("\n{} {sentence}\n", console.style.bad("The cluster has not recorded the drill:"));
            report.json["report_error"] = json!(sentence);
        }
    }
    Ok(report)
}

struct Drill<'a> {
    args: &'a DrillArgs,
    from: &'a Path,
    /// The one at `from`.
    backup: &'a Summary,
    trust: Option<Trust>,
    service: Option<KeyService>,
    scratch: &'a Scratch,
    console: Console,
}

impl Drill<'_> {
    /// A group that fails does not stop the others.
    async fn all_groups(&self, repository: Repository, is_whole: bool) -> Vec<GroupFindings> {
        let id = self.backup.group;
        let first = self.group(id, repository, self.backup.id.clone(), None).await;
        let routes = first.as_ref().ok().filter(|_| is_whole).map(|drilled| drilled.routes.clone());
        let name = if id == GroupId::ROOT.0 { ROOT_NAME.to_owned() } else { id.to_string() };
        let has_service = self.service.is_some();
        let findings = |id, name, result| GroupFindings::new(id, name, result, has_service);
        let mut groups = vec![findings(id, name, first)];
        for part in &self.backup.other_groups {
            groups.push(findings(part.id, part.name.clone(), self.part(part, routes.clone()).await));
        }
        // The root's rows decide which groups are needed. Release 0.4.0 could leave a new group out of the manifest.
        let mut omitted: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
        for (bucket, route) in routes.iter().flatten() {
            for holder in route.groups().into_iter().filter(|holder| groups.iter().all(|group| group.id != holder.0)) {
                omitted.entry(holder.0).or_default().push(bucket);
            }
        }
        groups.extend(omitted.into_iter().map(|(id, buckets)| {
            let sentence =
                format!("the backup lacks this group, which holds {}; take a new backup", buckets.join(", "));
            findings(id, id.to_string(), Err(Failure::new(Exit::Unverified, sentence)))
        }));
        groups
    }

    async fn part(&self, part: &GroupBackup, routes: Option<Routes>) -> Result<Drilled, Failure> {
        let failed =
            || Failure::new(Exit::Unverified, "this group failed when the backup was taken; take a new backup");
        let backup = part.backup.clone().ok_or_else(failed)?;
        let flags = (&self.args.repository, &self.args.groups);
        let (_, repository) = open_group(self.from, part, flags, false, self.console)?;
        self.group(part.id, repository, backup, routes).await
    }

    async fn group(
        &self,
        id: u32,
        repository: Repository,
        backup: String,
        routes: Option<Routes>,
    ) -> Result<Drilled, Failure> {
        let log = format!("{}.entangle/group/{id}", self.backup.cluster);
        let unverified = |reason| Failure::new(Exit::Unverified, format!("the backup does not verify: {reason}"));
        let policy = self.trust.as_ref().map(|trust| trust.for_log(&log)).transpose().map_err(unverified)?;
        let policy = policy.map(|(_, policy)| policy.clone());
        let (directory, runtime) = (self.scratch.copy(), tokio::runtime::Handle::current());
        let service = self.service.clone();
        let mut progress = Progress::new(&self.console);
        let drilled = blocking(move || {
            let mut report = |step| show(&mut progress, &step);
            repository::drill(
                &repository,
                (&backup, policy),
                routes.as_ref(),
                service,
                &directory,
                &runtime,
                &mut report,
            )
        });
        let drilled = drilled.await;
        self.scratch.remove_copy()?;
        drilled.map_err(|error| Failure::of(&error))?.map_err(|error| match error {
            // The advice for a restore names flags that a drill does not have.
            repository::RepositoryError::Space { needed, free, .. } => {
                let what = "the copy; name a larger disk with --scratch";
                Failure::from(&repository::RepositoryError::Space { what, needed, free })
            }
            error => Failure::from(&error),
        })
    }
}
