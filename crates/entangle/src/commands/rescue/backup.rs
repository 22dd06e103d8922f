//! `entangle cluster rescue --repository`: compares the rescued state with the group's newest backup.

use std::path::{Path, PathBuf};

use recovery::repository::{Beyond, Repository, RepositoryError, beyond_rescue};
use recovery::rescue::Rescued;
use tokio::runtime::Handle;

use super::NAMED_MAX;
use crate::cli::ClusterRescueArgs;
use crate::commands::backup::{open, open_group, recorded_groups};
use crate::commands::folder::show;
use crate::commands::serve::quoted;
use crate::console::{Console, Style, counted, escaped};
use crate::exit::Failure;
use crate::progress::Progress;
use crate::when;

/// The newest backup of the group that is rescued.
#[derive(Clone)]
pub(super) struct NewestBackup {
    url: PathBuf,
    repository: Repository,
    id: String,
}

impl NewestBackup {
    /// Fails on a wrong URL or key before the rescue has copied anything.
    pub(super) async fn find(
        args: &ClusterRescueArgs,
        from_keys: &Path,
        console: Console,
    ) -> anyhow::Result<Option<Self>> {
        let Some(root) = args.access.optional_url(args.repository.as_deref())? else {
            let unused = args.access.key_file.as_ref();
            return unused.map_or(Ok(None), |_| Err(Failure::usage("--key-file needs --repository").into()));
        };
        let config = server::cluster::stored_group(from_keys)?;
        let (mut url, mut repository) = (root.to_owned(), open(root, &args.access, false, console)?);
        let (mut newest, group) = (repository.summary(None).await?, config.group().0);
        if newest.group != group {
            let backups = repository.list().await?.0;
            let record = recorded_groups(&backups).into_iter().find(|record| record.id == group);
            let record = record.ok_or_else(|| RepositoryError::NoGroup(group.to_string()))?;
            (url, repository) = open_group(root, record, (&args.access, &args.groups), false, console)?;
            newest = repository.summary(None).await?;
        }
        if (newest.cluster.as_str(), newest.group) != (config.cluster.to_string().as_str(), group) {
            return Err(Failure::usage(format!(
                "{} holds the backups of group {} of cluster {}, and the member is of group {group} of cluster {}",
                url.display(),
                newest.group,
                newest.cluster,
                config.cluster
            ))
            .into());
        }
        Ok(Some(Self { url, repository, id: newest.id }))
    }

    /// Blocks.
    pub(super) fn compare(
        &self,
        rescued: (&Path, &Rescued),
        runtime: &Handle,
        progress: &mut Progress,
    ) -> Result<Beyond, Failure> {
        beyond_rescue((&self.repository, &self.id), rescued, runtime, &mut |step| show(progress, &step))
            .map_err(|error| Failure::from(&error))
    }

    pub(super) fn describe(&self, compared: &Result<Beyond, Failure>, style: Style) -> String {
        let id = &self.id;
        let beyond = match compared {
            Ok(beyond) if beyond.is_contained => {
                return format!(
                    "\nThe new ledger has every write of the newest backup, {id}. Missing bytes are not compared.\n"
                );
            }
            Ok(beyond) => beyond,
            Err(failure) => {
                let head = style.bad("Not compared:");
                return format!("\n{head} the backup {id} may have writes that the new node lacks: {failure}.\n");
            }
        };
        let mut text = format!(
            "\n{} the backup {id} has writes up to {}, and the new ledger does not continue it. The new node lacks {} of it, \
             and may lack its deletions and its changes to buckets and access keys.\n",
            style.bad("Only in the backup:"),
            when::format(beyond.last_entry_ms),
            counted(beyond.versions, "version", "versions"),
        );
        text.extend(
            beyond.objects.iter().take(NAMED_MAX).map(|object| format!("  {}\n", escaped(&object.to_string()))),
        );
        if beyond.objects.len() > NAMED_MAX {
            text.push_str("  … (--json names up to 10,000)\n");
        }
        let url = quoted(&self.url.display().to_string());
        text + &format!(
            "Either restore that backup instead, or merge its objects once the node serves:\n\n  entangle bucket restore \
             s3://BUCKET --into BUCKET --merge --from {url} --backup {id} --key-file FILE\n\nA merge adds only \
             missing keys. For each key that it lists as having other contents, restore into a new bucket and copy the \
             object from there, before you delete that backup.\n"
        )
    }
}
