//! Spells the names of HTTP/1 response headers as Amazon S3 does.
//!
//! HTTP allows any case, but htslib, HDF5, libs3 and Fluent Bit look for `ETag` or `Content-Length` byte by byte. hyper writes names
//! in lower case, or in title case, which gives `Etag`. So [`Spelled`] corrects each head on its way to the socket.
//!
//! The stream never searches for a head, because an object can contain one. The service announces each response instead. With
//! vectored writes, hyper asks for a response only when the stream has accepted all earlier bodies. After an announcement, only
//! the rest of earlier heads can therefore precede the new one, in the first slice. The tests check that with pipelined requests.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::idle::{Activity, JOINED_WRITE_LEN_MAX};

/// Defines the names that are corrected. A comparison with each constant is several times cheaper than a loop over a table.
macro_rules! spellings {
    ($($name:literal,)*) => {
        #[cfg(test)]
        const NAMES: &[&str] = &[$($name),*];

        /// Corrects the name at the start of `text`, if it is listed, and returns its length.
        fn correct_name(text: &mut [u8]) -> Option<usize> {
            let initial = *text.first()?;
            $(
                let (written, spelled) = const { both_cases::<{ $name.len() + 1 }>($name) };
                if initial == written[0]
                    && let Some(start) = text.first_chunk_mut()
                    && *start == written
                {
                    *start = spelled;
                    return Some($name.len());
                }
            )*
            None
        }
    };
}

// The most frequent come first. Other names, such as `x-amz-*`, stay in lower case. `deploy/haproxy.cfg` has the same list.
spellings! {
    "Date",
    "ETag",
    "Content-Length",
    "Content-Type",
    "Last-Modified",
    "Accept-Ranges",
    "Server",
    "Content-Range",
    "Connection",
    "Transfer-Encoding",
    "Vary",
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Expires",
    "Location",
    "Allow",
    "Retry-After",
    "Access-Control-Allow-Credentials",
    "Access-Control-Allow-Headers",
    "Access-Control-Allow-Methods",
    "Access-Control-Allow-Origin",
    "Access-Control-Expose-Headers",
    "Access-Control-Max-Age",
}

/// Capacity that a connection keeps between responses. A head with a long receipt needs more, and frees it.
const KEPT_LEN_MAX: usize = 8 * 1024;
/// Slices in a write that begins with a head. A whole chunked response has five.
const SLICES_MAX: usize = 6;

/// A stream that corrects the heads which [`Activity::announce_head`] announces.
pub(crate) struct Spelled<T> {
    stream: T,
    activity: Activity,
    /// The corrected copy of the next bytes that hyper writes. A correction never changes a length.
    unsent: Vec<u8>,
}

