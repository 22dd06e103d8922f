//! Limits of the S3 operations.

use std::time::Duration;

/// Long bodies that come at once by presigned URLs or without a signature. The other places stay for those who have an access key.
pub const UNTRUSTED_UPLOADS_MAX: usize = types::limits::BODIES_MAX / 2;
/// Bytes of all long bodies that were read to be sent and wait for their clients to take them; who finds no room waits, and gets `SlowDown`.
pub const SENDING_LEN_MAX: usize = 2 * 1024 * 1024 * 1024;
/// Bytes that one of them holds: the chunk that is sent, and the next one.
pub const SENT_HELD_LEN: u32 = 8 * 1024 * 1024;
/// Time that a request waits for its part of [`SENDING_LEN_MAX`].
pub const SEND_ROOM_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of the lifecycles of buckets that are kept decoded.
pub const LIFECYCLE_CACHE_LEN_MAX: usize = 16 * 1024 * 1024;
/// Bytes of a bucket policy (AWS).
pub const POLICY_LEN_MAX: usize = 20 * 1024;
/// Bytes of a CORS configuration (AWS).
pub const CORS_LEN_MAX: usize = 64 * 1024;
/// Tags of a bucket (AWS).
pub const BUCKET_TAGS_MAX: usize = 50;
