//! The native routes of a node, under `/_entangle/v1/`.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::{Client, Error, Request};

/// Bytes of a native answer that are read at most; a tile or an entry bundle is far shorter.
const ANSWER_LEN_MAX: usize = 16 * 1024 * 1024;
/// By which a node knows a request that is sent again.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-entangle-request-id");
/// What every native path starts with.
pub(crate) const ROOT: &str = "/_entangle/v1";

/// An access key as a node lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessKey {
    /// The access key id.
    pub access_key: String,
    /// A note for people.
    pub description: String,
}

/// An access key to be; what is left out the node makes up.
#[derive(Clone, Default)]
pub struct AccessKeyRequest {
    /// The access key id.
    pub access_key: Option<String>,
    /// Its secret.
    pub secret_key: Option<Zeroizing<String>>,
    /// A note for people.
    pub description: String,
}

impl Client {
    /// What the node says of itself.
    pub async fn status(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/status"))).await
    }

    /// The receipt of an object version (`None`: the current one).
    pub async fn receipt(&self, bucket: &str, key: &str, version_id: Option<&str>) -> Result<Bytes, Error> {
        let mut request = Request::new(Method::GET, format!("{ROOT}/receipt/{bucket}/{key}"));
        if let Some(version_id) = version_id {
            request = request.query("versionId", version_id);
        }
        self.read(request).await
    }

    /// The proof (C2SP `tlog-proof`) of the entry at an order key, 56 hex digits; `witnessed`: as soon as witnesses have cosigned it.
    pub async fn proof(&self, order: &str, witnessed: bool) -> Result<Bytes, Error> {
        let mut request = Request::new(Method::GET, format!("{ROOT}/proof/{order}"));
        if witnessed {
            request = request.query("witnessed", "");
        }
        self.read(request).await
    }

