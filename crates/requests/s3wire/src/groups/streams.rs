//! Merges the endless responses of several groups, such as their change feeds, message by message.

use bytes::{Bytes, BytesMut};
use futures::stream::{self, Stream, StreamExt as _};
use s3s::Body;

use crate::limits::STREAM_MESSAGE_LEN_MAX;

/// Returns the length of the whole messages at the start of a text.
pub type Framing = fn(&[u8]) -> usize;

/// Yields runs of whole messages, each with the index of its body. It ends as soon as one body does, so that the client connects again
/// instead of missing the messages of one group.
pub fn merge(bodies: Vec<Body>, framing: Framing) -> impl Stream<Item = (usize, Bytes)> + Send + use<> {
    let runs = bodies.into_iter().enumerate().map(|(index, body)| {
        let runs = stream::unfold((body, BytesMut::new()), move |(mut body, mut buffer)| async move {
            let run = next_run(&mut body, &mut buffer, framing).await?;
            Some((Some((index, run)), (body, buffer)))
        });
        runs.chain(stream::iter([None])).boxed()
    });
    stream::select_all(runs).scan((), |(), run| std::future::ready(run))
}

async fn next_run(body: &mut Body, buffer: &mut BytesMut, framing: Framing) -> Option<Bytes> {
    while buffer.len() <= STREAM_MESSAGE_LEN_MAX {
        buffer.extend_from_slice(&body.next().await?.ok()?);
        match framing(buffer) {
            0 => {}
            len => return Some(buffer.split_to(len).freeze()),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    #[tokio::test]
    async fn messages_stay_whole_and_the_first_end_is_the_end() {
        let frame = |text: &'static str| Ok::<_, Infallible>(Frame::data(Bytes::from(text)));
        let ending = StreamBody::new(stream::iter(["a", "b\nc", "d\ne"].map(frame)));
        let endless = StreamBody::new(stream::iter([frame("x")]).chain(stream::pending()));
        let lines: Framing = |text| memchr::memrchr(b'\n', text).map_or(0, |at| at + 1);
        let merged = merge(vec![Body::http_body_unsync(endless), Body::http_body_unsync(ending)], lines);
        assert_eq!(merged.collect::<Vec<_>>().await, [(1, Bytes::from("ab\n")), (1, Bytes::from("cd\n"))]);
    }
}
