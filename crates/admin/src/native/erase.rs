//! Erasure of an object, and its progress at each member.

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext};
use api::objects::{Erase as EraseRequest, Erasure, ErasureProgress};
use http::StatusCode;
use node::{Wait, WriteRequest};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::command::Erase;
use types::{Op, OrderKey, Outcome, Refusal};

use super::{NativeRoutes, document, json, keys};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    pub(super) async fn erase(&self, context: &RequestContext, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let principal = keys::principal(&request).to_owned();
        let EraseRequest { bucket, key } = document(context, ("object", SMALL_DOCUMENT_LEN_MAX))?;
        // Erasure deletes every version, so it needs the permission to delete versions.
        let permission = context.native_permission();
        let permission = permission.to(Action::DeleteObjectVersion, &bucket, &key);
        for _ in 0..AUTHORIZATION_ATTEMPTS_MAX {
            let mut judged = self.administrator_versions(context)?;
            judged.push(self.authorizer.authorize(&permission).await?);
            let request = WriteRequest {
                principal: principal.clone(),
                request: None,
                op: Op::Erase(Erase { bucket: bucket.clone(), key: key.clone(), told: None }),
                wait: Wait::Commit,
                judged,
            };
            let written = self.node.write(request).await.map_err(|error| error::write(&error))?;
            match written.outcome {
                Outcome::Refused(Refusal::AccessChanged) => {}
                Outcome::Refused(refusal) => return Err(refused(&refusal)),
                _ => return self.progress(StatusCode::ACCEPTED, written.order).await,
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }

    pub(super) async fn erasure(&self, order: &str) -> S3Result<S3Response<Body>> {
        let unnamed = || s3_error!(InvalidArgument, "An erasure is named by an order key: 56 hex digits.");
        let order = OrderKey::from_hex(order).ok_or_else(unnamed)?;
        self.progress(StatusCode::OK, order).await
    }

    async fn progress(&self, status: StatusCode, order: OrderKey) -> S3Result<S3Response<Body>> {
        let erasure = self.node.erasure(order).await.map_err(|error| error::read(&error))?;
        let no_such = || error::custom("NoSuchErasure", StatusCode::NOT_FOUND, "No erasure has this order key.");
        let erasure = erasure.ok_or_else(no_such)?;
        let r#final = erasure.is_final();
        let members = erasure.members.into_iter().map(|member| ErasureProgress {
            replica: member.replica.0,
            done: member.done.is_ok(),
            waits_for: member.done.err(),
        });
        let members = members.collect();
        json(status, &Erasure { erasure: order.to_hex(), r#final, entries: erasure.entries, members })
    }
}

fn refused(refusal: &Refusal) -> S3Error {
    match refusal {
        Refusal::TooManyRows => error::custom(
            "TooManyVersions",
            StatusCode::CONFLICT,
            "The object has more versions or parts than can be erased at once. Delete versions first, and then erase \
             it: the ledger's details of those versions are erased as well.",
        ),
        refusal => error::refusal(refusal),
    }
}
