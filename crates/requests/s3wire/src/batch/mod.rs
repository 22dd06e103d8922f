//! Batch streams: many small requests share one stream to a member, and their replies return in any order
//! (`docs/internals/formats/gateway.md`).
//!
//! A request crosses with its whole head and body, so the member verifies the client's signature as on its own port. The member
//! saves the system calls, the wake-ups and the HTTP framing of each request. Its side is in `frontend::forwarded`.

mod message;
mod reader;
mod sender;

pub use message::{Malformed, Reply, Ticket, decode_request};
pub use reader::MessageReader;
pub use sender::{BatchCounters, BatchSender, Outcome};

/// The version of batch streams that a member announces in its heartbeats.
pub const VERSION: u32 = 1;
/// The first byte of a batch stream.
pub const BATCH_MARK: u8 = 1;
/// The first byte of a stream that collects a parked response.
pub const COLLECT_MARK: u8 = 2;
/// Bytes of a body in a message.
pub const BODY_LEN_MAX: usize = 128 * 1024;
/// Bytes of a message.
pub const MESSAGE_LEN_MAX: usize = 512 * 1024;
/// The sum of [`window_cost`] over the requests of one stream that have no reply yet.
pub const WINDOW_LEN: usize = 8 * 1024 * 1024;

/// The share of [`WINDOW_LEN`] that a request takes. The minimum limits a stream to 2,048 requests.
#[must_use]
pub fn window_cost(message_len: usize) -> usize {
    message_len.max(4096)
}
