//! Watching for changes of objects: the server-sent events of a node, as they come.

use std::collections::VecDeque;

use http::Method;

use crate::native::ROOT;
use crate::{Client, Error, Request, Response};

/// Bytes of a line of the stream; one with the longest key is far shorter.
const LINE_LEN_MAX: usize = 64 * 1024;

/// What a node says to a watcher.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Heard {
    /// A change.
    Change {
        /// What it is, as a JSON object (`docs/native.md`).
        data: String,
        /// Where to go on from behind it.
        position: String,
    },
    /// There is nothing new up to this position.
    Position(String),
    /// The node hears nothing new itself, and why; others may.
    NotReady(String),
}

/// A watch at one node.
pub struct Watching {
    response: Response,
    lines: Lines,
}

impl Client {
    /// Watches the objects of a bucket whose keys begin with a prefix. `after`: a position from any node of the same cluster, or
    /// `beginning`; without it, from now on. The client's time-out must be longer than the node is silent (15 s).
    pub async fn watch(&self, bucket: &str, prefix: &str, after: Option<&str>) -> Result<Watching, Error> {
        let mut request =
            Request::new(Method::GET, format!("{ROOT}/watch")).query("bucket", bucket).query("prefix", prefix);
        if let Some(after) = after {
            request = request.query("after", after);
        }
        Ok(Watching { response: self.send_ok(request).await?, lines: Lines::default() })
    }
}

impl Watching {
    /// What came next, at least one thing; `None`: the node has ended the watch, and it goes on elsewhere, or there later.
    pub async fn next(&mut self) -> Result<Option<VecDeque<Heard>>, Error> {
        while self.lines.heard.is_empty() {
            let Some(piece) = self.response.chunk().await? else { return Ok(None) };
            self.lines.take(&piece)?;
        }
        Ok(Some(core::mem::take(&mut self.lines.heard)))
    }
}

/// The text of the stream, taken apart as WHATWG HTML has it (section 9.2.6), with the line ends that Entangle writes.
#[derive(Default)]
struct Lines {
    /// A line whose end has not come yet.
    begun: Vec<u8>,
    id: String,
    has_new_id: bool,
    data: String,
    heard: VecDeque<Heard>,
}

impl Lines {
    fn take(&mut self, piece: &[u8]) -> Result<(), Error> {
        let mut rest = piece;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            self.begun.extend_from_slice(&rest[..end]);
            rest = &rest[end + 1..];
            let line = core::mem::take(&mut self.begun);
            let line = str::from_utf8(&line).map_err(|_| Error::Unexpected("an event is not valid text".to_owned()))?;
            self.line(line.trim_end_matches('\r'));
        }
        self.begun.extend_from_slice(rest);
        if self.begun.len() > LINE_LEN_MAX { Err(Error::TooLong { limit: LINE_LEN_MAX }) } else { Ok(()) }
    }

    fn line(&mut self, line: &str) {
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match name {
            "" if line.is_empty() => self.end(),
            "" => {
                if let Some(reason) = value.strip_prefix("not ready: ") {
                    self.heard.push_back(Heard::NotReady(reason.to_owned()));
                }
            }
            "id" => {
                value.clone_into(&mut self.id);
                self.has_new_id = true;
            }
            "data" => {
                if !self.data.is_empty() {
                    self.data.push('\n');
                }
                self.data.push_str(value);
            }
            _ => {}
        }
    }

    /// An event ends with an empty line; one without data only moves the position.
    fn end(&mut self) {
        let (data, has_new_id) = (core::mem::take(&mut self.data), core::mem::take(&mut self.has_new_id));
        if !data.is_empty() {
            self.heard.push_back(Heard::Change { data, position: self.id.clone() });
        } else if has_new_id {
            self.heard.push_back(Heard::Position(self.id.clone()));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn events_are_the_same_however_they_are_cut() {
        let text = "retry: 1000\nid: A\n\n:\nid: B\n\nid: C\ndata: {\"key\":\"é: x\"}\n\n: not ready: alone\n\ndata: {}\r\n\r\n";
        let change = |data: &str| Heard::Change { data: data.to_owned(), position: "C".to_owned() };
        let expected = [
            Heard::Position("A".to_owned()),
            Heard::Position("B".to_owned()),
            change("{\"key\":\"é: x\"}"),
            Heard::NotReady("alone".to_owned()),
            change("{}"),
        ];
        for len in 1..text.len() {
            let mut lines = Lines::default();
            text.as_bytes().chunks(len).for_each(|piece| lines.take(piece).unwrap());
            assert_eq!(lines.heard, expected, "in pieces of {len}");
        }
        assert!(Lines::default().take(&vec![b'x'; LINE_LEN_MAX + 1]).is_err());
    }
}
