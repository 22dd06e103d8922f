//! The controller of EntangleGatewayPools: a token, a Deployment, a Service, a disruption budget and an autoscaler.

use std::sync::Arc;
use std::time::Duration;

use api::cluster::{Token, TokenRequest, TokenRole};
use api::tokens::NewToken;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::runtime::controller::Action;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::cluster::site::{SHORT, Site, data_owners};
use crate::crd::{Autoscaling, EntangleCluster, EntangleGatewayPool, PoolStatus};
use crate::error::Error;
use crate::kubernetes::{Context, condition, secret_text};
use crate::metrics::{IN_FLIGHT, POOL_LABEL, QUEUE_DELAY};
use crate::pods::{self, ADMIN_PORT, S3_PORT, Template};
use crate::problems::{self, Problem};

/// Not every change sends an event: a pod that stays unschedulable sends none.
const INTERVAL: Duration = Duration::from_secs(15);

/// Follows the name of a pool in the names of its objects.
pub const SUFFIX: &str = "-gateway";
/// The component label of the Secrets with tokens.
const TOKEN: &str = "gateway-token";
/// The annotation of the gateways' pods with the ID of their token.
const TOKEN_ID: &str = "entangle.io/token";

pub async fn reconcile(pool: Arc<EntangleGatewayPool>, context: Arc<Context>) -> Result<Action, Error> {
    if pool.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let before = pool.status.clone().unwrap_or_default();
    let mut status = PoolStatus { selector: pods::selector("gateway", &pool.name_any()), ..before.clone() };
    let outcome = apply(&context, &pool).await;
    if let Ok(Deployment { status: Some(deployed), .. }) = &outcome {
        let count = |count: Option<i32>| count.unwrap_or(0).unsigned_abs();
        (status.replicas, status.ready_replicas) = (count(deployed.replicas), count(deployed.ready_replicas));
    }
    let gateways: Vec<Pod> = context.namespace(&*pool).list(&status.selector).await?;
    let problem = outcome.as_ref().err().and_then(Problem::of_error).or_else(|| Problem::of_pods(&gateways));
    let is_available = status.ready_replicas > 0;
    let advice = format!(
        "Check the pods and their logs. After entangle cluster rotate-keys, delete the Secret {}{SUFFIX} to get a new \
         token; with --access-keys, first put the operator's new secret key into the Secret {}-operator",
        pool.name_any(),
        pool.spec.cluster
    );
    let available = match &outcome {
        _ if is_available => ("GatewayReady", String::new()),
        Err(waiting @ Error::ClusterNotReady(_)) => ("WaitingForCluster", waiting.to_string()),
        _ => ("NoGatewayReady", advice),
    };
    status.conditions = vec![
        condition(&*pool, &before.conditions, "Available", is_available, (available.0, &available.1)),
        problems::stalled(&context, &*pool, &before.conditions, problem).await,
    ];
    if status != before {
        context.namespace(&*pool).set_status::<EntangleGatewayPool>(&pool.name_any(), &status).await?;
    }
    match outcome {
        Ok(_) | Err(Error::ClusterNotReady(_)) => Ok(Action::requeue(INTERVAL)),
        Err(error) => Err(error),
    }
}

async fn apply(context: &Context, pool: &EntangleGatewayPool) -> Result<Deployment, Error> {
    let (namespace, spec) = (context.namespace(pool), &pool.spec);
    let cluster = namespace.get::<EntangleCluster>(&spec.cluster).await?;
    let cluster = cluster.ok_or_else(|| Error::NoCluster(spec.cluster.clone()))?;
    let (name, labels) = (format!("{}{SUFFIX}", pool.name_any()), pods::labels("gateway", &pool.name_any()));
    let metadata = json!({ "name": name, "labels": labels, "ownerReferences": [pool.controller_owner_ref(&())] });
    let token = namespace.get::<Secret>(&name).await?;
    let site = match token {
        Some(_) => Site::open(context, &cluster).await?,
        None => Site::open_available(context, &cluster).await?,
    };
    let token = match token {
        Some(token) => token,
        None => {
            let token = issue_token(&site).await?;
            let data = json!({ "token": token.token, "id": token.id });
            // The Secret lasts as long as the store, so that the cluster's controller can revoke the token.
            let (labels, owners) = (pods::labels(TOKEN, &spec.cluster), data_owners(&cluster));
            let metadata = json!({ "name": name, "labels": labels, "ownerReferences": owners });
            namespace.create(json!({ "metadata": metadata, "stringData": data })).await?
        }
    };
    let deployed = namespace.get::<Deployment>(&name).await?;
    // Members are upgraded first. A status from an older operator names no image until its members have settled.
    let image = cluster.status.as_ref().and_then(|status| status.image.clone()).or_else(|| image(deployed.as_ref()?));
    let mut template = Template {
        image: image.as_deref().unwrap_or(site.image()),
        command: if spec.direct_vaults { &["gateway", "--direct-vaults"] } else { &["gateway"] },
        labels: &labels,
        settings: &spec.pod,
        platform: &site.platform,
        env: vec![pods::from_secret("ENTANGLE_JOIN", &name, "token")],
        default_resources: json!({ "requests": { "cpu": "250m", "memory": "128Mi" }, "limits": { "memory": "1Gi" } }),
        mounts: Vec::new(),
    };
    if spec.direct_vaults {
        template.add_vault_access(&cluster.spec);
    }
    // A new token, after its Secret was deleted, restarts the gateways. The Deployment has the only record of the old
    // token, so that token is revoked first.
    let id = secret_text(&token, "id")?;
    if let Some(old) = deployed.and_then(token_id).filter(|old| *old != id) {
        site.connect_any(None, SHORT).await?.api().revoke_token(&old).await?;
    }
    let mut pod = template.metadata();
    pod["annotations"][TOKEN_ID] = json!(id);
    let deployment = json!({
        "replicas": spec.replicas,
        "selector": { "matchLabels": labels },
        "strategy": { "rollingUpdate": { "maxUnavailable": 0 } },
        "template": { "metadata": pod, "spec": template.server(spec.tls_secret.as_deref()) },
    });
    let object = |spec: Value| json!({ "metadata": metadata, "spec": spec });
    let deployment: Deployment = namespace.apply(object(deployment)).await?;
    let (kind, mut ports) =
        (if spec.load_balancer { "LoadBalancer" } else { "ClusterIP" }, vec![json!({ "name": "s3", "port": S3_PORT })]);
    let mut service = json!({ "type": kind, "ipFamilyPolicy": "PreferDualStack", "selector": labels, "ports": ports });
    if spec.load_balancer {
        // Otherwise `aws:SourceIp` in a policy is the address of a Kubernetes node.
        service["externalTrafficPolicy"] = json!("Local");
    }
    namespace.apply::<Service>(object(service)).await?;
    // The admin port has no authentication, so it stays off the load balancer.
    ports = vec![json!({ "name": "admin", "port": ADMIN_PORT })];
    let mut admin = object(json!({ "clusterIP": "None", "selector": labels, "ports": ports }));
    admin["metadata"]["name"] = json!(format!("{name}-admin"));
    namespace.apply::<Service>(admin).await?;
    namespace
        .apply::<PodDisruptionBudget>(object(json!({ "maxUnavailable": 1, "selector": { "matchLabels": labels } })))
        .await?;
    match &spec.autoscaling {
        // Without a ready gateway there are no metrics, and a new autoscaler would raise warnings.
        Some(_) if deployment.status.as_ref().and_then(|status| status.ready_replicas).is_none() => {}
        Some(targets) => {
            drop(namespace.apply::<HorizontalPodAutoscaler>(object(autoscaler(&pool.name_any(), targets))).await?)
        }
        None => namespace.withdraw::<HorizontalPodAutoscaler>(&name).await?,
    }
    Ok(deployment)
}