    /// The receipt of an earlier change of an object, by its order key.
    pub async fn receipt_at(&self, bucket: &str, key: &str, order: &str) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/receipt/{bucket}/{key}")).query("order", order)).await
    }

    /// What stands at an order key of the ledger, or that nothing does: a place file.
    pub async fn place(&self, order: &str) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/place/{order}"))).await
    }

    /// Erases an object, with all its versions and what the ledger tells of it. Gives what [`Client::erasure`] does.
    pub async fn erase(&self, bucket: &str, key: &str) -> Result<Value, Error> {
        let request = Request::new(Method::POST, format!("{ROOT}/erasures"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(json!({ "bucket": bucket, "key": key }).to_string());
        self.json(request).await
    }

    /// How far the members are with an erasure: `{"erasure", "final", "entries", "members"}`.
    pub async fn erasure(&self, erasure: &str) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/erasures/{erasure}"))).await
    }

    /// The signed checkpoint of the ledger.
    pub async fn checkpoint(&self) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/checkpoint"))).await
    }

    /// A tile or an entry bundle, by its tlog-tiles path (`tile/0/000`).
    pub async fn tile(&self, path: &str) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/{path}"))).await
    }

    /// The cluster's policy: what a verifier must know of it.
    pub async fn policy(&self) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/policy"))).await
    }

    /// The handover to an epoch from the one before; refused with 404 if the node has none.
    pub async fn handover(&self, epoch: u32) -> Result<Bytes, Error> {
        self.read(Request::new(Method::GET, format!("{ROOT}/handover/{epoch}"))).await
    }

    /// All access keys, without their secrets.
    pub async fn access_keys(&self) -> Result<Vec<AccessKey>, Error> {
        let answer = self.json(Request::new(Method::GET, format!("{ROOT}/keys"))).await?;
        let keys = answer.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or_else(|| Error::Unexpected("the list of keys holds no `keys`".to_owned()))?;
        Ok(keys
            .iter()
            .map(|key| AccessKey { access_key: text_of(key, "access_key"), description: text_of(key, "description") })
            .collect())
    }

    /// Adds an access key; gives its id and its secret.
    pub async fn add_access_key(&self, request: AccessKeyRequest) -> Result<crate::Credentials, Error> {
        let mut body = json!({ "description": request.description });
        if let Some(access_key) = request.access_key {
            body["access_key"] = Value::String(access_key);
        }
        if let Some(secret_key) = request.secret_key {
            body["secret_key"] = Value::String(secret_key.to_string());
        }
        let request = Request::new(Method::POST, format!("{ROOT}/keys"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(body.to_string());
        let answer = self.json(request).await?;
        let (access_key, secret_key) = (text_of(&answer, "access_key"), text_of(&answer, "secret_key"));
        if access_key.is_empty() || secret_key.is_empty() {
            return Err(Error::Unexpected("the new key has no id or no secret".to_owned()));
        }
        Ok(crate::Credentials::new(access_key, secret_key))
    }

    /// Removes an access key.
    pub async fn remove_access_key(&self, access_key: &str) -> Result<(), Error> {
        self.read(Request::new(Method::DELETE, format!("{ROOT}/keys/{access_key}"))).await?;
        Ok(())
    }

    /// Calls a native route that speaks JSON, such as `roles/NAME` (`docs/native.md`). An empty response is `null`.
    pub async fn call_native(
        &self,
        method: Method,
        route: &str,
        query: &[(&str, String)],
        document: Option<&Value>,
    ) -> Result<Value, Error> {
        let mut request = Request::new(method, format!("{ROOT}/{route}"));
        request.query = query.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        if let Some(document) = document {
            request = request.header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            request = request.body(document.to_string());
        }
        let body = self.read(request).await?;
        if body.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&body).map_err(|error| Error::Unexpected(format!("invalid JSON: {error}")))
    }

    /// The members of the group, and the nodes of the cluster.
    pub async fn members(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/members"))).await
    }

    /// The state of the autopilot: `{"local", "pilot", "ranges", "names"}`.
    pub async fn autopilot(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/autopilot"))).await
    }

    /// Sets the autopilot's mode: `off`, `optimizer`, `shadow` or `learned`.
    pub async fn set_autopilot_mode(&self, mode: &str) -> Result<Value, Error> {
        let request = Request::new(Method::POST, format!("{ROOT}/autopilot"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(json!({ "mode": mode }).to_string());
        self.json(request).await
    }

    /// The autopilot's view of the key range that contains a prefix of `bucket/key`: `{"range", "names"}`.
    pub async fn autopilot_explanation(&self, prefix: &str) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/autopilot/explain")).query("prefix", prefix)).await
    }

    /// The autopilot's newest decisions: `{"decisions", "names"}`.
    pub async fn autopilot_history(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/autopilot/history"))).await
    }

    /// The autopilot's recent observations after a time, in Unix milliseconds: `{"frames", "names"}`.
    pub async fn autopilot_trace(&self, after_ms: u64) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/autopilot/trace")).query("after", after_ms.to_string()))
            .await
    }

    /// Starts a scrub of a bucket and key prefix, or of everything. Returns what [`Client::scrub`] does.
    pub async fn start_scrub(&self, scope: Option<(&str, &str)>) -> Result<Value, Error> {
        let scope = scope.map_or(Value::Null, |(bucket, prefix)| json!({ "bucket": bucket, "prefix": prefix }));
        let request = Request::new(Method::POST, format!("{ROOT}/scrub"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(scope.to_string());
        self.json(request).await
    }

    /// The progress and findings of the node's newest scrub.
    pub async fn scrub(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/scrub"))).await
    }

    /// The placement rules, the external vaults and the health of large objects.
    pub async fn storage(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/storage"))).await
    }

    /// Changes a vault or a placement rule (`docs/storage.md`). Returns what [`Client::storage`] does.
    pub async fn change_storage(&self, change: &Value) -> Result<Value, Error> {
        let request = Request::new(Method::POST, format!("{ROOT}/storage"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(change.to_string());
        self.json(request).await
    }

    /// What is said of zones.
    pub async fn zones(&self) -> Result<Value, Error> {
        self.json(Request::new(Method::GET, format!("{ROOT}/zones"))).await
    }

    /// Says who is to hold the lease of a zone, and where its writes are at home: `{"zone": prefix, "leases": "everyone",
    /// "nobody" or nodes, "home": node or null}`. Gives what [`Client::zones`] does.
    pub async fn put_zone(&self, zone: &Value) -> Result<Value, Error> {
        let request = Request::new(Method::POST, format!("{ROOT}/zones"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(zone.to_string());
        self.json(request).await
    }

    /// Changes the members: `{"add": node}`, `{"remove": node}`, `{"replace": [old, new]}`, `{"faults": number}` or
    /// `{"upgrade": true}`. Gives
    /// them as they are then.
    pub async fn change_members(&self, change: &Value) -> Result<Value, Error> {
        let request = Request::new(Method::POST, format!("{ROOT}/members"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(change.to_string());
        self.json(request).await
    }

    /// Changes several keys together or not at all: `{"compare": [...], "operations": [...]}` (`docs/native.md`, Transactions). Gives
    /// `{"results": [...]}`; where anything stands against it, [`Error::Refused`], with nothing changed. It may be sent again under the same
    /// `id`, also to another node, and is done once.
    pub async fn transact(&self, id: &str, transaction: &Value) -> Result<Value, Error> {
        let id = HeaderValue::from_str(id).map_err(|error| Error::Malformed(error.to_string()))?;
        let request = Request::new(Method::POST, format!("{ROOT}/txn"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .header(REQUEST_ID, id)
            .body(transaction.to_string());
        self.json(request).await
    }

    pub(crate) async fn read(&self, request: Request) -> Result<Bytes, Error> {
        self.send_ok(request).await?.bytes(ANSWER_LEN_MAX).await
    }

    pub(crate) async fn json(&self, request: Request) -> Result<Value, Error> {
        let body = self.read(request).await?;
        serde_json::from_slice(&body).map_err(|error| Error::Unexpected(format!("invalid JSON: {error}")))
    }
}

fn text_of(value: &Value, name: &str) -> String {
    value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}
