//! Erasure of an object, and its progress at each member.

use access::limits::AUTHORIZATION_ATTEMPTS_MAX;
use access::{Action, RequestContext};
use http::StatusCode;
use node::{Erasure, Wait, WriteRequest};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use serde::{Deserialize, Serialize};
use types::command::Erase;
use types::{Op, OrderKey, Outcome, Refusal};

use super::{NativeRoutes, document, json, keys};
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

/// The object to erase: all its versions, and its details in the ledger.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EraseRequest {
    bucket: String,
    key: String,
}

/// The progress of an erasure.
#[derive(Serialize)]
struct Progress {
    /// The order key that identifies the erasure.
    erasure: String,
    /// Nothing readable is left at any member.
    r#final: bool,
    /// The number of ledger entries about the object, once they have been found.
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<u64>,
    members: Vec<Member>,
}

#[derive(Serialize)]
struct Member {
    replica: u32,
    done: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<String>,
}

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
        let erasure: Erasure = erasure.ok_or_else(no_such)?;
        let r#final = erasure.is_final();
        let members = erasure.members.into_iter().map(|member| Member {
            replica: member.replica.0,
            done: member.done.is_ok(),
            waits_for: member.done.err(),
        });
        let members = members.collect();
        json(status, &Progress { erasure: order.to_hex(), r#final, entries: erasure.entries, members })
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
