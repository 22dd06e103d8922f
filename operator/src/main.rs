//! The Kubernetes operator of Entangle. `docs/kubernetes.md` is its manual.

mod cluster;
mod controllers;
mod crd;
mod error;
mod finalizer;
mod kubernetes;
mod metrics;
mod plan;
mod platform;
mod pods;
mod pool;
mod problems;
mod tenants;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use clap::{Args, Parser};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use kubernetes::{Context, MANAGER};

/// Runs Entangle clusters and gateway pools on Kubernetes.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Run the controllers. Run one copy for each Kubernetes cluster
    Run(RunArgs),
    /// Print the custom resource definitions
    Crds,
}

#[derive(Args)]
struct RunArgs {
    /// Image of clusters that name none
    #[arg(long)]
    image: String,
    /// Pull secret for pods that name none, used where their namespace has it; may be repeated
    #[arg(long, value_name = "NAME")]
    image_pull_secret: Vec<String>,
    /// Create or update the custom resource definitions at start
    #[arg(long)]
    apply_crds: bool,
    /// DNS domain of the Kubernetes cluster
    #[arg(long, default_value = "cluster.local")]
    cluster_domain: String,
    /// Serve the external metrics API with tls.crt and tls.key of this directory
    #[arg(long, value_name = "DIR")]
    metrics_tls: Option<PathBuf>,
    /// Listen address of that API [default: port 8443 of all IPv4 and IPv6 addresses]
    #[arg(long, value_name = "ADDRESS")]
    metrics_listen: Option<SocketAddr>,
    /// Log level or filter
    #[arg(long, value_name = "FILTER", default_value = "info")]
    log: String,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Run(args) => run(args).await?,
        Command::Crds => println!("{}", crd::definitions()?),
    }
    Ok(())
}

async fn run(args: RunArgs) -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .json()
        .with_env_filter(EnvFilter::try_new(&args.log)?)
        .with_writer(std::io::stderr)
        .init();
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let client = kube::Client::try_default().await?;
    if args.apply_crds {
        apply_definitions(&client).await?;
    }
    let context = Arc::new(Context {
        client: client.clone(),
        image: args.image,
        image_pull_secrets: args.image_pull_secret,
        cluster_domain: args.cluster_domain,
        grants: tokio::sync::Mutex::default(),
    });
    let metrics = async {
        match args.metrics_tls {
            Some(certificates) => metrics::server::serve(client, args.metrics_listen, certificates).await,
            None => std::future::pending().await,
        }
    };
    let mut terminate = signal(SignalKind::terminate())?;
    // Every step can be interrupted, so there is nothing to drain.
    tokio::select! {
        name = controllers::run(context) => anyhow::bail!("the {name} controller stopped"),
        failed = metrics => failed,
        _ = terminate.recv() => Ok(()),
    }
}

/// Helm installs the definitions once, and never upgrades them.
async fn apply_definitions(client: &kube::Client) -> anyhow::Result<()> {
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    for definition in crd::all() {
        let name = definition.name_any();
        let applied = api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(definition)).await;
        applied.with_context(|| format!("cannot apply the definition of {name}"))?;
    }
    Ok(())
}
