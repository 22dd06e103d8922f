//! The admin port of a node that waits for its key service. Without it, a liveness probe would keep restarting the node.

use std::time::Duration;

use admin::AdminService;
use async_recursion::async_recursion as boxed;
use serving::limits::admin_connections;
use serving::{BindError, Port, listen};
use tokio::sync::watch;

use crate::config::PortsConfig;
use crate::https::Https;

/// Serves the admin port, if there is one, until `stopped` says so.
#[boxed]
pub async fn serve_while_waiting(config: &PortsConfig, stopped: watch::Receiver<bool>) -> Result<(), BindError> {
    let Some(address) = config.admin else { return Ok(()) };
    let tls = Https::without_keys(config)?.tls(config.admin_tls.as_ref())?;
    let (listener, _) = listen(address).await?;
    let (connections_max, idle) = (admin_connections(), config.idle_timeout);
    let port =
        Port { name: "admin", listener, connections_max, tls, drain: Duration::from_secs(1), idle, metrics: None };
    port.serve(AdminService::waiting(), stopped).await;
    Ok(())
}
