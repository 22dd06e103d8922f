//! Reads as much of a request as it takes to learn its keys. The body is then put together again, byte for byte.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use access::auth::SignedIn;
use api::check::AccessCheck;
use api::import::Change;
use api::objects::Erase;
use api::transaction::{Operation, Transaction};
use bytes::{Bytes, BytesMut};
use http::request::Parts;
use http_body_util::BodyExt as _;
use s3s::S3Result;
use s3wire::body::{BodyFault, FormParser, Inbound, Payload, RequestBody};
use s3wire::error;
use s3wire::groups::{Addressed, CALLER};
use s3wire::limits::DOCUMENT_LEN_MAX;
use s3wire::names::is_bucket_name;
use s3wire::request::{Address, Query, xml};
use s3wire::signature::Signer;
use s3wire::summary::HeadSummary;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use types::limits::JUDGED_MAX;

use super::locate::Locator;
use super::native::object;
use super::need::{Need, Peek, Plan};
use crate::pipeline::Pipeline;

pub(super) struct Peeker<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) locator: &'a Locator,
    pub(super) memory: &'a Arc<Semaphore>,
}

/// The start of a body.
#[derive(Default)]
struct Start {
    bytes: BytesMut,
    awaited: Duration,
    memory: Option<OwnedSemaphorePermit>,
}

impl Peeker<'_> {
    /// Refines a plan. If the request is malformed, the plan stays, and the operation reports the error.
    pub(super) async fn complete(
        &self,
        mut plan: Plan,
        head: &Parts,
        body: &mut RequestBody,
        may_forward: bool,
    ) -> S3Result<Plan> {
        let Some(peek) = plan.peek.take() else { return Ok(plan) };
        let bucket = plan.need.bucket().unwrap_or_default().to_owned();
        if matches!(peek, Peek::Plus | Peek::Form | Peek::Import)
            && (bucket.is_empty()
                || !self.locator.locate(&bucket, may_forward, false).await?.route(&bucket).is_sharded())
        {
            return Ok(plan);
        }
        let mut start = Start::default();
        let found = match peek {
            Peek::Plus => Ok(self.with_spaces(head).await),
            Peek::Form => {
                self.form_key(head, body, &mut start).await.map(|key| key.map(|key| Need::Object(bucket, key)))
            }
            _ => self.document(head, body, &mut start).await.map(|json| of_document(peek, bucket, &json?)),
        };
        if !start.bytes.is_empty() {
            let rest = std::mem::replace(body, RequestBody::Buffered(Bytes::new()));
            *body = RequestBody::resume(start.bytes.freeze(), Some(rest));
        }
        Ok(Plan { need: found?.unwrap_or(plan.need), awaited: start.awaited, memory: start.memory, ..plan })
    }

    async fn with_spaces(&self, head: &Parts) -> Option<Need> {
        // The owner reports a signature that is wrong.
        self.signer(head).await.ok()?.filter(|signer| signer.plus_is_space)?;
        let addressed = Addressed::of_path(head, &head.uri.path().replace('+', "%20"), &self.pipeline.domains)?;
        Some(Need::Object(addressed.bucket, addressed.key))
    }

    async fn signer(&self, head: &Parts) -> S3Result<Option<Signer>> {
        let authenticator = &self.pipeline.authenticator;
        if let Some(signed_in) = head.extensions.get::<SignedIn>() {
            return Ok(Some(signed_in.signer.clone()));
        }
        if let Some(caller) = head.headers.get(CALLER) {
            return Ok(authenticator.verify_relayed(caller).await?.signed_in.map(|signed_in| signed_in.signer));
        }
        let (address, query) = (Address::of(head, &self.pipeline.domains), Query::of(&head.uri));
        let signed = authenticator.verify_head(head, &query, address.host_bucket.as_deref()).await?;
        Ok(signed.map(|(signer, _)| signer))
    }

    /// The parser limits the fields before the file.
    async fn form_key(&self, head: &Parts, body: &mut RequestBody, start: &mut Start) -> S3Result<Option<String>> {
        let content_type = head.headers.get(http::header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let Some(Ok(mut parser)) = content_type.filter(|text| FormParser::is_form(text)).map(FormParser::new) else {
            return Ok(None);
        };
        while let Some(piece) = self.read(body, start).await? {
            parser.push(&piece);
            match parser.fields() {
                Ok(None) => {}
                Ok(Some(form)) => return Ok(s3::form::key_of(form)),
                Err(_) => break,
            }
        }
        Ok(None)
    }

    /// The decoded JSON of a native request. Only a client with a valid signature makes this node hold that much.
    async fn document(&self, head: &Parts, body: &mut RequestBody, start: &mut Start) -> S3Result<Option<Bytes>> {
        let Some(signer) = self.signer(head).await? else { return Ok(None) };
        while self.read(body, start).await?.is_some() {}
        let raw = std::mem::take(&mut start.bytes).freeze();
        *body = RequestBody::Buffered(raw.clone());
        let (inbound, summary) =
            (Inbound::new(head, RequestBody::Buffered(raw)), HeadSummary::of(&head.headers, Some(&signer))?);
        let mut payload = Payload::new(&inbound, &summary, Some(&signer), self.pipeline.body_idle, u64::MAX);
        let mut pieces = Vec::new();
        while let Some(piece) = payload.next().await.map_err(|fault| error::fault(&fault))? {
            pieces.push(piece);
        }
        let json = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
        Ok(xml::normalize(&json).ok())
    }

    /// Adds the next piece of a body to `start`, and returns it.
    async fn read(&self, body: &mut RequestBody, start: &mut Start) -> S3Result<Option<Bytes>> {
        let failed = |fault| error::fault(&fault);
        let began = Instant::now();
        let frame = timeout(self.pipeline.body_idle, body.frame()).await.map_err(|_| failed(BodyFault::Stalled))?;
        start.awaited += began.elapsed();
        let Some(frame) = frame else {
            *body = RequestBody::Buffered(Bytes::new());
            return Ok(None);
        };
        let piece = frame.map_err(|_| failed(BodyFault::Truncated))?.into_data().unwrap_or_default();
        let len = u32::try_from(piece.len()).ok().filter(|_| start.bytes.len() + piece.len() <= DOCUMENT_LEN_MAX);
        let more = Arc::clone(self.memory).try_acquire_many_owned(len.ok_or_else(|| failed(BodyFault::TooLarge))?);
        let more = more.map_err(|_| failed(BodyFault::NoMemory))?;
        match &mut start.memory {
            Some(memory) => memory.merge(more),
            None => start.memory = Some(more),
        }
        start.bytes.extend_from_slice(&piece);
        Ok(Some(piece))
    }
}