/// The token is data-only, unless the store's cluster version is too old for that.
async fn issue_token(site: &Site<'_>) -> Result<Token, Error> {
    let address = Some(site.mesh_service());
    let mut new = NewToken::from(TokenRequest { role: TokenRole::Gateway, address, ..TokenRequest::default() });
    new.data_only = true;
    let client = site.connect_any(None, SHORT).await?;
    match client.api().issue_restricted_token(&new).await.map_err(Error::from) {
        // A member before 0.5.0 does not know the field.
        Err(error) if error.is_refusal("OperationRefused") || error.is_refusal("InvalidArgument") => {
            Ok(client.api().issue_token(&new.request).await?.into_inner())
        }
        issued => Ok(issued?.into_inner().issued),
    }
}

fn image(deployment: &Deployment) -> Option<String> {
    deployment.spec.as_ref()?.template.spec.as_ref()?.containers.first()?.image.clone()
}

fn token_id(deployment: Deployment) -> Option<String> {
    deployment.spec?.template.metadata?.annotations?.remove(TOKEN_ID)
}

/// Revokes the tokens of a cluster's deleted pools, once their gateways have drained.
pub async fn revoke_unused_tokens(site: &Site<'_>) -> Result<(), Error> {
    let cluster = site.cluster.name_any();
    for secret in site.namespace.list::<Secret>(&pods::selector(TOKEN, &cluster)).await? {
        let name = secret.name_any();
        let pool = name.strip_suffix(SUFFIX).unwrap_or(&name);
        let is_unused = match site.namespace.get::<EntangleGatewayPool>(pool).await? {
            Some(pool) => pool.spec.cluster != cluster,
            None => site.namespace.list::<Pod>(&pods::selector("gateway", pool)).await?.is_empty(),
        };
        if is_unused {
            site.connect_any(None, SHORT).await?.api().revoke_token(&secret_text(&secret, "id")?).await?;
            site.namespace.delete(&secret).await?;
        }
    }
    Ok(())
}

fn autoscaler(pool: &str, targets: &Autoscaling) -> Value {
    let resource = |name, percent| json!({ "type": "Resource", "resource": { "name": name, "target": { "type": "Utilization", "averageUtilization": percent } } });
    let external = |name, target: Value| {
        let metric = json!({ "name": name, "selector": { "matchLabels": { POOL_LABEL: pool } } });
        json!({ "type": "External", "external": { "metric": metric, "target": target } })
    };
    let metrics = [
        targets.cpu_percent.map(|percent| resource("cpu", percent)),
        targets.memory_percent.map(|percent| resource("memory", percent)),
        targets
            .requests_in_flight
            .map(|count| external(IN_FLIGHT, json!({ "type": "AverageValue", "averageValue": count.to_string() }))),
        targets
            .queue_delay_milliseconds
            .map(|ms| external(QUEUE_DELAY, json!({ "type": "Value", "value": format!("{ms}m") }))),
    ];
    json!({
        "scaleTargetRef": { "apiVersion": EntangleGatewayPool::api_version(&()), "kind": EntangleGatewayPool::kind(&()), "name": pool },
        "minReplicas": targets.min_replicas,
        "maxReplicas": targets.max_replicas,
        "metrics": metrics.into_iter().flatten().collect::<Vec<_>>(),
        "behavior": { "scaleDown": { "stabilizationWindowSeconds": targets.scale_down_delay_seconds } },
    })
}
