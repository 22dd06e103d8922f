//! The Kubernetes operator of Entangle. `docs/kubernetes.md` is its manual.

mod cluster;
mod crd;
mod error;
mod kubernetes;
mod metrics;
mod plan;
mod pods;
mod pool;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Parser};
use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher::Config;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crd::{EntangleCluster, EntangleGatewayPool};
use kubernetes::Context;

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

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
    /// DNS domain of the Kubernetes cluster
    #[arg(long, default_value = "cluster.local")]
    cluster_domain: String,
    /// Serve the external metrics API with tls.crt and tls.key of this directory
    #[arg(long, value_name = "DIR")]
    metrics_tls: Option<PathBuf>,
    /// Listen address of that API
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8443")]
    metrics_listen: SocketAddr,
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
    let context = Arc::new(Context { client: client.clone(), image: args.image, cluster_domain: args.cluster_domain });
    let ours = Config::default().labels("app.kubernetes.io/name=entangle");
    let clusters = Controller::new(Api::<EntangleCluster>::all(client.clone()), Config::default())
        .owns(Api::<Pod>::all(client.clone()), ours.clone())
        .run(cluster::reconcile, retry, Arc::clone(&context));
    let pools = Controller::new(Api::<EntangleGatewayPool>::all(client.clone()), Config::default())
        .owns(Api::<Deployment>::all(client.clone()), ours)
        .run(pool::reconcile, retry, context);
    let metrics = async {
        match args.metrics_tls {
            Some(certificates) => metrics::server::serve(client, args.metrics_listen, certificates).await,
            None => std::future::pending().await,
        }
    };
    let mut terminate = signal(SignalKind::terminate())?;
    // Every step can be interrupted, so there is nothing to drain.
    tokio::select! {
        () = clusters.for_each(log) => anyhow::bail!("the cluster controller stopped"),
        () = pools.for_each(log) => anyhow::bail!("the pool controller stopped"),
        failed = metrics => failed,
        _ = terminate.recv() => Ok(()),
    }
}

fn retry<K>(_: Arc<K>, _: &error::Error, _: Arc<Context>) -> Action {
    Action::requeue(RETRY_INTERVAL)
}

/// Logs failures to watch. Those of a reconciliation are in its resource's conditions and events too.
async fn log<T>(result: Result<T, impl std::error::Error>) {
    if let Err(error) = result {
        tracing::warn!("{error}");
    }
}