impl<T> Spelled<T> {
    pub(crate) fn new(stream: T, activity: Activity) -> Self {
        Self { stream, activity, unsent: Vec::new() }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Spelled<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, activity, unsent } = &mut *self;
        let Some((first, others)) = slices.split_first() else { return Poll::Ready(Ok(0)) };
        if activity.take_announcement() {
            let start = unsent.len();
            unsent.extend_from_slice(first.get(start..).unwrap_or_default());
            let len = correct(&mut unsent[start..]);
            unsent.truncate(start + len);
        }
        if unsent.is_empty() {
            return Pin::new(stream).poll_write_vectored(context, slices);
        }
        // Whatever else the first slice has must be sent before the other slices.
        let others = if unsent.len() == first.len() { &others[..others.len().min(SLICES_MAX - 1)] } else { &[] };
        let heads_len = unsent.len();
        let sent = if heads_len + others.iter().map(|slice| slice.len()).sum::<usize>() <= JOINED_WRITE_LEN_MAX {
            others.iter().for_each(|slice| unsent.extend_from_slice(slice));
            let sent = Pin::new(stream).poll_write(context, unsent);
            unsent.truncate(heads_len);
            sent
        } else {
            let mut corrected = [IoSlice::new(unsent); SLICES_MAX];
            corrected[1..=others.len()].copy_from_slice(others);
            Pin::new(stream).poll_write_vectored(context, &corrected[..=others.len()])
        };
        let sent = ready!(sent)?;
        if sent < unsent.len() {
            unsent.drain(..sent);
        } else {
            unsent.clear();
            unsent.shrink_to(KEPT_LEN_MAX);
        }
        Poll::Ready(Ok(sent))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Spelled<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

/// Corrects the names in one head, and returns where it ends. A `100 Continue`, or the rest of one, may precede the head.
fn correct(head: &mut [u8]) -> usize {
    // Every final response has a `Date`, so an empty line before any listed name belongs to a `100 Continue`.
    let (mut at, mut is_final) = (0, false);
    while let Some(line) = head.get_mut(at..) {
        match line.first() {
            Some(b'\r') if is_final => return head.len().min(at + 2),
            Some(b'a'..=b'w') => {
                let len = correct_name(line);
                is_final |= len.is_some();
                at += len.unwrap_or_default();
            }
            _ => {}
        }
        at = line_end(head, at) + 1;
    }
    head.len()
}

/// The position of the next line feed from `at` on, or the length of `text`. Lines are so short that calling `memchr` would cost
/// more than the search.
fn line_end(text: &[u8], at: usize) -> usize {
    const ONES: u128 = u128::from_ne_bytes([1; 16]);
    let mut rest = text.get(at..).unwrap_or_default();
    while let Some((block, after)) = rest.split_first_chunk::<16>() {
        // Without an early exit, this compiles to one vector comparison.
        if block.iter().fold(false, |found, byte| found | (*byte == b'\n')) {
            // Line feeds become zero bytes, and the lowest bit that is set in `found` is in the first of them.
            let word = u128::from_le_bytes(*block) ^ (ONES * u128::from(b'\n'));
            let found = word.wrapping_sub(ONES) & !word & (ONES << 7);
            return text.len() - rest.len() + found.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    text.len() - rest.len() + rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len())
}

/// The entry point of the fuzz target `response_head`. Clients choose many of the values in a head, so for any bytes only the
/// case of names may change, and nothing after the head.
pub fn fuzz_head(bytes: &[u8]) {
    let mut corrected = bytes.to_vec();
    let len = correct(&mut corrected);
    assert!(corrected.eq_ignore_ascii_case(bytes), "more than the case has changed");
    assert_eq!(corrected[len..], bytes[len..], "the body has changed");
    let mut at = 0;
    for line in bytes.split(|byte| *byte == b'\n') {
        let end = at + line.len();
        assert_eq!(line_end(bytes, at), end);
        let name_len = line.iter().position(|byte| *byte == b':').unwrap_or_default();
        assert_eq!(corrected[at + name_len..end], line[name_len..], "a value has changed");
        at = end + 1;
    }
}

/// A name with its colon: as hyper writes it, and as given.
const fn both_cases<const LEN: usize>(name: &str) -> ([u8; LEN], [u8; LEN]) {
    let mut spelled = [b':'; LEN];
    spelled.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
    let mut written = spelled;
    written.make_ascii_lowercase();
    (written, spelled)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::{BodyExt as _, Full};
    use hyper::body::Incoming;
    use hyper_util::server::graceful::GracefulShutdown;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::idle::Watched;

    /// A body that looks like a response, and must arrive unchanged.
    const BODY: &str = "HTTP/1.1 200 OK\r\netag: inner\r\ncontent-length: 0\r\n\r\n";

    async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let repeats: usize = request.uri().path()[1..].parse().unwrap();
        if request.headers().contains_key("expect") {
            request.into_body().collect().await.unwrap();
        }
        let response =
            Response::builder().header("date", "now").header("etag", "etag: a").header("x-amz-meta-etag", "b");
        Ok(response.body(Full::from(BODY.repeat(repeats))).unwrap())
    }

    /// Everything that a connection sends for `requests`, through a pipe that holds `capacity` bytes.
    async fn exchange(requests: String, capacity: usize) -> String {
        let ((received, mut client_writer), (mut client_reader, sent)) =
            (tokio::io::duplex(1 << 16), tokio::io::duplex(capacity));
        client_writer.write_all(requests.as_bytes()).await.unwrap();
        let service = hyper::service::service_fn(respond);
        let service = Watched { service, activity: Activity::new(), is_closing: std::sync::Arc::default() };
        let (stream, graceful) = (tokio::io::join(received, sent), GracefulShutdown::new());
        tokio::spawn(crate::port::serve_connection(stream, service, graceful.watcher(), Duration::from_secs(600)));
        let mut text = String::new();
        client_reader.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn every_head_and_no_body_changes_however_the_writes_are_cut() {
        let head = "HTTP/1.1 200 OK\r\nDate: now\r\nETag: etag: a\r\nx-amz-meta-etag: b\r\n";
        let whole = |count: usize| format!("{head}Content-Length: {}\r\n\r\n", BODY.len() * count);
        let with_body = |count: usize| whole(count) + &BODY.repeat(count);
        // The bodies of the last three requests are not read, so hyper turns to the next request before its response is sent.
        let steps = [
            ("GET /1 HTTP/1.1\r\n\r\n", with_body(1)),
            ("HEAD /3 HTTP/1.1\r\n\r\n", whole(3)),
            ("GET /0 HTTP/1.1\r\n\r\n", whole(0)),
            ("GET /100 HTTP/1.1\r\n\r\n", with_body(100)),
            (
                "PUT /1 HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\nx",
                format!("HTTP/1.1 100 Continue\r\n\r\n{}", with_body(1)),
            ),
            ("PUT /0 HTTP/1.1\r\ncontent-length: 1\r\n\r\nx", whole(0)),
            ("PUT /2 HTTP/1.1\r\ncontent-length: 1\r\n\r\nx", with_body(2)),
            ("PUT /0 HTTP/1.1\r\ncontent-length: 1\r\n\r\nx", whole(0)),
        ];
        for (first, second) in steps.iter().flat_map(|first| steps.iter().map(move |second| (first, second))) {
            let requests = format!("{}{}GET /0 HTTP/1.1\r\nconnection: close\r\n\r\n", first.0, second.0);
            let expected = format!("{}{}{head}Connection: close\r\nContent-Length: 0\r\n\r\n", first.1, second.1);
            for capacity in [3, 11, 24, 64, 1 << 16] {
                assert_eq!(exchange(requests.clone(), capacity).await, expected, "{requests:?} through {capacity}");
            }
        }
    }

    #[test]
    fn only_names_change_wherever_a_head_is_cut() {
        (0..=BODY.len()).for_each(|len| fuzz_head(&BODY.repeat(2).as_bytes()[len..2 * len]));
    }

    #[test]
    fn the_packaged_haproxy_restores_the_same_spellings() {
        let packaged = include_str!("../../../../deploy/haproxy.cfg");
        let mut rules: Vec<_> =
            packaged.lines().filter_map(|line| line.trim().strip_prefix("h1-case-adjust ")).collect();
        let mut expected: Vec<_> = NAMES.iter().map(|name| format!("{} {name}", name.to_ascii_lowercase())).collect();
        rules.sort_unstable();
        expected.sort_unstable();
        assert_eq!(rules, expected);
    }
}
