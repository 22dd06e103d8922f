//! The byte layout of the messages on a batch stream.

use bytes::{Buf as _, BufMut as _, Bytes};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};

use super::MESSAGE_LEN_MAX;

/// Header lines of a message.
const HEADERS_MAX: usize = 1024;

const RESPONSE: u8 = 0;
const PARKED: u8 = 1;
const FAILED: u8 = 2;
const CLOSING: u8 = 3;

/// A message that breaks the layout or one of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of a batch stream is malformed or too long")]
pub struct Malformed;

/// Names a parked response. It is random, because its holder gets the response without a signature.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ticket(pub [u8; 16]);

impl Ticket {
    /// `None` if the system has no random numbers.
    #[must_use]
    pub fn random() -> Option<Self> {
        let mut bytes = [0; 16];
        aws_lc_rs::rand::fill(&mut bytes).ok().map(|()| Self(bytes))
    }
}

/// A member's message about the request with a given number.
pub enum Reply {
    /// The whole response.
    Response(Response<Bytes>),
    /// The response is long. It waits to be collected on a stream of its own.
    Parked(Ticket),
    /// The request was started, but has no response.
    Failed,
    /// The member starts neither this request nor a later one of the stream.
    Closing,
}

impl Reply {
    /// Appends the message. Leaves `out` unchanged if a response is too long.
    pub fn encode(&self, number: u64, out: &mut Vec<u8>) -> Result<(), Malformed> {
        let (kind, rest) = match self {
            Self::Response(response) => {
                return encode_response(number, (response.status(), response.headers(), response.body()), out);
            }
            Self::Parked(ticket) => (PARKED, &ticket.0[..]),
            Self::Failed => (FAILED, &[][..]),
            Self::Closing => (CLOSING, &[][..]),
        };
        put_message(out, |out| {
            out.put_u8(kind);
            out.put_u64(number);
            out.extend_from_slice(rest);
            Ok(())
        })
        .map(drop)
    }

    /// Returns the number of the request, and the reply.
    pub fn decode(mut message: Bytes) -> Result<(u64, Self), Malformed> {
        let kind = message.try_get_u8().map_err(malformed)?;
        let number = message.try_get_u64().map_err(malformed)?;
        let reply = match kind {
            RESPONSE => {
                let status = StatusCode::from_u16(message.try_get_u16().map_err(malformed)?).map_err(malformed)?;
                let headers = take_headers(&mut message)?;
                let mut response = Response::new(message);
                (*response.status_mut(), *response.headers_mut()) = (status, headers);
                Self::Response(response)
            }
            PARKED => Self::Parked(Ticket(<[u8; 16]>::try_from(&message[..]).map_err(malformed)?)),
            FAILED if message.is_empty() => Self::Failed,
            CLOSING if message.is_empty() => Self::Closing,
            _ => return Err(Malformed),
        };
        Ok((number, reply))
    }
}

fn encode_response(
    number: u64,
    (status, headers, body): (StatusCode, &HeaderMap, &Bytes),
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    put_message(out, |out| {
        out.put_u8(RESPONSE);
        out.put_u64(number);
        out.put_u16(status.as_u16());
        put_headers(out, headers)?;
        out.extend_from_slice(body);
        Ok(())
    })
    .map(drop)
}

/// Appends a request, and returns the length of its message. Leaves `out` unchanged if the request is too long.
pub(super) fn encode_request(head: &Parts, body: &[u8], out: &mut Vec<u8>) -> Result<usize, Malformed> {
    put_message(out, |out| {
        put_field(out, head.method.as_str().as_bytes())?;
        put_field(out, head.uri.path_and_query().ok_or(Malformed)?.as_str().as_bytes())?;
        put_headers(out, &head.headers)?;
        out.extend_from_slice(body);
        Ok(())
    })
}

/// The target, the header values and the body of the request share the memory of `message`.
pub fn decode_request(mut message: Bytes) -> Result<Request<Bytes>, Malformed> {
    let len = take_field_len(&mut message)?;
    let method = Method::from_bytes(&message[..len]).map_err(malformed)?;
    message.advance(len);
    let len = take_field_len(&mut message)?;
    let uri = Uri::from_maybe_shared(message.split_to(len)).map_err(malformed)?;
    let headers = take_headers(&mut message)?;
    let mut request = Request::new(message);
    (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (method, uri, headers);
    Ok(request)
}

/// Appends what `put` writes behind its length, and returns that length.
fn put_message(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>) -> Result<(), Malformed>) -> Result<usize, Malformed> {
    let start = out.len();
    out.put_u32(0);
    let is_written = put(out).is_ok();
    let len = out.len() - start - 4;
    if !is_written || len > MESSAGE_LEN_MAX {
        out.truncate(start);
        return Err(Malformed);
    }
    out[start..start + 4].copy_from_slice(&(len as u32).to_be_bytes());
    Ok(len)
}

