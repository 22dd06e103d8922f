//! `entangle gateway`

use std::pin::pin;
use std::time::Duration;

use gateway::TlsConfig;
use gateway::{Gateway, GatewayConfig};
use serde_json::{Value, json};
use server::cluster::Role;
use server::gateways::{GroupPools, MemberPool};

use super::join::read_token;
use super::serve::endpoint;
use crate::cli::GatewayArgs;
use crate::console::{Console, Report};
use crate::exit::Failure;
use crate::logs;
use crate::settings::{Environment, Settings};
use crate::signals::Shutdown;

/// Time for the packets that tell the members of the gateway's exit to leave.
const CLOSE_DELAY: Duration = Duration::from_millis(20);
const NEW_TOKEN: &str = "print one at a member with `entangle cluster token --gateway --data-only`";

pub(super) async fn run(args: &GatewayArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let settings = Settings::load(args.layer(), environment, None)?;
    let given = settings.join.as_ref().ok_or_else(|| Failure::usage(format!("--join needs a token; {NEW_TOKEN}")))?;
    let token = read_token(given)?;
    if token.role() != Role::Gateway {
        return Err(Failure::usage(format!("{} is not a gateway token; {NEW_TOKEN}", given.origin)).into());
    }
    if args.allow_admin && token.is_data_only() {
        let advice = "leave out --allow-admin, or create a token without --data-only";
        return Err(Failure::usage(format!("{} is a data-only token; {advice}", given.origin)).into());
    }
    let advice = match (args.allow_admin, token.is_data_only()) {
        (true, _) => "print one at a member with `entangle cluster token --gateway`".to_owned(),
        (_, true) => format!("{NEW_TOKEN}, which needs release 0.5.0 or later on every member"),
        _ => NEW_TOKEN.to_owned(),
    };
    logs::start(&settings.log_filter, settings.log_format)?;
    let mut shutdown = Shutdown::listen()?;
    let config = GatewayConfig {
        s3: settings.s3,
        admin: settings.admin,
        admin_tls: settings.admin_tls.as_ref().map(crate::settings::TlsFiles::config),
        tls: settings.tls.clone().map(|files| TlsConfig { cert: files.cert, key: files.key }),
        trusted_proxies: settings.trusted_proxies.clone(),
        requests_max: args.requests.into(),
        allows_administration: args.allow_admin,
        accesses_vaults: args.direct_vaults,
        vault_credentials: settings.vault_credentials.clone(),
        // The rest is for connections and for the requests that are only forwarded.
        transfer_memory_len: usize::try_from(settings.memory.budget_len / 4 * 3).unwrap_or(usize::MAX),
    };
    let gateway = Gateway::bind(config).await.map_err(|error| Failure::failed(error.to_string()))?;
    let (s3, admin) = gateway.addresses();
    let (endpoint, token_id) = (endpoint(&settings, s3), format!("{:016x}", token.id()));
    let pool = MemberPool::new(token);
    let groups = GroupPools::of_gateway(pool.clone());
    let gateway = gateway.with_groups(groups.clone());
    let drain = async move {
        let (signal, _) = shutdown.next().await;
        tracing::info!("{signal}: draining; a second signal exits at once");
        shutdown.exit_on_next();
    };
    let (mut serving, mut connecting) = (gateway.run(pool.clone(), Box::pin(drain)), pin!(pool.run()));
    let mut is_announced = false;
    loop {
        tokio::select! {
            () = &mut serving => break,
            rejected = &mut connecting => return Err(Failure::failed(format!("{rejected}; {advice}")).into()),
            () = pool.ready(), if !is_announced => is_announced = true,
        }
        tracing::info!(%endpoint, token_id, "ready");
        console.line(&if console.json {
            json!({ "ok": true, "endpoint": endpoint, "s3": s3, "admin": admin, "token_id": token_id }).to_string()
        } else {
            format!("The gateway is ready at {endpoint}. The ID of its token is {token_id}.")
        });
    }
    pool.close();
    groups.close();
    tokio::time::sleep(CLOSE_DELAY).await;
    Ok(Report::done(Value::Null, ""))
}
