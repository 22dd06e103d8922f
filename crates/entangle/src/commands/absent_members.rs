//! Finds the members of this host's cluster file that the cluster lacks. Health knows only those that have joined.

use std::time::Duration;

use crate::remote::Remote;
use crate::settings::cluster_file::ClusterFile;

/// `status` must respond while the root group does not.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The warning of `status`, if there is one.
pub(super) async fn warning(root: &Remote, file: Option<&ClusterFile>) -> Option<String> {
    let file = file?;
    let Ok(Ok(listed)) = tokio::time::timeout(TIMEOUT, root.client.api().members()).await else {
        return Some("the members could not be compared with the cluster file; try again".to_owned());
    };
    let members: Vec<&str> = listed.nodes.iter().filter(|node| node.member).map(|node| node.name.as_str()).collect();
    let names = names(file, &members);
    (!names.is_empty()).then(|| {
        format!("in the cluster file, but not members: {}; `entangle up` prints their lines", names.join(", "))
    })
}

/// The names in the file that are not among `members`.
pub(super) fn names(file: &ClusterFile, members: &[&str]) -> Vec<String> {
    file.members.iter().map(|member| member.name.clone()).filter(|name| !members.contains(&name.as_str())).collect()
}