fn put_field(out: &mut Vec<u8>, bytes: &[u8]) -> Result<(), Malformed> {
    out.extend_from_slice(&u32::try_from(bytes.len()).map_err(malformed)?.to_be_bytes());
    out.extend_from_slice(bytes);
    Ok(())
}

fn put_headers(out: &mut Vec<u8>, headers: &HeaderMap) -> Result<(), Malformed> {
    if headers.len() > HEADERS_MAX {
        return Err(Malformed);
    }
    out.put_u16(headers.len() as u16);
    for (name, value) in headers {
        put_field(out, name.as_str().as_bytes())?;
        put_field(out, value.as_bytes())?;
    }
    Ok(())
}

/// Reads the length of a field, and checks that the message has that many more bytes.
fn take_field_len(message: &mut Bytes) -> Result<usize, Malformed> {
    let len = message.try_get_u32().map_err(malformed)? as usize;
    if len <= message.len() { Ok(len) } else { Err(Malformed) }
}

fn take_headers(message: &mut Bytes) -> Result<HeaderMap, Malformed> {
    let count = usize::from(message.try_get_u16().map_err(malformed)?);
    if count > HEADERS_MAX {
        return Err(Malformed);
    }
    let mut headers = HeaderMap::with_capacity(count);
    for _ in 0..count {
        let len = take_field_len(message)?;
        let name = HeaderName::from_bytes(&message[..len]).map_err(malformed)?;
        message.advance(len);
        let len = take_field_len(message)?;
        let value = HeaderValue::from_maybe_shared(message.split_to(len)).map_err(malformed)?;
        headers.try_append(name, value).map_err(malformed)?;
    }
    Ok(headers)
}

fn malformed<E>(_: E) -> Malformed {
    Malformed
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const REQUEST: &str = "00000020 00000003 505554 00000004 2f622f6b 0001 00000004 686f7374 00000001 68 6869";
    const REPLY: &str = "0000001c 00 0000000000000007 00c8 0001 00000004 65746167 00000001 65 6869";

    fn bytes(vector: &str) -> Bytes {
        hex::decode(vector.replace(' ', "")).unwrap().into()
    }

    #[test]
    fn the_vectors_of_the_specification() {
        let specification = include_str!("../../../../../docs/internals/formats/gateway.md");
        assert!(specification.contains(REQUEST) && specification.contains(REPLY));
        let (head, body) = decode_request(bytes(REQUEST).slice(4..)).unwrap().into_parts();
        assert_eq!((head.method.as_str(), head.uri.path(), &body[..]), ("PUT", "/b/k", &b"hi"[..]));
        assert_eq!(head.headers["host"], "h");
        let mut out = Vec::new();
        assert_eq!(encode_request(&head, &body, &mut out), Ok(0x20));
        assert_eq!(out, bytes(REQUEST));

        let (number, reply) = Reply::decode(bytes(REPLY).slice(4..)).unwrap();
        assert!(matches!(&reply, Reply::Response(response) if response.status() == 200 && response.body() == "hi"));
        out.clear();
        reply.encode(number, &mut out).unwrap();
        assert_eq!((number, Bytes::from(out)), (7, bytes(REPLY)));
    }

    #[test]
    fn everything_that_a_signature_covers_crosses_unchanged() {
        let request = Request::get("/b/a%2Fb+c//../d?x=%20&x&y=+")
            .header("x-amz-meta-a", "2")
            .header("x-amz-meta-b", "")
            .header("x-amz-meta-a", &b"1  \t\xff"[..]);
        let (head, mut out) = (request.body(()).unwrap().into_parts().0, Vec::new());
        encode_request(&head, b"", &mut out).unwrap();
        let decoded = decode_request(Bytes::from(out).slice(4..)).unwrap();
        assert_eq!((decoded.uri(), decoded.headers()), (&head.uri, &head.headers));
    }

    #[test]
    fn a_message_that_is_too_long_leaves_nothing_behind() {
        let (head, mut out) = (Request::new(()).into_parts().0, vec![9]);
        assert_eq!(encode_request(&head, &vec![0; MESSAGE_LEN_MAX], &mut out), Err(Malformed));
        assert_eq!(out, [9]);
    }

    proptest! {
        #[test]
        fn a_damaged_message_is_refused_or_keeps_its_length(at in 0_usize..28, byte: u8, len in 0_usize..40) {
            let damage = |vector| {
                let mut message = bytes(vector)[4..].to_vec();
                message[at] = byte;
                message.truncate(len);
                Bytes::from(message)
            };
            if let Ok(request) = decode_request(damage(REQUEST)) {
                prop_assert!(damage(REQUEST).ends_with(request.body()));
            }
            if let Ok((number, reply)) = Reply::decode(damage(REPLY)) {
                let mut out = Vec::new();
                reply.encode(number, &mut out).unwrap();
                prop_assert_eq!(out.len(), 4 + damage(REPLY).len());
            }
        }
    }
}
