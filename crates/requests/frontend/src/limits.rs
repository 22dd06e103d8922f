//! Limits of the request pipeline, the access log and the witness port.

use std::time::Duration;

/// Connections served at once on the port of a witness.
pub const WITNESS_CONNECTIONS_MAX: usize = 256;
/// Bytes of all request documents in memory, including their parsed form. Beyond this, requests get `SlowDown`.
pub const DOCUMENTS_LEN_MAX: usize = 128 * 1024 * 1024;
/// Bytes of the document of an anonymous request: tags or an ACL.
pub const ANONYMOUS_DOCUMENT_LEN_MAX: usize = 64 * 1024;
/// Bytes of the documents of all anonymous requests in memory together, in addition to [`DOCUMENTS_LEN_MAX`].
pub const ANONYMOUS_DOCUMENTS_LEN_MAX: usize = 16 * 1024 * 1024;
/// Time after which a copy or a completion sends the status 200 and keeps its connection alive.
pub const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(10);
/// How many times longer a client waits for that status if it may overlook an error after it. By default, a write has then timed out
/// with its real status, and the usual read timeout of 60 s has not passed.
pub const KEEP_ALIVE_DELAY_FACTOR: u32 = 5;
/// Time between the spaces that keep such a connection alive.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Estimated bytes of memory for each parsed tag of an XML document.
pub const TAG_HELD_LEN: usize = 128;
/// Tags of an XML document. A completion of 10,000 parts has about 80,000.
pub const TAGS_MAX: usize = 512 * 1024;
/// Lines of the access log that wait for the disk; more are dropped.
pub const ACCESS_LOG_LINES_MAX: usize = 8192;
/// Bytes of a path or a header in the access log; the rest is cut off.
pub const ACCESS_LOG_TEXT_LEN_MAX: usize = 2048;
/// Batch streams of one gateway's connection. A gateway uses one, and a second one while the first closes.
pub const BATCH_STREAMS_MAX: usize = 4;
/// The share of a batch stream's window that one task serves: 32 small requests. More requests run on other threads.
pub const BATCH_TASK_LEN_MAX: usize = 128 * 1024;
/// Bytes of unsent replies at which a batch stream starts no more requests.
pub const BATCH_BACKLOG_LEN_MAX: usize = 1024 * 1024;
/// Time that a long response waits for its gateway to collect it.
pub const PARKED_TIMEOUT: Duration = Duration::from_secs(10);
/// The S3 port serves this many times as many connections at once as the website port.
pub const WEBSITE_CONNECTIONS_DIVISOR: usize = 4;
/// Bytes of the request bodies that a node holds while it finds their groups and forwards them.
pub const FORWARDED_LEN_MAX: usize = 64 * 1024 * 1024;
/// Bytes of that memory that one forwarded request counts as, at most. The rest of its body is streamed.
pub const FORWARDED_HELD_LEN: u32 = 256 * 1024;
/// Time that a request waits for that memory before it gets `SlowDown`.
pub const FORWARDED_MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a request follows the route of a bucket that is being created, handed over or deleted.
pub const REROUTE_TIMEOUT: Duration = Duration::from_secs(5);
