//! Scheduled backups: a CronJob that runs `entangle backup` against the cluster's Service.

use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus};
use k8s_openapi::api::core::v1::Affinity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::manifests;
use super::site::{ACCESS_KEY, SECRET_KEY, Site, state_name};
use crate::crd::{Backup, PodSettings};
use crate::error::Error;
use crate::kubernetes::secret_text;
use crate::pods::{self, Mount, Template, from_secret, variable};

/// Attempts after the first, for each scheduled time. Each continues where the one before stopped.
const RETRIES: u32 = 3;

pub async fn apply(site: &Site<'_>) -> Result<(), Error> {
    let Some(backup) = &site.cluster.spec.backup else { return site.namespace.withdraw::<CronJob>(&name(site)).await };
    // A pod that lacks a Secret would wait for it without any sign at the cluster.
    secret_text(&site.namespace.secret(&backup.key_secret).await?, "key")?;
    if let Some(secret) = &backup.credentials_secret {
        site.namespace.secret(secret).await?;
    }
    let mut ca_secret = None;
    if let Some(secret) = &site.cluster.spec.tls_secret {
        ca_secret = secret_text(&site.namespace.secret(secret).await?, "ca.crt").ok().map(|_| secret.as_str());
    }
    site.namespace.apply::<CronJob>(cron_job(site, backup, ca_secret)).await.map(drop)
}

/// Whether the last finished backup succeeded, with a reason and a message. `None` before the first one has finished.
pub async fn health(
    site: &Site<'_>,
    previous: Option<&Condition>,
) -> Result<Option<(bool, &'static str, String)>, Error> {
    if site.cluster.spec.backup.is_none() {
        return Ok(None);
    }
    let Some(status) = site.namespace.get::<CronJob>(&name(site)).await?.and_then(|job| job.status) else {
        return Ok(None);
    };
    Ok(verdict(status, previous, &site.cluster.name_any()))
}

fn verdict(status: CronJobStatus, previous: Option<&Condition>, cluster: &str) -> Option<(bool, &'static str, String)> {
    let is_running = status.active.is_some_and(|jobs| !jobs.is_empty());
    // A new Job overwrites the schedule time, which is the CronJob's only trace of a failure.
    if let Some(failed) = previous.filter(|previous| is_running && previous.status == "False")
        && status.last_successful_time.as_ref().is_none_or(|done| done.0 <= failed.last_transition_time.0)
    {
        return Some((false, "Failed", failed.message.clone()));
    }
    match (status.last_schedule_time, status.last_successful_time) {
        (scheduled, Some(done)) if is_running || scheduled.as_ref().is_none_or(|scheduled| scheduled.0 <= done.0) => {
            Some((true, "Completed", format!("The last backup was completed at {}", done.0)))
        }
        (Some(scheduled), _) if !is_running => {
            let pods = pods::selector("backup", cluster);
            Some((false, "Failed", format!("The backup of {} failed; run kubectl logs -l {pods}", scheduled.0)))
        }
        _ => None,
    }
}

fn name(site: &Site<'_>) -> String {
    format!("{}-backup", site.cluster.name_any())
}

fn cron_job(site: &Site<'_>, backup: &Backup, ca_secret: Option<&str>) -> Value {
    let (cluster, spec) = (site.cluster.name_any(), &site.cluster.spec);
    let labels = pods::labels("backup", &cluster);
    let keep = backup.keep.map(|keep| keep.to_string());
    let mut command = vec!["backup", "--to", backup.url.as_str(), "--key-file", "/etc/entangle/backup/key"];
    command.extend(backup.endpoint.iter().flat_map(|endpoint| ["--store-endpoint", endpoint.as_str()]));
    command.extend(keep.iter().flat_map(|keep| ["--keep", keep.as_str()]));
    let group = spec.group.as_deref().or(backup.own_group_only.then_some("root"));
    command.extend(group.into_iter().flat_map(|group| ["--group", group]));
    let mut mounts = Mount::shared(spec);
    mounts.push(Mount::secret("backup", &backup.key_secret));
    // These take precedence over the `AWS_` variables, which are those of the backup's bucket.
    let mut env = vec![
        variable("ENTANGLE_ENDPOINT", &site.endpoint()),
        from_secret("ENTANGLE_ACCESS_KEY", &state_name(site.cluster), ACCESS_KEY),
        from_secret("ENTANGLE_SECRET_KEY", &state_name(site.cluster), SECRET_KEY),
    ];
    if let Some(secret) = ca_secret {
        mounts.push(Mount::secret("tls", secret).only("ca.crt"));
        env.push(variable("ENTANGLE_CA", "/etc/entangle/tls/ca.crt"));
    }
    // The members' requests would be far too large, and their variables are settings of `serve`.
    // Their anti-affinity could leave no node for a backup.
    let settings = backup.pod.clone().unwrap_or_else(|| {
        let node_affinity = spec.pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
        let affinity = node_affinity.map(|nodes| Affinity { node_affinity: Some(nodes), ..Affinity::default() });
        PodSettings { resources: None, env: Default::default(), affinity, ..spec.pod.clone() }
    });
    let default_resources = json!({ "requests": { "cpu": "100m", "memory": "256Mi" } });
    let template = Template {
        image: site.image(),
        command: &command,
        labels: &labels,
        settings: &settings,
        platform: &site.platform,
        env,
        default_resources,
        mounts,
    };
    let (pod_metadata, mut pod) = (template.metadata(), template.spec());
    pod["restartPolicy"] = json!("Never");
    if let Some(secret) = &backup.credentials_secret {
        pod["containers"][0]["envFrom"] = json!([{ "secretRef": { "name": secret } }]);
    }
    let mut metadata = manifests::metadata(site, &name(site));
    metadata["labels"] = labels.clone();
    let job = json!({ "backoffLimit": RETRIES, "template": { "metadata": pod_metadata, "spec": pod } });
    json!({
        "metadata": metadata,
        "spec": { "schedule": backup.schedule, "timeZone": "Etc/UTC", "concurrencyPolicy": "Forbid", "jobTemplate": { "spec": job } },
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn a_failure_stands_until_a_later_backup_has_succeeded() {
        let day = |day: u8| format!("2027-01-0{day}T03:00:00Z");
        let failed = json!({
            "type": "BackupSucceeded", "status": "False", "reason": "Failed", "message": "", "lastTransitionTime": day(2),
        });
        let failed: Condition = from_value(failed).unwrap();
        for (previous, succeeded, expected) in [
            (Some(&failed), Some(1), Some(false)),
            (Some(&failed), None, Some(false)),
            (Some(&failed), Some(3), Some(true)),
            (None, Some(1), Some(true)),
            (None, None, None),
        ] {
            let running =
                json!({ "active": [{}], "lastScheduleTime": day(4), "lastSuccessfulTime": succeeded.map(day) });
            let found = verdict(from_value(running).unwrap(), previous, "store");
            assert_eq!(found.map(|(holds, ..)| holds), expected, "{succeeded:?}");
        }
    }
}
