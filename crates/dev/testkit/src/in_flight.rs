//! Brings a write whose body is in flight into the undecided state, and keeps it there.

use std::time::Duration;

use tokio::time::timeout;
use types::Op;
use types::command::Condition;

use crate::cluster::Group;
use crate::requests::{bytes, put_op, write};
use crate::{disk, wait};

/// The ways that would carry the votes on a command of member 1.
pub const VOTES: [(u32, u32); 4] = [(2, 1), (3, 1), (2, 3), (3, 2)];
/// Below the timeout of a write.
const ATTEMPT_TIME: Duration = Duration::from_secs(15);

/// The body of [`undecided_put`].
#[must_use]
pub fn body() -> Vec<u8> {
    bytes(1, 200 << 10)
}

/// Starts a group of three, and begins a put to `photos/key` at member 1. `overwrite` is a small body that follows it under the same
/// key. Returns once all members have journaled the commands. The large body stays at member 1, and the ways in [`VOTES`] are held, so
/// neither command can be decided.
///
/// On a busy machine a put may wait for its body instead of being proposed. The attempt is then repeated with a new group.
pub async fn undecided_put(start: impl AsyncFn() -> Group, overwrite: Option<&[u8]>) -> Group {
    let attempt = async || {
        let group = start().await;
        if timeout(ATTEMPT_TIME, propose(&group, overwrite)).await.is_ok() {
            return Some(group);
        }
        group.stop().await;
        None
    };
    wait::within(wait::LIMIT, attempt).await
}

async fn propose(group: &Group, overwrite: Option<&[u8]>) {
    let node = group.node(1);
    [2, 3].into_iter().for_each(|to| group.net.hold_bodies(1, to, true));
    let large = marked(group, &body(), "test/large").await;
    VOTES.into_iter().for_each(|(from, to)| group.net.hold(from, to, true));
    let second = async {
        let Some(overwrite) = overwrite else { return core::future::pending().await };
        journaled(group, &[1], "test/large").await;
        write(node, marked(group, overwrite, "test/small").await).await
    };
    let arrived = async {
        journaled(group, &[2, 3], "test/large").await;
        if overwrite.is_some() {
            journaled(group, &[2, 3], "test/small").await;
        }
    };
    tokio::select! {
        written = write(node, large) => panic!("the write has ended without its body: {written:?}"),
        written = second => panic!("the write has ended without votes: {written:?}"),
        () = arrived => {}
    }
}

/// A put whose content type is `mark`.
async fn marked(group: &Group, body: &[u8], mark: &str) -> Op {
    let op = put_op(group.node(1), "photos", "key", body, Condition::default()).await;
    let Op::PutObject(mut put) = op else { unreachable!("it is a put") };
    put.metadata.content_type = Some(mark.to_owned());
    Op::PutObject(put)
}

async fn journaled(group: &Group, members: &[u32], mark: &str) {
    let has_mark = |member: &u32| !disk::find(&group.folder().join(member.to_string()), &[mark]).is_empty();
    wait::eventually(async || wait::ensure(members.iter().all(has_mark), mark)).await;
}
