//! Asks the other members for an inline body or for ledger rows whose local copy is damaged. Calls block.

use core::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use catalog::query::InlineBody;
use ledger::tree::leaf_hash;
use minicbor::bytes::ByteVec;
use store::log::LogRow;
use tokio::runtime::Handle;

use super::Links;
use super::requests::{Ask, Raw, Request, Response};
use crate::host::lifetime::block_on;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct Spares {
    links: Arc<Links>,
    runtime: Handle,
}

impl Spares {
    /// Call it inside a runtime.
    pub(crate) fn new(links: Arc<Links>) -> Self {
        Self { links, runtime: Handle::current() }
    }

    /// The body from the nearest member whose copy matches the digest.
    pub(crate) fn inline_body(&self, body: InlineBody) -> Option<Bytes> {
        self.responses(Request::inline_body(body.key.to_vec().into()))
            .map(|Raw(bytes)| bytes)
            .find(|bytes| *blake3::hash(bytes).as_bytes() == body.digest)
    }

    /// The rows of a range within one tile, as each member has them. The caller checks them.
    pub(crate) fn ledger_rows(&self, range: Range<u64>) -> impl Iterator<Item = Vec<LogRow>> + use<> {
        let row = |(entry, side): (ByteVec, ByteVec)| {
            let entry: [u8; ledger::Entry::LEN] = entry.as_slice().try_into().ok()?;
            Some(LogRow { leaf: leaf_hash(&entry), entry, side: Vec::from(side).into() })
        };
        self.responses(Request::ledger_rows(range.start, range.end))
            .filter_map(move |rows| rows.into_iter().map(row).collect::<Option<Vec<_>>>())
            .filter(move |rows| rows.len() as u64 == range.end - range.start)
    }

    /// Asks one member after the other, as far as the iterator is consumed.
    fn responses<T: Response>(&self, request: Ask<T>) -> impl Iterator<Item = T> + use<T> {
        let (request, runtime) = (Arc::new(request), self.runtime.clone());
        self.links.nearest_first().into_iter().filter_map(move |link| {
            let request = request.clone();
            block_on(&runtime, REQUEST_TIMEOUT, async move { request.send_untimed(link.as_ref()).await })?.ok()
        })
    }
}
