//! The HTTP routes: the three methods of ETSI GS QKD 014, and one that changes the simulation.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use types::limits::{QKD_KEY_LEN_MAX, QKD_MESSAGE_LEN_MAX, QKD_POOL_LEN_MAX};

use super::CLIENT_TIMEOUT;
use super::network::{Fault, Fibre, Network};
use super::pool::{ClaimError, Side};
use crate::e91::Channel;
use crate::messages::{KeyIds, KeyRequest, Status, encode_keys};

const KEY_BITS: usize = 256;
const KEY_BITS_MIN: usize = 64;
const KEY_BITS_MAX: usize = QKD_KEY_LEN_MAX * 8;
const KEYS_PER_REQUEST_MAX: usize = 32;
/// How long a request for keys takes under [`Fault::Slow`].
const SLOW: Duration = Duration::from_secs(30);

/// An error response.
struct Refusal(StatusCode, String);

fn bad_request(message: impl Into<String>) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, message.into())
}

/// A change of one fibre; absent fields stay as they are.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Control {
    fibre_km: Option<f64>,
    dark_counts: Option<f64>,
    visibility: Option<f64>,
    eavesdrop: Option<f64>,
    fault: Option<Fault>,
}

/// Responds to a request of the SAE `caller`.
pub(super) async fn respond(network: &Network, caller: &str, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (status, body) = match route(network, caller, request).await {
        Ok(body) => (StatusCode::OK, body),
        Err(Refusal(status, message)) => (status, json!({ "message": message })),
    };
    let mut response = Response::new(Full::from(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn route(network: &Network, caller: &str, request: Request<Incoming>) -> Result<Value, Refusal> {
    let (head, body) = request.into_parts();
    let body = tokio::time::timeout(CLIENT_TIMEOUT, Limited::new(body, QKD_MESSAGE_LEN_MAX).collect()).await;
    let body =
        body.ok().and_then(Result::ok).ok_or_else(|| bad_request("the body is too long or incomplete"))?.to_bytes();
    if !network.has(caller) {
        return Err(Refusal(StatusCode::UNAUTHORIZED, "the client certificate names no SAE of this network".into()));
    }
    let (peer, operation) = match head.uri.path().split('/').collect::<Vec<_>>()[..] {
        ["", "api", "v1", "keys", peer, operation @ ("status" | "enc_keys" | "dec_keys")] => (peer, operation),
        ["", "simulator", "v1", "fibres", peer] => (peer, "control"),
        _ => return Err(Refusal(StatusCode::NOT_FOUND, "no such route".into())),
    };
    let peer = percent_decode_str(peer).decode_utf8_lossy();
    let (fibre, side) =
        network.fibre(caller, &peer).ok_or_else(|| bad_request("the path names no other SAE of this network"))?;
    if operation.ends_with("_keys") && fibre.lock().fault == Fault::Slow {
        tokio::time::sleep(SLOW).await;
    }
    let (fibre, query) = (&mut *fibre.lock(), head.uri.query().unwrap_or_default());
    match (operation, head.method) {
        ("status", Method::GET) => Ok(json!(status(fibre, caller, &peer))),
        ("enc_keys", Method::GET) => issue(fibre, side, &key_request(query)?),
        ("enc_keys", Method::POST) if body.is_empty() => issue(fibre, side, &KeyRequest::default()),
        ("enc_keys", Method::POST) => issue(fibre, side, &parse(&body)?),
        ("dec_keys", Method::GET) => claim(fibre, side, &Vec::from_iter(parameter(query, "key_ID"))),
        ("dec_keys", Method::POST) => {
            claim(fibre, side, &parse::<KeyIds>(&body)?.key_ids.into_iter().map(|key| key.id).collect::<Vec<_>>())
        }
        ("control", Method::POST) => control(fibre, &parse(&body)?),
        _ => Err(Refusal(StatusCode::METHOD_NOT_ALLOWED, "the route does not support this HTTP method".into())),
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| bad_request(format!("invalid body: {error}")))
}

fn parameter(query: &str, name: &str) -> Option<String> {
    form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn key_request(query: &str) -> Result<KeyRequest, Refusal> {
    let integer = |name: &str| {
        let value = parameter(query, name).map(|text| text.parse()).transpose();
        value.map_err(|_| bad_request(format!("{name} must be a positive integer")))
    };
    Ok(KeyRequest { number: integer("number")?, size: integer("size")?, ..KeyRequest::default() })
}

fn status(fibre: &Fibre, master: &str, slave: &str) -> Status {
    Status {
        source_kme_id: format!("kme-{master}"),
        target_kme_id: format!("kme-{slave}"),
        master_sae_id: master.to_owned(),
        slave_sae_id: slave.to_owned(),
        key_size: KEY_BITS,
        stored_key_count: fibre.pool.len() * 8 / KEY_BITS,
        max_key_count: QKD_POOL_LEN_MAX * 8 / KEY_BITS,
        max_key_per_request: KEYS_PER_REQUEST_MAX,
        max_key_size: KEY_BITS_MAX,
        min_key_size: KEY_BITS_MIN,
        max_sae_id_count: 0,
        status_extension: fibre.describe(),
    }
}

fn issue(fibre: &mut Fibre, master: Side, request: &KeyRequest) -> Result<Value, Refusal> {
    let (number, size) = (request.number.unwrap_or(1), request.size.unwrap_or(KEY_BITS));
    // The standard prescribes the first two messages.
    if !size.is_multiple_of(8) {
        return Err(bad_request("size shall be a multiple of 8"));
    }
    if request.extension_mandatory.iter().flatten().any(|extension| !extension.is_empty()) {
        return Err(bad_request("not all extension_mandatory parameters are supported"));
    }
    if !(KEY_BITS_MIN..=KEY_BITS_MAX).contains(&size) {
        return Err(bad_request(format!("size must be between {KEY_BITS_MIN} and {KEY_BITS_MAX}")));
    }
    check_number(number)?;
    if request.additional_slaves.as_ref().is_some_and(|slaves| !slaves.is_empty()) {
        return Err(bad_request("additional_slave_SAE_IDs is not supported: max_SAE_ID_count is 0"));
    }
    let keys = fibre.pool.issue(master, number, size / 8);
    let empty = || Refusal(StatusCode::SERVICE_UNAVAILABLE, "not enough key material".into());
    Ok(encode_keys(&keys.ok_or_else(empty)?))
}

fn claim(fibre: &mut Fibre, slave: Side, ids: &[String]) -> Result<Value, Refusal> {
    check_number(ids.len())?;
    let mut keys = fibre.pool.claim(slave, ids).map_err(|error| match error {
        // The standard prescribes this message.
        ClaimError::NotFound => bad_request("one or more keys specified are not found on KME"),
        ClaimError::NotTheSlave => Refusal(StatusCode::UNAUTHORIZED, "the key was not issued for this SAE".into()),
    })?;
    if fibre.fault == Fault::WrongKey {
        keys.iter_mut().for_each(|key| key.bytes[0] ^= 1);
    }
    Ok(encode_keys(&keys))
}

fn check_number(number: usize) -> Result<(), Refusal> {
    let is_allowed = (1..=KEYS_PER_REQUEST_MAX).contains(&number);
    is_allowed.then_some(()).ok_or_else(|| bad_request(format!("request between 1 and {KEYS_PER_REQUEST_MAX} keys")))
}

fn control(fibre: &mut Fibre, change: &Control) -> Result<Value, Refusal> {
    let channel = Channel {
        fibre_km: change.fibre_km.unwrap_or(fibre.channel.fibre_km),
        dark_counts_per_s: change.dark_counts.unwrap_or(fibre.channel.dark_counts_per_s),
        visibility: change.visibility.unwrap_or(fibre.channel.visibility),
        eavesdropping: change.eavesdrop.unwrap_or(fibre.channel.eavesdropping),
    };
    channel.check().map_err(|error| bad_request(error.to_string()))?;
    (fibre.channel, fibre.fault) = (channel, change.fault.unwrap_or(fibre.fault));
    if fibre.fault == Fault::Empty {
        fibre.pool.clear();
    }
    Ok(fibre.describe())
}
