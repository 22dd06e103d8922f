//! Erasing an object, and how far the members are with that.

use http::StatusCode;
use node::{Erasure, Wait, WriteRequest};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use types::command::Erase;
use types::{Op, OrderKey, Outcome, Refusal};

use super::{NativeRoutes, document, json, keys};
use crate::access::{Action, Claim};
use crate::context::RequestContext;
use crate::error;
use crate::limits::{JUDGEMENTS_MAX, NOTE_LEN_MAX};

/// What is to be erased: all versions of it, and all that the ledger tells.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    bucket: String,
    key: String,
}

/// Where an erasure stands.
#[derive(Serialize)]
struct Standing {
    /// Names it.
    erasure: String,
    /// Nothing readable is left at any member.
    r#final: bool,
    /// Entries of the ledger that told of the object, once they are found.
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
        let Wanted { bucket, key } = document(context, ("object", NOTE_LEN_MAX))?;
        // All there is of an object is its versions.
        let claim = Claim::native(context);
        let claim = claim.to(Action::DeleteObjectVersion, &bucket, &key);
        for _ in 0..JUDGEMENTS_MAX {
            let mut judged = self.administrator_versions(context)?;
            judged.push(self.frontend.admit(&claim).await?);
            let request = WriteRequest {
                principal: principal.clone(),
                request: None,
                op: Op::Erase(Erase { bucket: bucket.clone(), key: key.clone(), told: None }),
                wait: Wait::Commit,
                judged,
            };
            let written = self.frontend.node.write(request).await.map_err(|error| error::write(&error))?;
            match written.outcome {
                Outcome::Refused(Refusal::AccessChanged) => {}
                Outcome::Refused(refusal) => return Err(refused(&refusal)),
                _ => return self.standing(StatusCode::ACCEPTED, written.order).await,
            }
        }
        Err(error::refusal(&Refusal::AccessChanged))
    }

    pub(super) async fn erasure(&self, order: &str) -> S3Result<S3Response<Body>> {
        let unnamed = || s3_error!(InvalidArgument, "An erasure is named by an order key: 56 hex digits.");
        let order = OrderKey::from_hex(order).ok_or_else(unnamed)?;
        self.standing(StatusCode::OK, order).await
    }

    async fn standing(&self, status: StatusCode, order: OrderKey) -> S3Result<S3Response<Body>> {
        let erasure = self.frontend.node.erasure(order).await.map_err(|error| error::read(&error))?;
        let no_such = || error::custom("NoSuchErasure", StatusCode::NOT_FOUND, "No erasure has this order key.");
        let erasure: Erasure = erasure.ok_or_else(no_such)?;
        let r#final = erasure.is_final();
        let members = erasure.members.into_iter().map(|member| Member {
            replica: member.replica.0,
            done: member.done.is_ok(),
            waits_for: member.done.err(),
        });
        let members = members.collect();
        json(status, &Standing { erasure: order.to_hex(), r#final, entries: erasure.entries, members })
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
