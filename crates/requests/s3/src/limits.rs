//! Limits of the S3 operations.

use std::time::Duration;

/// Concurrent large uploads that are anonymous or presigned. The other upload slots are reserved for clients with an access key.
pub const UNTRUSTED_UPLOADS_MAX: usize = types::limits::BODIES_MAX / 2;
/// Bytes of all large response bodies that wait for their clients. A request that finds this used up waits, and then gets `SlowDown`.
pub const SENDING_LEN_MAX: usize = 2 * 1024 * 1024 * 1024;
/// Bytes that one such body holds: the chunk that is being sent, and the next one.
pub const SENT_HELD_LEN: u32 = 8 * 1024 * 1024;
/// Time that a request waits for its part of [`SENDING_LEN_MAX`].
pub const SEND_MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of the cache of decoded lifecycle configurations.
pub const LIFECYCLE_CACHE_LEN_MAX: usize = 16 * 1024 * 1024;
/// Warnings in the response to PutBucketPolicy. Proxies refuse a response head of more than a few kilobytes.
pub const WARNING_HEADERS_MAX: usize = 4;
/// Bytes of a CORS configuration (AWS).
pub const CORS_LEN_MAX: usize = 64 * 1024;
/// Time after which a new bucket avoids a group that has not responded.
pub const GROUP_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Tags of a bucket (AWS).
pub const BUCKET_TAGS_MAX: usize = 50;
/// Event names in one listening call.
pub const LISTEN_EVENTS_MAX: usize = 32;
/// Time without an event after which a listener gets a heartbeat.
pub const LISTEN_HEARTBEAT: Duration = Duration::from_secs(5);
/// Bytes of a website configuration (AWS).
pub const WEBSITE_LEN_MAX: usize = 128 * 1024;
/// Routing rules of a website (AWS).
pub const ROUTING_RULES_MAX: usize = 50;
/// Bytes of the cache of decoded website configurations.
pub const WEBSITE_CACHE_LEN_MAX: usize = 4 * 1024 * 1024;
/// Bytes of the row that another group sends with the source of a copy.
pub const SOURCE_ROW_LEN_MAX: usize = 1024 * 1024;
