//! Limits of connections and ports.

use std::time::Duration;

/// Connections served at once on the S3 port; one more waits in the listener's queue.
pub const CONNECTIONS_MAX: usize = 4096;
/// Connections served at once on the admin port.
pub const ADMIN_CONNECTIONS_MAX: usize = 256;
/// Streams of one HTTP/2 connection.
pub const HTTP2_STREAMS_MAX: u32 = 256;
/// Bytes of the largest HTTP/2 request head, as for HTTP/1.1.
pub const HTTP2_HEAD_LEN_MAX: u32 = 128 * 1024;
/// Unread bytes of one HTTP/2 request body. This is less than the connection's window, so that an upload which waits does not
/// stall the others.
pub const HTTP2_STREAM_WINDOW_LEN: u32 = 2 * 1024 * 1024;
/// Unread bytes of all bodies on one HTTP/2 connection. The crate `h2` derives its limit on unread small frames from the initial
/// window: with an adaptive one, a client that writes a body line by line loses its connection after about 130 lines.
pub const HTTP2_CONNECTION_WINDOW_LEN: u32 = 8 * 1024 * 1024;
/// Bytes that an HTTP/1.1 connection buffers: the largest head of a request, and reads of a body.
pub const HTTP1_BUF_LEN_MAX: usize = 128 * 1024;
/// Time a client may take to send the head of a request; also how long a connection without a request is kept.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time a TLS handshake may take.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a byte after which a request body counts as stalled.
pub const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that requests in flight get to finish at shutdown.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Time at the start of a shutdown in which open connections may send another request. Its response closes the
/// connection; closing at once would reset a request that is already on its way.
pub const LINGER: Duration = Duration::from_millis(250);
/// Time after which changed TLS files, or an issued certificate that is due for renewal, are noticed.
pub const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// As many of `planned` client connections as the limit on open files allows. Logs a warning if that is fewer.
#[must_use]
pub fn client_connections(planned: usize) -> usize {
    let allowed = files::Descriptors::of_process().clients;
    if allowed < planned {
        tracing::warn!(
            "the limit on open files allows {allowed} client connections, not {planned}; raise `ulimit -Hn`"
        );
    }
    allowed.min(planned)
}

/// [`ADMIN_CONNECTIONS_MAX`], or fewer under a low limit on open files.
#[must_use]
pub fn admin_connections() -> usize {
    ADMIN_CONNECTIONS_MAX.min(files::Descriptors::of_process().admin)
}
