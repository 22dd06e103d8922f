//! The places outside a group that may have a good copy of what its scrub could not repair: the repositories of all groups, and
//! what moves have left in the other groups.

use std::path::Path;

use recovery::repository::{GroupBackup, Repository, Supplier};

use crate::cli::{RemoteArgs, ScrubArgs};
use crate::commands::backup::{self, REQUEST_TIMEOUT, recorded_groups};
use crate::console::Console;
use crate::exit::Failure;
use crate::remote::{GroupName, Remote};
use crate::settings::Environment;

/// The result of one search in all places.
#[derive(Default)]
pub(super) struct Searched {
    pub(super) from_backups: u64,
    pub(super) from_groups: u64,
    /// The places that could not be searched, each with the reason.
    pub(super) failed: Vec<String>,
    /// The groups that may have copies which were not fetched.
    pub(super) offering: Vec<String>,
}

pub(super) struct Copies<'a> {
    args: &'a ScrubArgs,
    console: Console,
    /// Reaches every group, whichever `--group` names.
    cluster: Remote,
    /// The repository at `--from`.
    root: Option<(&'a Path, Repository)>,
}

impl<'a> Copies<'a> {
    /// A wrong URL or key fails here, before the scrub.
    pub(super) async fn open(args: &'a ScrubArgs, console: Console, environment: &Environment) -> anyhow::Result<Self> {
        let mut root = None;
        if let Some(url) = args.repository.optional_url(args.from.as_deref())? {
            let repository = backup::open(url, &args.repository, false, console)?;
            repository.summary(None).await?;
            root = Some((url, repository));
        } else if args.repository.key_file.is_some() {
            return Err(Failure::usage("--key-file needs the repository in --from").into());
        }
        let cluster =
            Remote::open_for(&RemoteArgs { group: None, ..args.remote.clone() }, environment, REQUEST_TIMEOUT)?;
        Ok(Self { args, console, cluster, root })
    }

    /// Sends a member what its last scrub lacked. The lost objects are in `buckets`.
    pub(super) async fn supply(&self, member: &Remote, buckets: &[String]) -> anyhow::Result<Searched> {
        let mut searched = Searched::default();
        let groups = self.cluster.groups().await.unwrap_or_else(|failure| {
            searched.failed.push(format!("the other groups: {failure}"));
            Vec::new()
        });
        if self.root.is_none() && (groups.len() < 2 || buckets.is_empty()) {
            return Ok(searched);
        }
        let (own, mut supplier) = (member.request(|api| api.status()).await?.group, Supplier::begin(member).await?);
        self.search_backups(&mut supplier, own, &groups, &mut searched.failed).await?;
        searched.from_backups = supplier.sent();
        // The bytes pass through this machine, which may be outside the regions of both groups. A plain scrub moves none there.
        let fetches = self.root.is_some() || self.args.accept_loss;
        for group in groups.iter().filter(|group| group.id != own && !buckets.is_empty()) {
            if !supplier.needs_bodies() {
                break;
            }
            let other = self.cluster.for_group(group.id)?;
            let is_offering = if fetches {
                supplier.search_group(&other, buckets).await.map(|()| false)
            } else {
                supplier.may_find_in(&other, buckets).await
            };
            match is_offering {
                Ok(is_offering) => searched.offering.extend(is_offering.then(|| group.name.clone())),
                Err(error) => searched.failed.push(format!("the group {}: {error}", group.name)),
            }
        }
        searched.from_groups = supplier.sent() - searched.from_backups;
        Ok(searched)
    }

    /// Fails if the backups of the member's own group cannot be searched, because only those have its ledger entries, and a loss of
    /// entries is accepted for good.
    async fn search_backups(
        &self,
        supplier: &mut Supplier<'_>,
        own: u32,
        groups: &[GroupName],
        failed: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        let Some((url, root)) = &self.root else { return Ok(()) };
        supplier.search_backups(root, own, backup::spool()?).await?;
        let backups = root.list().await?.0;
        let mut records: Vec<GroupBackup> = recorded_groups(&backups).into_iter().cloned().collect();
        // A group that is backed up by itself is in no backup of the root.
        for GroupName { id, name } in groups {
            if self.args.groups.repository_of(*id, name).is_some() && records.iter().all(|record| record.id != *id) {
                records.push(GroupBackup { id: *id, name: name.clone(), repository: None, backup: None });
            }
        }
        let newest_own = records.iter().position(|record| record.id == own);
        if newest_own.is_none() && backups.last().is_some_and(|backup| backup.group != own) {
            failed.push(format!("the backups of group {own}, which no backup at --from names; add --group-repository"));
            anyhow::ensure!(
                !self.args.accept_loss,
                "no loss was accepted, because these were not searched: {}",
                failed.join("; ")
            );
        }
        for (at, record) in records.iter().enumerate() {
            if record.id != own && !supplier.needs_bodies() {
                continue;
            }
            let search = async {
                let flags = (&self.args.repository, &self.args.groups);
                let (_, repository) = backup::open_group(url, record, flags, false, self.console)?;
                anyhow::Ok(supplier.search_backups(&repository, own, backup::spool()?).await?)
            };
            match search.await {
                Err(error) if newest_own == Some(at) => return Err(error),
                Err(error) => failed.push(format!("the backups of the group {}: {error:#}", record.name)),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}
