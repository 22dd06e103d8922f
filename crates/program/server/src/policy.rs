//! The policy file in the keys directory, which verifiers on this machine trust by default.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::Node;

use crate::error::ServerError;

/// Name of the policy file in the keys directory.
pub const POLICY_FILE: &str = "policy";
/// Between two looks at whether nodes have come whose keys the policy names.
const POLICY_EVERY: Duration = Duration::from_secs(2);

/// Keeps the policy file up to date until the node ends.
pub(crate) async fn follow(keys: PathBuf, node: Node) {
    let (mut written, mut epoch) = (String::new(), None);
    loop {
        tokio::select! {
            _ = node.failed() => return,
            // A copy of the file from the previous epoch would reject checkpoints that a new member has signed.
            next = node.next_policy_epoch(epoch) => epoch = next,
            () = tokio::time::sleep(POLICY_EVERY) => {}
        }
        let policy = node.policy();
        if policy != written
            && let Err(error) = write(&keys, &policy)
        {
            node.job_failed(&error);
        } else {
            written = policy;
            node.job_succeeded();
        }
    }
}

/// Writes the policy beside the keys, whole or not at all, if it is not there as it should be.
pub(crate) fn write(keys: &Path, policy: &str) -> Result<(), ServerError> {
    let path = keys.join(POLICY_FILE);
    if fs::read(&path).is_ok_and(|found| found == policy.as_bytes()) {
        return Ok(());
    }
    let written = files::replace(&path, &keys.join("policy.partial"), policy.as_bytes(), files::Readers::Any);
    written.map_err(|error| ServerError::PolicyFile(path, error))
}
