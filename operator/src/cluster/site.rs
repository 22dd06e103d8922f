//! An EntangleCluster with its credentials: the names of its parts, and connections to its members.

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use api::cluster::MemberRoles;
use client::{Client, Credentials, Options};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::crd::EntangleCluster;
use crate::error::Error;
use crate::kubernetes::{Context, Namespace, secret_text};
use crate::plan::Serial;
use crate::platform::Platform;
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
    pub platform: Platform,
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
            platform: Platform::read(context, cluster).await?,
            context,
            cluster,
            namespace,
        })
    }

    /// Like [`Site::open`], for resources that wait until their cluster serves requests.
    pub async fn open_available(context: &'a Context, cluster: &'a EntangleCluster) -> Result<Self, Error> {
        let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
        if !conditions.any(|found| found.type_ == "Available" && found.status == "True") {
            return Err(Error::ClusterNotReady(cluster.name_any()));
        }
        Self::open(context, cluster).await
    }

    /// Creates the operator's Secret for a new cluster. Where volumes exist without it, nothing is created.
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

    /// The cluster's name with the random text that tells it from clusters of that name elsewhere.
    pub fn id(&self) -> &str {
        self.prefix.trim_end_matches('-')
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

    pub fn service_host(&self) -> String {
        format!("{}.{}.svc", self.cluster.name_any(), self.namespace.name)
    }

    pub fn member_host(&self, member: &str) -> String {
        format!("{member}.{}.{}.svc", self.headless_service(), self.namespace.name)
    }

    /// The URL of the members' Service.
    pub fn endpoint(&self) -> String {
        format!("{}://{}:{S3_PORT}", self.scheme(), self.service_host())
    }

    pub async fn connect(&self, member: &Pod, timeout: Duration) -> Result<Client, Error> {
        let address = member.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse::<IpAddr>().ok());
        // DNS may still give the address of the previous pod, so the name is used only where a certificate needs it.
        let url = match address.filter(|_| self.cluster.spec.tls_secret.is_none()) {
            Some(address) => format!("http://{}", SocketAddr::new(address, S3_PORT)),
            None => format!("{}://{}:{S3_PORT}", self.scheme(), self.member_host(&member.name_any())),
        };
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

    /// A connection to a member that responds and has a quorum, and to `except` only if no other does.
    pub async fn connect_any(&self, except: Option<Serial>, timeout: Duration) -> Result<Client, Error> {
        let pods = self.namespace.list::<Pod>(&pods::selector("member", &self.cluster.name_any())).await?;
        let (last, preferred): (Vec<Pod>, Vec<Pod>) =
            pods.into_iter().partition(|pod| except.is_some() && self.serial(&pod.name_any()) == except);
        let (member, _) = match self.ask_members(&preferred).await {
            Err(_) if !last.is_empty() => self.ask_members(&last).await?,
            asked => asked?,
        };
        self.connect(member, timeout).await
    }

    /// Asks all ready pods at once for the current members, linearizably, and returns the first response.
    pub async fn ask_members<'p>(&self, pods: &'p [Pod]) -> Result<(&'p Pod, MemberRoles), Error> {
        let mut asking = FuturesUnordered::new();
        for pod in pods.iter().filter(|pod| pods::is_ready(pod)) {
            let client = self.connect(pod, SHORT).await?;
            asking.push(async move { (pod, client.api().current_member_roles().await) });
        }
        let mut failure = Error::NoMember;
        while let Some((pod, response)) = asking.next().await {
            match response {
                Ok(members) => return Ok((pod, members.into_inner())),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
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
