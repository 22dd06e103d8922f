//! Checks the node's disks, logs changes of their health, and moves files between them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use store::vault::{DiskCondition, FailureDomain, Vault};

use super::background::Background;
use crate::group::handle::Group;
use crate::group::repair::while_running;
use crate::host::clock::poll_pause;
use crate::host::disks;
use crate::host::lifetime::blocking;

const TICK: Duration = Duration::from_millis(500);
/// Between two passes when nothing has changed. They find what a write left in the data directory as the first disk was added.
const MOVE_EVERY: Duration = Duration::from_secs(3600);
/// The shortest pause after a pass that left files behind.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The disks and their faults. A change calls for a pass of moves, and for a repair pass.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct DiskSituation {
    changes: u64,
    faults: Vec<(PathBuf, DiskCondition)>,
}

impl DiskSituation {
    pub(super) fn of(vault: &Vault) -> Self {
        let faulty = vault.disks().into_iter().filter(|disk| disk.problem.is_some());
        Self { changes: vault.disk_changes(), faults: faulty.map(|disk| (disk.path, disk.condition)).collect() }
    }

    pub(super) fn has_more_faults_than(&self, earlier: &Self) -> bool {
        self.faults.len() > earlier.faults.len()
    }
}

pub(super) fn spawn(group: &Arc<Group>) {
    tokio::spawn(watch(Background::of(group)));
    tokio::spawn(move_files(Background::of(group)));
    if !group.host.config.disks.is_empty() && !may_have_disks(group) {
        tracing::warn!(
            "--disk takes effect after `entangle cluster upgrade`; until then bodies go to the data directory"
        );
        tokio::spawn(add_after_upgrade(Background::of(group)));
    }
}

fn may_have_disks(group: &Group) -> bool {
    disks::may_have_disks(&group.blobs.vault, &group.members.current(), group.identity.replica)
}

async fn add_after_upgrade(background: Background) -> Option<()> {
    while !may_have_disks(background.begin()?.as_ref()) {
        poll_pause(TICK).await;
    }
    let group = background.begin()?;
    if let Err(error) = blocking(move || disks::configure(&group.blobs.vault, &group.host.config.disks)).await.ok()? {
        tracing::error!(%error, "a disk was not added; correct this, and run `entangle disk add`");
    }
    Some(())
}

async fn watch(background: Background) -> Option<()> {
    let mut known = BTreeMap::new();
    loop {
        {
            let group = background.begin()?;
            let disks = group.blobs.vault.disks();
            for status in disks.iter().filter(|status| known.get(&status.path) != Some(&status.condition)) {
                let (disk, state) = (&status.path, status.condition.name());
                match (&status.problem, &status.shares_file_system_with) {
                    (Some(problem), _) => tracing::error!(?disk, state, problem, "a disk takes no writes"),
                    (None, _) if status.condition == DiskCondition::Full => tracing::warn!(?disk, "a disk is full"),
                    (None, Some(other)) => {
                        tracing::warn!(?disk, ?other, "a disk is online, but shares its file system; is it mounted?");
                    }
                    (None, None) => tracing::info!(?disk, "a disk is online"),
                }
            }
            known = disks.into_iter().map(|status| (status.path, status.condition)).collect();
            group.blobs.vault.check_disks();
        }
        poll_pause(TICK).await;
    }
}

async fn move_files(background: Background) -> Option<()> {
    let (mut known, mut due) = (None, Instant::now());
    loop {
        poll_pause(TICK).await;
        let group = background.begin()?;
        let (vault, began) = (&group.blobs.vault, Instant::now());
        let has_codes = !group.blobs.vaults().is_ok_and(|vaults| vaults.row.codes().is_empty());
        let is_single_node = group.members.current().members.len() == 1;
        let domain = if is_single_node && has_codes { FailureDomain::Disk } else { FailureDomain::Member };
        let situation = Some((DiskSituation::of(vault), domain));
        if vault.disks().is_empty() || (situation == known && began < due) {
            continue;
        }
        let pass = Box::pin(vault.move_files(group.host.config.storage.rate, domain));
        let is_finished = match while_running(&group.host, pass).await.ok()? {
            Ok(moved) => {
                moved.damaged.iter().for_each(|chunk| group.blobs.health.suspect_index(*chunk));
                if moved.files > 0 {
                    tracing::info!(
                        files = moved.files,
                        bytes = moved.len,
                        left = moved.stuck,
                        "moved files between disks"
                    );
                }
                moved.stuck == 0
                    && vault.disks().iter().all(|disk| disk.drain.as_ref().is_none_or(|drain| drain.is_done))
            }
            Err(error) => {
                tracing::warn!(%error, "files were not moved between disks; this will be tried again");
                false
            }
        };
        // A pass that cannot finish must not keep the disks listing without a pause.
        let pause = if is_finished { MOVE_EVERY } else { (began.elapsed() * 10).clamp(RETRY_AFTER, MOVE_EVERY) };
        (known, due) = (situation, Instant::now() + pause);
    }
}
