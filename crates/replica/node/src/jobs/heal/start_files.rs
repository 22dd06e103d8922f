//! Checks the small files of the data and keys directories, which only a start reads.

use std::fs;
use std::path::PathBuf;

use store::vault::{Vault, VaultError};
use types::sign::Signer as _;

use super::{Pass, SECOND_LOOK_AFTER};
use crate::error::StartError;
use crate::group::handle::Group;
use crate::host::Host;
use crate::host::epochs::{EpochFolders, FIRST};
use crate::host::folder::{StateFolder, write_durably};
use crate::host::keys::{RotatedKeys, open_node_key, read_cluster_key};
use crate::host::lifetime::{Stopping, blocking};

pub(super) async fn heal(pass: &mut Pass) -> Result<(), Stopping> {
    let group = pass.group.clone();
    let work = move || {
        if changed_files(&group).is_empty() && other_problems(&group).is_empty() {
            return (0, Vec::new(), false);
        }
        std::thread::sleep(SECOND_LOOK_AFTER);
        let (mut repaired, mut problems) = (0, Vec::new());
        for (path, bytes) in changed_files(&group) {
            match write_durably(&path, &bytes) {
                Ok(()) => repaired += 1,
                Err(error) => problems.push(format!("{} is damaged, and cannot be written: {error}", path.display())),
            }
        }
        problems.extend(other_problems(&group));
        // An empty mount point lacks the marker of the chunk store, and says nothing about the store's files.
        let layout = Vault::check_layout(&group.host.config.data.join("vault"));
        let is_only_unmounted = problems.len() == 1 && matches!(layout, Err(VaultError::Missing(_)));
        (repaired, problems, is_only_unmounted)
    };
    let (repaired, problems, is_only_unmounted) = blocking(work).await?;
    pass.report.damaged += repaired + problems.len() as u64;
    pass.report.repaired += repaired;
    if is_only_unmounted {
        pass.next_is_unreadable();
    }
    if !problems.is_empty() {
        pass.unrepaired("the startup files".to_owned());
    }
    pass.report.problems.extend(problems.iter().map(|problem| format!("its next start would fail: {problem}")));
    Ok(())
}

/// The files whose content is fixed and differs on the disk, each with the right content.
fn changed_files(group: &Group) -> Vec<(PathBuf, Vec<u8>)> {
    let (data, membership) = (&group.host.config.data, group.members.current());
    let mut files = vec![
        (data.join("format"), group.host.format(group.identity.group).into_bytes()),
        (data.join("cluster"), format!("{}\n", group.identity.genesis.cluster).into_bytes()),
    ];
    let journal = EpochFolders::new(data).journal(membership.epoch);
    if membership.epoch != FIRST && journal.exists() {
        files.push((journal.with_file_name("membership"), membership.to_bytes()));
    }
    files.retain(|(path, bytes)| !fs::read(path).is_ok_and(|found| found == *bytes));
    files
}

/// Damage that needs an operator: the node may be changing these files, or does not keep their content in memory.
fn other_problems(group: &Group) -> Vec<String> {
    let (data, number) = (&group.host.config.data, group.state.folder().number());
    let (epochs, mut problems) = (EpochFolders::new(data), Vec::new());
    if !StateFolder::current(data).is_ok_and(|named| named.number() == number) {
        problems.push(format!("{} is wrong; write {number} into that file", data.join("state.current").display()));
    }
    match epochs.list().and_then(|_| epochs.over()) {
        Ok(over) if over < group.members.current().epoch => {}
        Ok(_) => problems.push(format!("{} is wrong; replace this member", data.join("epochs/over").display())),
        Err(error) => problems.push(error.to_string()),
    }
    problems.extend(Vault::check_layout(&data.join("vault")).err().map(|error| error.to_string()));
    problems.extend(check_keys(&group.host).err().map(|error| error.to_string()));
    let of_server = group.blobs.health.metadata.lock().start_check;
    problems.extend(of_server.and_then(|check| check(&group.host.config.keys).err()));
    problems
}

fn check_keys(host: &Host) -> Result<(), StartError> {
    let path = &host.config.keys;
    let (first, rotated) = (read_cluster_key(path)?, RotatedKeys::read(path)?);
    if open_node_key(path, false)?.public_key() == host.keys.node.public_key()
        && host.keys.cluster.is_covered_by(&first, rotated.cluster_keys())
    {
        return Ok(());
    }
    let reason =
        "holds other keys than the node is using; restore its files from a copy, or replace this member".to_owned();
    Err(StartError::Key { path: path.clone(), reason })
}
