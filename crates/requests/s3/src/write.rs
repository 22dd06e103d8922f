//! The write path that all operations share: authorize, check the quota, propose, and turn a refusal into an error.

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::reads;
use http::HeaderMap;
use node::{Deadline, WriteRequest};
use s3s::{S3Error, S3Result, s3_error};
use s3wire::error;
use s3wire::error_fields::ErrorFields as _;
use s3wire::outcome::{RESPONSE_HEADERS, add_receipt_headers, receipt_headers};
use types::attributes::CannedAcl;
use types::command::AccessVersion;
use types::{Op, OrderKey, Outcome, Refusal};

use crate::call::Call;
use crate::object_headers::{ObjectHeaders, VALUES_LEN};
use crate::state::S3Api;
use crate::{conditions, headers, unimplemented};

/// A write that was applied.
pub(crate) struct Committed {
    pub(crate) outcome: Outcome,
    pub(crate) order: OrderKey,
    pub(crate) receipt: Option<Vec<u8>>,
}

/// A write that was not applied, because the rules or tags that authorized it changed before it executed. It must be authorized again.
pub(crate) struct RulesChanged;

impl S3Api {
    /// Authorizes and commits `op`. A refusal becomes an error. Both results carry the receipt and the order key as headers.
    pub(crate) fn write(&self, call: &Call, op: Op) -> impl Future<Output = S3Result<(Outcome, HeaderMap)>> {
        // Boxed, so that its size does not count for the future of every caller.
        let mut op = Box::new(op);
        async move {
            let committed = self.commit(call, &mut op).await?;
            let headers = self.write_headers(call, &committed, HeaderMap::with_capacity(RESPONSE_HEADERS));
            Ok((committed.outcome, headers.into_map()))
        }
    }

    /// As [`Self::write`], without the headers of a success. Takes the operation out of `op`: passed by value, it would be held twice
    /// by each future in the call chain.
    pub(crate) async fn commit(&self, call: &Call, op: &mut Op) -> S3Result<Committed> {
        if call.acl.is_some_and(|acl| acl != CannedAcl::Private) {
            return Err(unimplemented::header("x-amz-acl"));
        }
        let mut deadline = Some(self.write_times(call, op));
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let versions = self.authorize_write(call, op).await?;
            self.expect_default_keys(call)?;
            self.refuse_cycle(call)?;
            if let Err(refusal) = call.expect_prepared().and_then(|()| self.check_quota(op)) {
                return self.replay(call, op, refusal).await;
            }
            if let Ok(committed) = self.propose(call, op, versions, &mut deadline).await? {
                return Ok(committed);
            }
        }
        Err(rules_keep_changing())
    }

    /// The times that bind every attempt of a write.
    fn write_times(&self, call: &Call, op: &Op) -> Deadline {
        let times = self.node.accept_write(op, call.context.delay());
        // The time of a large body is no delay, unless its link has failed. An operation without a body gets no such allowance.
        let silence = call.context.since_link_silence();
        silence.map_or(times, |age| times.not_after(self.node.accept_write(&Op::Barrier, age)))
    }

    /// The response headers that all writes share. They replace the headers in `map`.
    pub(crate) fn write_headers(&self, call: &Call, committed: &Committed, mut map: HeaderMap) -> ObjectHeaders {
        map.clear();
        let values = add_receipt_headers(&mut map, committed.order, committed.receipt.as_deref(), VALUES_LEN);
        self.add_expiration_header(call, &committed.outcome, &mut map);
        ObjectHeaders::with_buffer(map, values)
    }

    /// Proposes a write that was authorized under the rules with these `versions`. Takes the operation out of `op`, and puts it back
    /// if the rules have changed. `deadline` is then set, and binds the next attempt.
    pub(crate) async fn propose(
        &self,
        call: &Call,
        op: &mut Op,
        versions: Vec<AccessVersion>,
        deadline: &mut Option<Deadline>,
    ) -> S3Result<Result<Committed, RulesChanged>> {
        let request = call.retry_token(op)?;
        let wait = headers::wait(&call.headers)?;
        let is_change = matches!(*op, Op::ChangeObject(_));
        let principal = call.principal().to_owned();
        let request =
            WriteRequest { principal, request, op: core::mem::replace(op, Op::Barrier), wait, judged: versions };
        let written = self.node.write_until(request, *deadline).await.map_err(|error| error::write(&error))?;
        if let Some(refused) = written.refused {
            // Another member may have coordinated the write, and executed the change before this node.
            Box::pin(reads::catch_up_shared(&self.node)).await?;
            (*op, *deadline) = (*refused, written.deadline);
            return Ok(Err(RulesChanged));
        }
        match written.outcome {
            Outcome::Refused(refusal) => {
                let error = match refusal {
                    Refusal::DeleteMarker if is_change => s3_error!(MethodNotAllowed),
                    refusal => conditions::refusal(&refusal, &call.headers),
                };
                Err(error.headers_too(receipt_headers(written.order, written.receipt.as_deref())))
            }
            outcome => Ok(Ok(Committed { outcome, order: written.order, receipt: written.receipt })),
        }
    }
}

/// The error after the rules changed during every attempt.
pub(crate) fn rules_keep_changing() -> S3Error {
    s3_error!(ServiceUnavailable, "The bucket's access settings or the object's tags keep changing; try again.")
}

/// The error for an outcome that the operation cannot have, which is a bug.
pub(crate) fn unexpected(outcome: &Outcome) -> S3Error {
    tracing::error!(?outcome, "an operation had an unexpected outcome");
    s3_error!(InternalError)
}
