//! An EntangleCluster with its credentials: the names of its parts, and connections to its members.

use std::io::Write as _;
use std::time::Duration;

use client::{Client, Credentials, Options};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::crd::EntangleCluster;
use crate::error::Error;
use crate::kubernetes::{Context, Namespace, secret_text};
use crate::plan::Serial;
use crate::pods::{self, MESH_PORT, S3_PORT};

pub const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
pub const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
/// Tells this Kubernetes cluster's members from those of other operators in the same store.
const SITE: &str = "site";
const INITIALISED: &str = "initialised";
/// Time limit of requests that change nothing, or little.
pub const SHORT: Duration = Duration::from_secs(10);

pub struct Site<'a> {
    pub context: &'a Context,
    pub cluster: &'a EntangleCluster,
    pub namespace: Namespace,
    pub credentials: Credentials,
    pub is_initialised: bool,
    prefix: String,
}

impl<'a> Site<'a> {
    /// Reads the operator's own Secret, `NAME-operator`.
    pub async fn open(context: &'a Context, cluster: &'a EntangleCluster) -> Result<Self, Error> {
        let namespace = context.namespace(cluster);
        let secret = namespace.secret(&state_name(cluster)).await?;
        Ok(Self {
            credentials: Credentials::new(secret_text(&secret, ACCESS_KEY)?, secret_text(&secret, SECRET_KEY)?),
            is_initialised: secret_text(&secret, INITIALISED).is_ok(),
            prefix: format!("{}-{}-", cluster.name_any(), secret_text(&secret, SITE)?),
            context,
            cluster,
            namespace,
        })
    }

    /// Creates that Secret for a new cluster. Where volumes exist without it, nothing is created.
    pub async fn prepare(context: &Context, cluster: &EntangleCluster) -> Result<(), Error> {
        let (namespace, name) = (context.namespace(cluster), cluster.name_any());
        if namespace.get::<Secret>(&state_name(cluster)).await?.is_some()
            || !namespace.list::<PersistentVolumeClaim>(&pods::selector("member", &name)).await?.is_empty()
        {
            return Ok(());
        }
        let (access_key, secret_key) = match &cluster.spec.join {
            Some(join) => {
                let invitation = namespace.secret(&join.name).await?;
                (secret_text(&invitation, ACCESS_KEY)?, secret_text(&invitation, SECRET_KEY)?)
            }
            None => (format!("operator-{}", random(4)?), random(24)?),
        };
        let data = json!({ ACCESS_KEY: access_key, SECRET_KEY: secret_key, SITE: random(3)? });
        let metadata = json!({ "name": state_name(cluster), "ownerReferences": data_owners(cluster) });
        namespace.create::<Secret>(json!({ "metadata": metadata, "stringData": data })).await.map(drop)
    }

    pub async fn mark_initialised(&self) -> Result<(), Error> {
        self.namespace
            .merge::<Secret>(&state_name(self.cluster), json!({ "stringData": { INITIALISED: "true" } }))
            .await
    }

    /// The name of a member: of its node in the store, and of its pod, claim and ticket.
    pub fn member(&self, serial: Serial) -> String {
        format!("{}{serial}", self.prefix)
    }

    pub fn serial(&self, name: &str) -> Option<Serial> {
        name.strip_prefix(&self.prefix)?.parse().ok()
    }

    pub fn image(&self) -> &str {
        self.cluster.spec.image.as_deref().unwrap_or(&self.context.image)
    }

    pub fn headless_service(&self) -> String {
        format!("{}-members", self.cluster.name_any())
    }

    /// An address that resolves to all local members, whichever they are by then.
    pub fn mesh_service(&self) -> String {
        format!("{}.{}.svc.{}:{MESH_PORT}", self.headless_service(), self.namespace.name, self.context.cluster_domain)
    }

    pub fn scheme(&self) -> &'static str {
        if self.cluster.spec.tls_secret.is_some() { "https" } else { "http" }
    }

    pub async fn connect(&self, member: &str, timeout: Duration) -> Result<Client, Error> {
        let url =
            format!("{}://{member}.{}.{}.svc:{S3_PORT}", self.scheme(), self.headless_service(), self.namespace.name);
        let mut options = Options::new(url.parse()?);
        (options.credentials, options.timeout) = (Some(self.credentials.clone()), timeout);
        let mut ca_file = None;
        if let Some(name) = &self.cluster.spec.tls_secret {
            let secret = self.namespace.secret(name).await?;
            // Without a CA in the Secret, the system's are trusted.
            if let Ok(ca) = secret_text(&secret, "ca.crt") {
                let file = ca_file.insert(tempfile::NamedTempFile::new()?);
                file.write_all(ca.as_bytes())?;
                options.ca = Some(file.path().to_owned());
            }
        }
        Ok(Client::new(options)?)
    }

    /// A connection to a ready member other than `except`.
    pub async fn connect_any(&self, except: Option<Serial>, timeout: Duration) -> Result<Client, Error> {
        let pods = self.namespace.list::<Pod>(&pods::selector("member", &self.cluster.name_any())).await?;
        let ready = pods.iter().filter(|pod| pods::is_ready(pod));
        let chosen = ready.min_by_key(|pod| self.serial(&pod.name_any()) == except).ok_or(Error::NoMember)?;
        self.connect(&chosen.name_any(), timeout).await
    }
}

pub fn state_name(cluster: &EntangleCluster) -> String {
    format!("{}-operator", cluster.name_any())
}

/// The owners of what holds or unlocks data: none, unless that is to be deleted with the resource.
pub fn data_owners(cluster: &EntangleCluster) -> Value {
    json!(Vec::from_iter(cluster.controller_owner_ref(&()).filter(|_| cluster.spec.storage.delete_with_cluster)))
}

fn random(len: usize) -> Result<String, Error> {
    let mut bytes = vec![0; len];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| std::io::Error::other("the system has no random numbers"))?;
    Ok(hex::encode(bytes))
}
