//! Supervises the threads that a node cannot run without: the loop of either engine, and the sealer.

use std::sync::Arc;

use crate::error::{StartError, StopReason, WriteError};
use crate::group::handle::Group;
use crate::group::inbox::Event;

/// Starts the loop or the sealer. The node fails if it panics, and waits for it when it is shut down.
pub(crate) fn spawn_thread(
    group: &Arc<Group>,
    name: &str,
    run: impl FnOnce() + Send + 'static,
) -> Result<(), StartError> {
    let watch = PanicWatch(group.clone());
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _watch = watch;
        run();
    });
    let thread = spawned.map_err(|source| StartError::Io { path: group.host.config.data.clone(), source })?;
    group.host.lifetime.add_thread(thread);
    Ok(())
}

/// The loop has ended, in order or for a reason: closes its inbox, and refuses what is left there. Gives the error for all others
/// who wait.
pub(crate) fn end_loop(group: &Group, served: Result<(), StopReason>) -> WriteError {
    if let Err(reason) = served {
        if reason != StopReason::Removed {
            tracing::error!(%reason, "the node is stopping");
        }
        group.fail(reason);
    }
    let end = group.host.stop_error();
    for submitted in group.inbox.close() {
        submitted.refuse(end.clone());
    }
    end
}

/// Held by a thread that the node cannot do without: if it panics, the node has failed, and says so to whoever waits.
struct PanicWatch(Arc<Group>);

impl Drop for PanicWatch {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(StopReason::Panicked);
            // Either of the two ends the other; what waits to be taken up is answered by being dropped.
            self.0.inbox.tell(Event::SealingFailed);
            drop(self.0.inbox.close());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use types::command::CreateBucket;
    use types::{Op, Outcome};

    use super::*;
    use crate::{Node, NodeConfig, Wait, WriteRequest, Written};

    const PATIENCE: Duration = Duration::from_secs(20);

    async fn create_bucket(node: &Node, bucket: &str) -> Result<Written, WriteError> {
        let op = Op::CreateBucket(CreateBucket { bucket: bucket.to_owned(), region: None, ..CreateBucket::default() });
        let written = node.write(WriteRequest {
            principal: "tester".to_owned(),
            request: None,
            op,
            wait: Wait::Commit,
            judged: Vec::new(),
        });
        tokio::time::timeout(PATIENCE, written).await.expect("it is answered")
    }

    fn start(folder: &tempfile::TempDir) -> Node {
        let mut config = NodeConfig::new(folder.path().join("data"));
        config.reserve_len = 0;
        Node::start(config).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thread_that_panics_fails_the_node_and_ends_the_others() {
        let folder = tempfile::tempdir().unwrap();
        let node = start(&folder);
        create_bucket(&node, "before").await.unwrap();
        let watch = PanicWatch(node.group().clone());
        let panicked = std::thread::spawn(move || {
            let _watch = watch;
            panic!("a test's");
        });
        assert!(panicked.join().is_err());
        let reason = tokio::time::timeout(PATIENCE, node.failed()).await.expect("it fails at once");
        assert_eq!(reason, StopReason::Panicked);
        assert!(matches!(node.ready(), Err(WriteError::Failed(_))), "{:?}", node.ready());
        let refused = create_bucket(&node, "after").await;
        assert!(matches!(refused, Err(WriteError::Failed(_))), "{:?}", refused.map(|written| written.outcome));
        tokio::time::timeout(PATIENCE, node.shutdown()).await.expect("its threads have ended");
        drop(node);
        // What was acknowledged is there.
        let node = start(&folder);
        let again = create_bucket(&node, "before").await.unwrap();
        assert!(matches!(again.outcome, Outcome::Refused(_)), "{:?}", again.outcome);
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thread_that_ends_in_order_fails_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let node = start(&folder);
        let watch = PanicWatch(node.group().clone());
        std::thread::spawn(move || drop(watch)).join().unwrap();
        create_bucket(&node, "after").await.unwrap();
        node.shutdown().await;
    }
}