fn of_document(peek: Peek, bucket: String, json: &[u8]) -> Option<Need> {
    Some(match peek {
        Peek::Transaction => of_transaction(serde_json::from_slice(json).ok()?)?,
        Peek::Erasure => {
            let Erase { bucket, key } = serde_json::from_slice(json).ok()?;
            object(Some(&bucket), Some(&key))
        }
        Peek::AccessCheck => {
            let AccessCheck { bucket, key, .. } = serde_json::from_slice(json).ok()?;
            object(Some(&bucket), Some(&key))
        }
        Peek::Import => {
            let (Change::Marker { key, .. } | Change::Update { key, .. } | Change::Remove { key, .. }) =
                serde_json::from_slice(json).ok()?;
            Need::Object(bucket, key)
        }
        Peek::Plus | Peek::Form => return None,
    })
}

fn of_transaction(transaction: Transaction) -> Option<Need> {
    let mut keys: Vec<(String, String)> =
        transaction.compare.into_iter().map(|compare| (compare.bucket, compare.key)).collect();
    for operation in transaction.operations {
        match operation {
            Operation::Put(put) => keys.push((put.bucket, put.key)),
            Operation::Delete(deleted) => keys.push((deleted.bucket, deleted.key)),
            Operation::Copy(copy) => keys.extend([(copy.bucket, copy.key), (copy.source.bucket, copy.source.key)]),
        }
    }
    keys.retain(|(bucket, _)| is_bucket_name(bucket));
    // The operation refuses more buckets, before it proposes anything.
    let buckets = keys.iter().map(|(bucket, _)| bucket).collect::<BTreeSet<_>>().len();
    (1..=JUDGED_MAX).contains(&buckets).then_some(Need::Transaction(keys))
}
