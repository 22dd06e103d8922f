//! Limits of request bodies.

use std::time::Duration;

/// Bytes of a refused body that are read and dropped, so that the client sees the response.
pub const REFUSED_BODY_LEN_MAX: u64 = 16 * 1024 * 1024;
/// Time that is spent on reading and dropping a refused body.
pub const REFUSED_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a byte after which the rest of a refused body is not waited for.
pub const REFUSED_BODY_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Bodies up to this many bytes need no reservation: the memory budget allows for them in each connection.
pub const UNRESERVED_LEN_MAX: u64 = 16 * 1024;
/// Bytes of an XML or JSON request body.
pub const DOCUMENT_LEN_MAX: usize = 8 * 1024 * 1024;
/// Fields of a form upload before the file.
pub const FORM_FIELDS_MAX: usize = 128;
/// Bytes of a form upload before the content of the file (AWS: 20 KB).
pub const FORM_FIELDS_LEN_MAX: usize = 32 * 1024;
/// Bytes of a body that are handed to the hashing threads at a time. Up to four such batches are in memory.
pub const HASH_BATCH_LEN: usize = 256 * 1024;
/// Bytes of a chunk header line in an aws-chunked body.
pub const CHUNK_LINE_LEN_MAX: usize = 256;
/// Bytes of the trailers of an aws-chunked body.
pub const TRAILERS_LEN_MAX: usize = 4 * 1024;
/// Bytes of another group's response that is read whole.
pub const GROUP_RESPONSE_LEN_MAX: usize = 64 * 1024 * 1024;
/// Time that the body of such a response may take.
pub const GROUP_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes of one event in another group's change feed.
pub const STREAM_MESSAGE_LEN_MAX: usize = 64 * 1024;
