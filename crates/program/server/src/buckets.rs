//! Creates the buckets that a server is configured to have.

use std::time::Duration;

use node::pacing::Backoff;
use node::{Node, Wait, WriteError, WriteRequest};
use types::command::CreateBucket;
use types::groups::GroupRefusal;
use types::{Op, Outcome, Refusal};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Each refused attempt is a write.
const RETRY_REFUSED: Backoff = Backoff::new(RETRY_INTERVAL, Duration::from_secs(60));

/// Tries once to create those of `names` that do not exist. Returns whether all exist now.
pub(crate) async fn create_all(node: &Node, names: &[String]) -> bool {
    create(node, names).await.is_ok_and(|refused| refused.is_empty())
}

/// Tries until all exist, once the node is ready, which in a cluster needs a quorum.
pub(crate) async fn create_when_ready(node: Node, mut names: Vec<String>) {
    let mut refusals = 0;
    loop {
        while let Err(reason) = node.ready() {
            node.job_waits(&reason);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        match create(&node, &names).await {
            Ok(refused) => {
                let Some((name, refusal)) = refused.first() else { return };
                let text = format!("the bucket {name} was not created: {refusal:?}");
                match refusal {
                    Refusal::Group(GroupRefusal::Unreachable) => node.job_waits(&text),
                    _ => node.job_failed(&text),
                }
                // A user may delete the others meanwhile.
                names = refused.into_iter().map(|(name, _)| name).collect();
                refusals += 1;
            }
            Err(error) => node.job_write_failed(error),
        }
        tokio::time::sleep(RETRY_REFUSED.pause(refusals)).await;
    }
}

/// Returns the buckets that were refused.
async fn create(node: &Node, names: &[String]) -> Result<Vec<(String, Refusal)>, WriteError> {
    let mut refused = Vec::new();
    for name in names.iter().filter(|name| !matches!(node.bucket(name), Ok(Some(_)))) {
        let op = Op::CreateBucket(CreateBucket { bucket: name.clone(), ..CreateBucket::default() });
        let request =
            WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
        match node.write(request).await?.outcome {
            // Another node may have created it meanwhile.
            Outcome::Refused(_) if matches!(node.bucket(name), Ok(Some(_))) => {}
            // Outside the root, only the buckets of the node's own group are known.
            Outcome::Refused(Refusal::BucketAlreadyExists | Refusal::BucketAlreadyOwnedByYou) => {}
            Outcome::Refused(refusal) => refused.push((name.clone(), refusal)),
            _ => tracing::info!(bucket = name, "bucket created"),
        }
    }
    Ok(refused)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use node::NodeConfig;
    use testkit::wait::until;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_refused_bucket_is_a_failure_and_the_others_are_created() {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::start(NodeConfig { reserve_len: 0, ..NodeConfig::new(folder.path().join("data")) }).unwrap();
        let work = |node| create_when_ready(node, vec![String::new(), "photos".to_owned()]);
        let task = tokio::spawn(node.run_job("first-buckets", work));
        until(async || node.jobs().iter().any(|job| job.name == "first-buckets" && job.failures > 1)).await;
        until(async || matches!(node.bucket("photos"), Ok(Some(_)))).await;
        task.abort();
        node.shutdown().await;
    }
}
