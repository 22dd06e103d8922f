//! The change feed of a sharded bucket: the feeds of its groups, merged. Its position is a vector of theirs, `GROUP.POSITION~…`.

use std::collections::BTreeMap;

use access::RequestContext;
use bytes::{Bytes, BytesMut};
use futures::future::try_join_all;
use futures::stream::{self, Stream, StreamExt as _};
use http::Request;
use http_body::Frame;
use http_body_util::StreamBody;
use node::watch::WatchFrom;
use s3s::{Body, S3Result, s3_error};
use s3wire::groups;
use s3wire::limits::STREAM_MESSAGE_LEN_MAX;
use types::GroupId;

use crate::limits::WATCH_RETRY;

/// Opens a watch in each group. The stream ends when one of them does, and so also when this node drains.
pub(super) async fn events(
    context: &RequestContext,
    owners: Vec<GroupId>,
    (bucket, prefix): (&str, &str),
    from: &WatchFrom,
) -> S3Result<impl Stream<Item = Bytes> + Send + use<>> {
    let positions = match from {
        WatchFrom::Position(vector) => parse(vector, &owners).ok_or_else(|| {
            s3_error!(InvalidArgument, "The position is not from a watch of this bucket, which is sharded.")
        })?,
        WatchFrom::Beginning => vec!["beginning"; owners.len()],
        _ => vec![""; owners.len()],
    };
    let mut opening = Vec::new();
    for (group, after) in owners.iter().zip(positions) {
        let pairs = [("bucket", bucket), ("prefix", prefix), ("after", after)];
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        opening.push(open(context, *group, query));
    }
    let (positions, bodies): (Vec<String>, Vec<Body>) = try_join_all(opening).await?.into_iter().unzip();
    let mut vector = Vector(owners.into_iter().zip(positions).collect());
    let start = Bytes::from(format!("retry: {}\nid: {}\n\n", WATCH_RETRY.as_millis(), vector.text()));
    let events = groups::merge(bodies, whole_events).map(move |(index, run)| vector.rewrite(index, &run));
    Ok(stream::iter([start]).chain(events))
}

/// Returns the position at which a group's feed starts, and the rest of the feed.
async fn open(context: &RequestContext, group: GroupId, query: String) -> S3Result<(String, Body)> {
    let request = Request::get(format!("/_entangle/v1/watch?{query}")).body(Bytes::new());
    let response = context.call_group(group, request.map_err(|_| s3_error!(InvalidURI))?).await?;
    let (mut body, mut start) = (groups::expect_success(response).await?.into_body(), BytesMut::new());
    let first = loop {
        match start.windows(2).position(|pair| pair == b"\n\n") {
            Some(at) => break start.split_to(at + 2),
            None if start.len() > STREAM_MESSAGE_LEN_MAX => return Err(groups::interrupted()),
            None => start.extend_from_slice(&body.next().await.and_then(Result::ok).ok_or_else(groups::interrupted)?),
        }
    };
    let first = String::from_utf8_lossy(&first);
    let position = first.lines().find_map(|line| line.strip_prefix("id: ")).ok_or_else(groups::interrupted)?;
    let frames = stream::iter([Ok(start.freeze())]).chain(body).map(|piece| piece.map(Frame::data));
    Ok((position.to_owned(), Body::http_body_unsync(StreamBody::new(frames))))
}

fn whole_events(text: &[u8]) -> usize {
    text.windows(2).rposition(|pair| pair == b"\n\n").map_or(0, |at| at + 2)
}

/// The position of each of `owners`. `None` unless the vector has exactly these groups.
fn parse<'a>(vector: &'a str, owners: &[GroupId]) -> Option<Vec<&'a str>> {
    let part = |part: &'a str| {
        let (group, position) = part.split_once('.').filter(|(_, position)| !position.is_empty())?;
        Some((GroupId(group.parse().ok()?), position))
    };
    let positions: BTreeMap<GroupId, &str> = vector.split('~').map(part).collect::<Option<_>>()?;
    positions.keys().eq(owners).then(|| positions.into_values().collect())
}

/// The position in each group up to which the client has all events.
struct Vector(Vec<(GroupId, String)>);

impl Vector {
    fn text(&self) -> String {
        self.0.iter().map(|(group, position)| format!("{group}.{position}")).collect::<Vec<_>>().join("~")
    }

    /// Replaces the IDs in the events of one group.
    fn rewrite(&mut self, index: usize, run: &[u8]) -> Bytes {
        let mut events = String::new();
        for line in String::from_utf8_lossy(run).split_inclusive('\n') {
            match line.strip_prefix("id: ") {
                Some(position) => {
                    position.trim_end().clone_into(&mut self.0[index].1);
                    events.extend(["id: ", &self.text(), "\n"]);
                }
                None => events.push_str(line),
            }
        }
        events.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_gets_the_position_of_all_groups() {
        let owners = [GroupId(2), GroupId(10)];
        let mut vector = Vector(owners.map(|group| (group, "A".to_owned())).to_vec());
        let events = vector.rewrite(1, b"id: B\ndata: {}\n\n:\nid: C\n\n");
        assert_eq!(events, "id: 2.A~10.B\ndata: {}\n\n:\nid: 2.A~10.C\n\n");
        assert_eq!(parse(&vector.text(), &owners), Some(vec!["A", "C"]));
        for wrong in ["A", "2.A", "2.A~10.", "2.A~3.B", "2.A~10.B~11.C"] {
            assert_eq!(parse(wrong, &owners), None, "{wrong}");
        }
    }
}
