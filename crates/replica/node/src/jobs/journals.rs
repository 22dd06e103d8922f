//! Has the journals trimmed now, for an erasure or to get rid of a damaged segment.

use std::sync::Arc;
use std::time::Duration;

use types::Op;

use super::runner;
use crate::group::handle::Group;
use crate::group::inbox::Event;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::progress;
use crate::net::requests::Request;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A journal is trimmed behind something that came later, which an idle group has not, and once enough members have stored that.
pub(super) async fn ask_to_trim(group: &Arc<Group>) {
    let (principal, request, judged) = (String::new(), None, Vec::new());
    let barrier = WriteRequest { principal, request, op: Op::Barrier, wait: Wait::Included, judged };
    // Where it fails, the next pass asks again.
    let _ = tokio::time::timeout(TIMEOUT, group.writes.write(barrier)).await;
    group.inbox.tell(Event::Store);
    for link in group.links.nearest_first() {
        // Who has an older build refuses, and stores it within a minute.
        runner::once(group, "journal-trim", |_| async move {
            progress::waiting("a member has not responded", Request::store().send_untimed(link.as_ref())).await.is_ok()
        });
    }
}
