//! Creates the buckets that a server is configured to have.

use std::time::Duration;

use node::{Node, Wait, WriteError, WriteRequest};
use types::command::CreateBucket;
use types::{Op, Outcome, Refusal};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Creates those of `names` that do not exist.
pub(crate) async fn create(node: &Node, names: &[String]) -> Result<(), WriteError> {
    for name in names.iter().filter(|name| !matches!(node.bucket(name), Ok(Some(_)))) {
        let op = Op::CreateBucket(CreateBucket { bucket: name.clone(), ..CreateBucket::default() });
        let request =
            WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
        match node.write(request).await?.outcome {
            // Another node may have created it meanwhile.
            Outcome::Refused(_) if matches!(node.bucket(name), Ok(Some(_))) => {}
            // Outside the root, only the buckets of the node's own group are known.
            Outcome::Refused(Refusal::BucketAlreadyExists | Refusal::BucketAlreadyOwnedByYou) => {}
            Outcome::Refused(refusal) => tracing::error!(bucket = name, ?refusal, "the bucket was not created"),
            _ => tracing::info!(bucket = name, "bucket created"),
        }
    }
    Ok(())
}

/// The same once the node is ready, which in a cluster needs a quorum.
pub(crate) async fn create_when_ready(node: Node, names: Vec<String>) {
    while node.ready().is_err() || create(&node, &names).await.is_err() {
        node.job_waits(&"the cluster does not accept the buckets yet");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
