//! Finds the backups of the groups that hold a bucket's objects.

use recovery::repository::{BackupBucket, GroupBackup, Repository, RepositoryError};
use types::GroupId;

use crate::cli::BucketRestoreArgs;
use crate::commands::backup::open_group;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::when;

/// What was read beside the backup that the user has named.
#[derive(Default)]
pub(super) struct Others {
    pub(super) repositories: Vec<Repository>,
    pub(super) warnings: Vec<String>,
    /// Some shards of the bucket are not restored.
    pub(super) lacks_shards: bool,
    /// A group failed in the backup, and its newest backup stands in.
    pub(super) has_substitute: bool,
}

/// Adds the backups that were taken together with that of the root. A backup of any other group names none.
pub(super) async fn add_all(
    source: &mut BackupBucket,
    bucket: &str,
    args: &BucketRestoreArgs,
    console: Console,
) -> anyhow::Result<Others> {
    let (mut others, absent) = (Others::default(), source.absent_groups());
    let mut records = source.backup.other_groups.clone();
    let unrecorded: Vec<u32> =
        absent.iter().map(|group| group.0).filter(|id| records.iter().all(|record| record.id != *id)).collect();
    let by_number = |id: &u32| GroupBackup { id: *id, name: id.to_string(), repository: None, backup: None };
    records.extend(unrecorded.iter().map(by_number));
    args.groups.check(records.iter().map(|record| (record.id, record.name.as_str())))?;
    for record in records.iter().filter(|record| absent.contains(&GroupId(record.id))) {
        let (group, name) = (GroupId(record.id), &record.name);
        if unrecorded.contains(&record.id) && args.groups.repository_of(record.id, name).is_none() {
            if !source.settings.row.route().is_some_and(|route| route.has(GroupId(source.backup.group))) {
                return Err(RepositoryError::Elsewhere(bucket.to_owned(), group).into());
            }
            others.lacks_shards = true;
            others.warnings.push(format!(
                "the keys in group {group} are not restored; name its repository with --group-repository {group}=URL"
            ));
            continue;
        }
        if record.backup.is_none() && !unrecorded.contains(&record.id) {
            if let Some(id) = &args.backup {
                let sentence = format!(
                    "the group {name} failed when the backup {id} was taken; choose another from `entangle backup list`"
                );
                return Err(Failure::new(Exit::NotFound, sentence).into());
            }
            others.has_substitute = true;
        }
        let root = args.repository.url(args.from.as_deref())?;
        let (_, repository) = open_group(root, record, (&args.repository, &args.groups), false, console)?;
        let added =
            source.add_group(group, &repository, record.backup.as_deref(), crate::commands::backup::spool()?).await?;
        match added {
            None => {
                others.lacks_shards = true;
                others.warnings.push(format!("the backup of group {name} does not have the bucket yet"));
            }
            Some(backup) if record.backup.is_none() => others.warnings.push(format!(
                "the keys in group {name} come from its newest backup, taken at {}",
                when::format(backup.created_ms)
            )),
            Some(_) => {}
        }
        others.repositories.push(repository);
    }
    Ok(others)
}
