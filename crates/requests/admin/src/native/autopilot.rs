//! The autopilot's routes: its status and mode, explanations, its history and traces.

use std::collections::BTreeMap;

use access::RequestContext;
use api::autopilot::SetMode;
use http::{Method, StatusCode};
use node::AutopilotError;
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use serde_json::{Value, json};
use types::command::AutopilotMode;

use super::keys::principal;
use super::{NativeRoutes, document, no_such_route};
use crate::documents;
use crate::limits::SMALL_DOCUMENT_LEN_MAX;

impl NativeRoutes {
    /// Serves `autopilot` and the routes below it; `part` is the rest of the path.
    pub(super) async fn autopilot(
        &self,
        context: &RequestContext,
        request: S3Request<Body>,
        part: &str,
    ) -> S3Result<S3Response<Body>> {
        let node = &self.node;
        let query = request.uri.query().unwrap_or_default().to_owned();
        let parameter = |parameter: &str| {
            form_urlencoded::parse(query.as_bytes())
                .find(|(name, _)| name == parameter)
                .map(|(_, value)| value.into_owned())
        };
        // The pilot may run another release, so its JSON is passed on unparsed.
        let mut response = match (request.method.clone(), part) {
            (Method::GET, "") => {
                let pilot = node.autopilot_overview().await.unwrap_or_default();
                let ranges = pilot.get("ranges").cloned().unwrap_or_else(|| json!([]));
                let local = documents::autopilot_status(node.autopilot());
                json!({ "local": local, "pilot": pilot["status"], "ranges": ranges, "avoided": pilot["avoided"] })
            }
            (Method::POST, "") => {
                let SetMode { mode } = document(context, ("setting of the autopilot", SMALL_DOCUMENT_LEN_MAX))?;
                let mode = AutopilotMode::from_name(mode.as_str())
                    .ok_or_else(|| s3_error!(InvalidArgument, "The mode must be off, optimizer, shadow or learned."))?;
                node.set_autopilot_mode(principal(&request), mode).await.map_err(|error| refused(&error))?;
                json!({ "mode": mode.name() })
            }
            (Method::GET, "explain") => {
                let prefix = parameter("prefix").ok_or_else(|| s3_error!(InvalidArgument, "The prefix is missing."))?;
                match node.autopilot_explanation(&prefix).await.map_err(|error| refused(&error))? {
                    range @ Value::Object(_) => json!({ "range": range }),
                    _ => {
                        let message = if prefix.is_empty() {
                            "The autopilot decides for each bucket separately at present. Name a bucket."
                        } else {
                            "The autopilot has seen no recent requests in this bucket."
                        };
                        return Err(error::custom("NoSuchRange", StatusCode::NOT_FOUND, message));
                    }
                }
            }
            (Method::GET, "history") => {
                let decisions = node.autopilot_history().await.map_err(|error| refused(&error))?;
                json!({ "decisions": decisions.into_iter().map(documents::decision).collect::<Vec<_>>() })
            }
            (Method::GET, "trace") => {
                let after_ms = parameter("after").map_or(Ok(0), |text| text.parse());
                let after_ms =
                    after_ms.map_err(|_| s3_error!(InvalidArgument, "`after` must be Unix milliseconds."))?;
                json!({ "frames": node.autopilot_trace(after_ms).await.map_err(|error| refused(&error))? })
            }
            (_, "" | "explain" | "history" | "trace") => return Err(s3_error!(MethodNotAllowed)),
            _ => return Err(no_such_route()),
        };
        let nodes = node.nodes().map_err(|error| error::read(&error))?.into_iter().map(|row| row.node);
        let names: BTreeMap<String, String> =
            nodes.map(|node| (node.member.replica.0.to_string(), node.label)).collect();
        response["names"] = json!(names);
        super::json(StatusCode::OK, &response)
    }
}

fn refused(reason: &AutopilotError) -> S3Error {
    match reason {
        AutopilotError::Write(reason) => error::write(reason),
        AutopilotError::Read(reason) => error::read(reason),
        AutopilotError::NoPilot => s3_error!(ServiceUnavailable, "No response: {reason}."),
        AutopilotError::Engine | AutopilotError::Inactive => {
            error::custom("AutopilotInactive", StatusCode::CONFLICT, format!("Not possible: {reason}."))
        }
    }
}
