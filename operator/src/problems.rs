//! Why a resource makes no progress: the condition `Stalled` and its warning event.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::runtime::events::EventType;

use crate::error::Error;
use crate::kubernetes::{Context, Kind, condition};

/// A pod is often unschedulable for a moment, while its volume is provisioned.
const SCHEDULING_GRACE_SECONDS: i64 = 15;
const STEP_FAILED: &str = "StepFailed";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub reason: &'static str,
    pub message: String,
}

impl Problem {
    /// `None` for an error that ends by itself.
    pub fn of_error(error: &Error) -> Option<Self> {
        let reason = match error {
            Error::ClusterNotReady(_) | Error::BucketNotReady(_) => return None,
            Error::NotAllowed { .. } => "NotAllowed",
            Error::ForeignBucket(_) | Error::ForeignKey(_) | Error::ForeignSecret(_) => "NameTaken",
            Error::HoldsBuckets(_) | Error::UnknownBuckets { .. } => "DeletionRefused",
            _ => STEP_FAILED,
        };
        Some(Self { reason, message: error.to_string() })
    }

    /// The problem of the first pod that cannot start.
    pub fn of_pods(pods: &[Pod]) -> Option<Self> {
        pods.iter().find_map(|pod| Self::of_pod(pod, Timestamp::now().as_second()))
    }

    fn of_pod(pod: &Pod, now_s: i64) -> Option<Self> {
        let status = pod.status.as_ref().filter(|_| pod.metadata.deletion_timestamp.is_none())?;
        let problem = |reason, what: &str, detail: Option<&str>| {
            Some(Self {
                reason,
                message: format!("The pod {} {what}: {}", pod.name_any(), detail.unwrap_or("no details")),
            })
        };
        let mut conditions = status.conditions.iter().flatten();
        if let Some(unscheduled) = conditions.find(|found| found.type_ == "PodScheduled" && found.status == "False") {
            let since_s = unscheduled.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
            let problem = problem("Unschedulable", "cannot be scheduled", unscheduled.message.as_deref());
            return problem.filter(|_| now_s - since_s >= SCHEDULING_GRACE_SECONDS);
        }
        let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        containers.into_iter().find_map(|container| {
            let waiting = container.state.as_ref()?.waiting.as_ref()?;
            let last = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
            let detail = waiting.message.as_deref();
            match waiting.reason.as_deref()? {
                "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => {
                    problem("ImagePullFailed", "cannot pull its image", detail)
                }
                "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
                    problem("ContainerNotStarted", "cannot start its container", detail)
                }
                // A removed member exits with 0, and is restarted if an older operator has made its pod.
                "CrashLoopBackOff" => {
                    let code = last.map(|last| last.exit_code).filter(|code| *code != 0)?;
                    problem(
                        "CrashLoop",
                        &format!("keeps exiting with code {code}"),
                        Some("see kubectl logs --previous"),
                    )
                }
                _ => None,
            }
        })
    }
}

/// The condition `Stalled`. A problem that `before` does not show also raises a warning.
pub async fn stalled(
    context: &Context,
    resource: &impl Kind,
    before: &[Condition],
    problem: Option<Problem>,
) -> Condition {
    let Some(Problem { reason, message }) = problem else {
        return condition(resource, before, "Stalled", false, ("NoFailure", ""));
    };
    // The kubelet alternates between two messages for one failed pull.
    let is_same = |old: &Condition| old.reason == reason && (reason != STEP_FAILED || old.message == message);
    if !before.iter().any(|old| old.type_ == "Stalled" && is_same(old)) {
        context.event(resource, EventType::Warning, reason, &message).await;
    }
    condition(resource, before, "Stalled", true, (reason, &message))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn reason(status: Value, now_s: i64) -> Option<&'static str> {
        let pod = serde_json::from_value(json!({ "metadata": { "name": "a" }, "status": status })).unwrap();
        Problem::of_pod(&pod, now_s).map(|problem| problem.reason)
    }

    #[test]
    fn only_a_pod_that_cannot_start_is_a_problem() {
        let unscheduled =
            json!({ "type": "PodScheduled", "status": "False", "lastTransitionTime": "1970-01-01T00:00:00Z" });
        assert_eq!(reason(json!({ "conditions": [unscheduled] }), 14), None);
        assert_eq!(reason(json!({ "conditions": [unscheduled] }), 15), Some("Unschedulable"));
        let waiting = |why: &str, exit_code: i32| {
            let container = json!({
                "name": "entangle", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": { "waiting": { "reason": why } }, "lastState": { "terminated": { "exitCode": exit_code } },
            });
            reason(json!({ "containerStatuses": [container] }), 0)
        };
        assert_eq!(waiting("ContainerCreating", 0), None);
        assert_eq!(waiting("ImagePullBackOff", 0), Some("ImagePullFailed"));
        assert_eq!(waiting("CrashLoopBackOff", 2), Some("CrashLoop"));
        assert_eq!(waiting("CrashLoopBackOff", 0), None);
    }
}
