//! Every bound of the gateway has a name here; those that the whole system shares are in [`types::limits`].

use std::time::Duration;

/// Connections served at once on the S3 port; one more waits in the listener's queue.
pub const CONNECTIONS_MAX: usize = 4096;
/// Connections served at once on the admin port.
pub const ADMIN_CONNECTIONS_MAX: usize = 256;
/// Console sessions at one node; one more ends the oldest of the key that has the most.
pub const CONSOLE_SESSIONS_MAX: usize = 1024;
/// Time after which a console session ends.
pub const CONSOLE_SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Bytes of a request to the console itself, such as a receipt and a policy to verify.
pub const CONSOLE_REQUEST_LEN_MAX: usize = 512 * 1024;
/// Bytes of a request to sign in.
pub const SIGN_IN_LEN_MAX: usize = SESSION_TOKEN_LEN_MAX + 1024;
/// Failed sign-ins that one source may make at once.
pub const SIGN_IN_BURST: u32 = 10;
/// Time after which one of them is forgotten.
pub const SIGN_IN_INTERVAL: Duration = Duration::from_secs(10);
/// Sources whose failed sign-ins are counted separately.
pub const SIGN_IN_SOURCES_MAX: usize = 1024;
/// Connections served at once on the port of a witness.
pub const WITNESS_CONNECTIONS_MAX: usize = 256;
/// Streams of one HTTP/2 connection.
pub const HTTP2_STREAMS_MAX: u32 = 256;
/// Bytes that an HTTP/1.1 connection buffers: the largest head of a request, and reads of a body.
pub const HTTP1_BUF_LEN_MAX: usize = 128 * 1024;
/// Time a client may take to send the head of a request; also how long a connection without a request is kept.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time a TLS handshake may take.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a byte after which a request body counts as stalled.
pub const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that requests in flight are given when the gateway stops.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes of a refused body that are read and dropped, so that the client sees the answer.
pub const REFUSED_BODY_LEN_MAX: u64 = 16 * 1024 * 1024;
/// Time that is spent on reading and dropping a refused body.
pub const REFUSED_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a byte after which the rest of a refused body is not waited for.
pub const REFUSED_BODY_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Long bodies that come at once by presigned URLs or without a signature. The other places stay for those who have an access key.
pub const STRANGERS_BODIES_MAX: usize = types::limits::BODIES_MAX / 2;
/// Bytes of all long bodies that were read to be sent and wait for their clients to take them; who finds no room waits, and gets `SlowDown`.
pub const SENDING_LEN_MAX: usize = 2 * 1024 * 1024 * 1024;
/// Bytes that one of them holds: the chunk that is sent, and the next one.
pub const SENT_HELD_LEN: u32 = 8 * 1024 * 1024;
/// Bodies up to this many bytes need no reservation: the memory budget allows for them in each connection.
pub const UNRESERVED_LEN_MAX: u64 = 16 * 1024;
/// Time that a request waits for its part of [`SENDING_LEN_MAX`].
pub const SEND_ROOM_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of an XML or JSON request body.
pub const DOCUMENT_LEN_MAX: usize = 8 * 1024 * 1024;
/// Bytes of all request documents in memory together, and of what is made of them; one more answers `SlowDown`.
pub const DOCUMENTS_LEN_MAX: usize = 128 * 1024 * 1024;
/// Bytes of the document of an anonymous request: tags or an ACL.
pub const ANONYMOUS_DOCUMENT_LEN_MAX: usize = 64 * 1024;
/// Bytes of the documents of all anonymous requests in memory together, in addition to [`DOCUMENTS_LEN_MAX`].
pub const ANONYMOUS_DOCUMENTS_LEN_MAX: usize = 16 * 1024 * 1024;
/// Fields of a form upload before the file.
pub const FORM_FIELDS_MAX: usize = 128;
/// Bytes of a form upload before the content of the file (AWS: 20 KB).
pub const FORM_FIELDS_LEN_MAX: usize = 32 * 1024;
/// Time after which a copy or a completion sends the status 200 and keeps its connection alive.
pub const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(10);
/// Time between the spaces that keep such a connection alive.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Bytes, about, that are made of each tag of an XML document.
pub const TAG_HELD_LEN: usize = 128;
/// Tags of an XML document. A completion of 10,000 parts has about 80,000.
pub const TAGS_MAX: usize = 512 * 1024;
/// Bytes of a document that says one thing: an access key, a change of members, the policy of a zone.
pub const NOTE_LEN_MAX: usize = 64 * 1024;
/// Bytes of a body that are hashed at a time on a blocking thread while the next ones come in.
pub const HASH_BATCH_LEN: usize = 512 * 1024;
/// Bytes of a chunk header line in an aws-chunked body.
pub const CHUNK_LINE_LEN_MAX: usize = 256;
/// Bytes of the trailers of an aws-chunked body.
pub const TRAILERS_LEN_MAX: usize = 4 * 1024;
/// Longest validity of a presigned URL, in seconds: seven days (AWS).
pub const PRESIGNED_SECONDS_MAX: u64 = 604_800;
/// Difference between the clocks of client and server above which a request is refused, in seconds (AWS).
pub const CLOCK_SKEW_SECONDS_MAX: u32 = 900;
/// Bytes of the rules of buckets (policies, CORS) that are kept read and understood.
pub const RULES_KEPT_LEN_MAX: usize = 64 * 1024 * 1024;
/// Bytes of the lifecycles of buckets that are kept decoded.
pub const LIFECYCLES_KEPT_LEN_MAX: usize = 16 * 1024 * 1024;
/// How often a write is judged whose bucket's rules change meanwhile, before it is given up.
pub const JUDGEMENTS_MAX: usize = 4;
/// Bytes of a bucket policy (AWS).
pub const POLICY_LEN_MAX: usize = 20 * 1024;
/// Bytes of a CORS configuration (AWS).
pub const CORS_LEN_MAX: usize = 64 * 1024;
/// Tags of a bucket (AWS).
pub const BUCKET_TAGS_MAX: usize = 50;
/// Time without a change after which a watcher gets a sign of life.
pub const WATCH_HEARTBEAT: Duration = Duration::from_secs(15);
/// Time after which a watcher whose connection broke is to connect again.
pub const WATCH_RETRY: Duration = Duration::from_secs(1);
/// Bytes of the access keys, and of the roles, that are cached with their parsed rights.
pub const IDENTITIES_KEPT_LEN_MAX: usize = 32 * 1024 * 1024;
/// Bytes of a request that describes an access key or a role.
pub const IDENTITY_REQUEST_LEN_MAX: usize = 256 * 1024;
/// Bytes of a session policy (AWS).
pub const SESSION_POLICY_LEN_MAX: usize = 2048;
/// Session policies that are cached in parsed form.
pub const SESSION_POLICIES_KEPT_MAX: usize = 1024;
/// Bytes of a session token.
pub const SESSION_TOKEN_LEN_MAX: usize = 8 * 1024;
/// How long a node without contact to a quorum serves stale reads to principals that are not administrators.
pub const REVOCATION_BOUND: Duration = Duration::from_secs(30);
/// By how many seconds the clock of an OIDC issuer may differ from that of the node.
pub const WEB_TOKEN_LEEWAY_SECONDS: u64 = 60;
/// Time for fetching the discovery document and the keys of an issuer.
pub const ISSUER_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest time between two fetches from an issuer.
pub const ISSUER_FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Time after which the keys of an issuer are fetched again.
pub const ISSUER_KEYS_FRESH: Duration = Duration::from_secs(300);
/// Time for which the keys of an issuer are used while it is unreachable.
pub const ISSUER_KEYS_USABLE: Duration = Duration::from_secs(3600);
/// Bytes of the discovery document, and of the key set, of an issuer.
pub const ISSUER_DOCUMENT_LEN_MAX: usize = 256 * 1024;
/// Keys of an issuer (AWS).
pub const ISSUER_KEYS_MAX: usize = 100;
/// Lines of the access log that wait for the disk; more are dropped.
pub const ACCESS_LOG_LINES_MAX: usize = 8192;
/// Bytes of a path or a header in the access log; the rest is cut off.
pub const ACCESS_LOG_TEXT_LEN_MAX: usize = 2048;
/// Time after which changed TLS files are noticed.
pub const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
