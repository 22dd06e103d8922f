//! `entangle serve`

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use server::{RootKey, Server, Stopped, cluster};

use super::join::enter_cluster;
use crate::cli::ServeArgs;
use crate::console::{Console, Report, columns};
use crate::exit::Failure;
use crate::logs;
use crate::remote::trust;
use crate::settings::cluster_file::host_of;
use crate::settings::host::local_url;
use crate::settings::{Environment, Settings, minio, root_key};
use crate::signals::Shutdown;

pub(super) async fn run(args: &ServeArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let file = args.config.clone().or_else(|| environment.get("ENTANGLE_CONFIG").map(PathBuf::from));
    let settings = Settings::load(args.layer(), environment, file.as_deref())?;
    Box::pin(run_node(settings, file.as_deref(), Some(console), environment)).await
}

/// Runs a node until it stops. Its `settings` come from `file`. With a `console`, prints how to reach it.
pub(super) async fn run_node(
    mut settings: Settings,
    file: Option<&Path>,
    console: Option<Console>,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let given = root_key::from_environment(environment)?;
    logs::start(&settings.log_filter, settings.log_format)?;
    warn_of_measurements(&settings);
    minio::warn_of_variables(environment);
    if let Some(path) = &settings.autopilot_model {
        let file = path.display();
        tracing::warn!(%file, "--autopilot-model is ignored: the autopilot learns from the load and needs no model file");
    }
    #[cfg(feature = "faults")]
    faults(environment)?;
    // Before a bootstrap or a join writes to the keys directory of that restore.
    recovery::backup::refuse_incomplete(&settings.data)?;
    let mut shutdown = Shutdown::listen()?;
    let requests_membership = tokio::select! {
        prepared = Box::pin(prepare_cluster(&mut settings)) => prepared?,
        (name, number) = shutdown.next() => {
            tracing::info!("{name} while joining or waiting for the key service: exiting");
            std::process::exit(128 + number);
        }
    };
    let has_region_conflict = resolve_region(&mut settings)?;
    let mut config = settings.server_config(given);
    config.mesh.requests_membership = requests_membership;
    config.backup_worker = Some(super::backup_schedule::worker_command(file));
    let starting = Box::pin(Server::start(config));
    let (mut server, root_key) = tokio::select! {
        started = starting => started?,
        // Nothing was acknowledged yet, and recovery may take long: end here and now.
        (name, number) = shutdown.next() => {
            tracing::info!("{name} while starting: exiting");
            std::process::exit(128 + number);
        }
    };
    if has_region_conflict {
        server.node().report_region_conflict();
    }
    if let Some(console) = console {
        announce(console, &settings, &server, &root_key, requests_membership);
    }
    let failure = tokio::select! {
        (name, _) = shutdown.next() => {
            tracing::info!("{name}: draining; a second signal exits at once");
            None
        }
        reason = server.failed() => Some(reason),
    };
    let is_of_cluster = server.mesh().is_some();
    shutdown.exit_on_next();
    let stopped = server.stop().await;
    if let Some(reason) = failure {
        if matches!(reason, Stopped::Node(node::StopReason::Removed)) {
            stopped?;
            tracing::info!("{reason}");
            return Ok(Report::done(json!({ "removed": true }), reason.to_string()));
        }
        tracing::error!("the node stopped working: {reason}");
        let advice = reason.advice(is_of_cluster);
        return Err(Failure::failed(format!("the node stopped working: {reason}; {advice}")).into());
    }
    stopped?;
    tracing::info!("stopped; everything is durable");
    // All there was to say was said when the node was ready.
    Ok(Report::done(Value::Null, ""))
}

/// See [`enter_cluster`].
async fn prepare_cluster(settings: &mut Settings) -> anyhow::Result<bool> {
    server::seal::prepare(&settings.server_config(None)).await?;
    Ok(enter_cluster(settings).await?)
}

/// Without the setting, a cluster node has the region with which it entered the cluster. Returns whether the setting names
/// another. Placement uses the recorded region, so copies that look spread could then all be at one site.
fn resolve_region(settings: &mut Settings) -> anyhow::Result<bool> {
    let Some(recorded) = cluster::stored_region(&settings.keys)? else { return Ok(false) };
    if !settings.region_given {
        settings.region.clone_from(&recorded);
    }
    let (given, has_conflict) = (&settings.region, settings.region != recorded);
    if has_conflict {
        tracing::warn!(
            "this node runs with the region {given}, but is recorded in {recorded}, which placement uses; if the machine \
             is in {given}, replace this member with a new node there (`entangle cluster replace`); otherwise set \
             --region, ENTANGLE_REGION or `region` to {recorded}"
        );
    }
    Ok(has_conflict)
}

fn warn_of_measurements(settings: &Settings) {
    if cfg!(debug_assertions) {
        tracing::warn!(
            "this build is unoptimised, and not for production or benchmarks; install an optimised one with `cargo \
             install --locked --path crates/entangle`"
        );
    }
    if settings.bench.without_ledger {
        tracing::warn!(
            "ENTANGLE_BENCH_LEDGER=off: THE LEDGER IS OFF. Use this only for benchmarks: writes get no ledger entries \
             or receipts, and the ledger can never be turned on for this data directory"
        );
    }
    if let Some(speed) = settings.bench.job_speed {
        tracing::warn!("ENTANGLE_TEST_JOB_SPEED: background jobs run up to {speed} times as often, for tests");
    }
    if let Some(len) = settings.bench.segment_len {
        tracing::warn!("ENTANGLE_TEST_SEGMENT_MIB: new journal segments have {} MiB, for tests", len >> 20);
    }
    if let Some(bodies) = settings.bench.small_store_bodies {
        tracing::warn!("ENTANGLE_TEST_SMALL_STORE: repair takes a store of {bodies} bodies for a large one, for tests");
    }
    if !settings.bench.flush_delay.is_zero() {
        tracing::warn!(
            "ENTANGLE_FLUSH_DELAY_MS: every flush is delayed by {:?}, for measurements",
            settings.bench.flush_delay
        );
    }
}

/// Does what tests ask for.
#[cfg(feature = "faults")]
fn faults(environment: &Environment) -> anyhow::Result<()> {
    tracing::warn!("THIS BUILD HAS FAULTS FOR TESTS. It loses data on request: do not store real data in it");
    match environment.get("ENTANGLE_FAULTS") {
        Some(path) => node::faults::follow(path.into())
            .map_err(|error| Failure::usage(format!("ENTANGLE_FAULTS: {error}")).into()),
        None => Ok(()),
    }
}

fn announce(console: Console, settings: &Settings, server: &Server, root_key: &RootKey, requests_membership: bool) {
    let endpoint = endpoint(settings, server.s3());
    let data = absolute(&settings.data);
    let keys = absolute(&settings.keys);
    tracing::info!(%endpoint, data = %data.display(), "ready");
    if console.json {
        let mut document = json!({
            "ok": true,
            "endpoint": endpoint,
            "s3": server.s3().to_string(),
            "admin": server.admin().map(|admin| admin.to_string()),
            "console": server.admin().and_then(|admin| console_url(settings, admin)),
            "website": server.website().map(|website| website.to_string()),
            "mesh": server.mesh().map(|(listen, _)| listen.to_string()),
            "replica": server.node().replica().0,
            "member": server.is_member(),
            "data": data.display().to_string(),
            "keys": keys.display().to_string(),
            "access_key": root_key.credentials().map(client::Credentials::access_key),
            "credentials_file": null,
        });
        if let RootKey::Made(_, path) | RootKey::Kept(_, path) = root_key {
            document["credentials_file"] = json!(absolute(path).display().to_string());
        }
        console.line(&document.to_string());
        return;
    }
    if server.is_member() {
        console.line(&greeting(
            console,
            settings,
            (server.admin(), server.website(), server.mesh()),
            root_key,
            &endpoint,
        ));
    } else if requests_membership {
        console.line(&format!(
            "This node has joined its cluster. It serves {endpoint} once it has caught up as a member."
        ));
    } else {
        console.line(&waits(console, settings, server, &endpoint));
    }
}

/// What a node says that has joined and is no member yet.
fn waits(console: Console, settings: &Settings, server: &Server, endpoint: &str) -> String {
    let style = console.style;
    let replica = server.node().replica().0;
    let role = if settings.role == node::MemberRole::Arbiter { " --role arbiter" } else { "" };
    let mesh = server.mesh().map(|(listen, _)| listen.to_string()).unwrap_or_default();
    let rows = [
        ("S3", format!("{endpoint}, once it is a member")),
        ("mesh", mesh),
        ("data", absolute(&settings.data).display().to_string()),
        ("keys", absolute(&settings.keys).display().to_string()),
    ];
    format!(
        "{} It is replica {replica}, and not a member yet.\n\n{}\nTo add it, run this at a member:\n\n  \
         entangle cluster add {replica}{role}\n\nLater starts need no token.",
        style.bold("This node has joined its cluster."),
        columns(style, &rows)
    )
}

/// The addresses of the admin port, the website port and the mesh.
type OtherPorts = (Option<SocketAddr>, Option<SocketAddr>, Option<(SocketAddr, Option<String>)>);

fn greeting(
    console: Console,
    settings: &Settings,
    (admin, website, mesh): OtherPorts,
    root_key: &RootKey,
    endpoint: &str,
) -> String {
    let style = console.style;
    let mut rows = vec![("S3", style.bold(endpoint))];
    if let Some(admin) = admin {
        rows.extend(console_url(settings, admin).map(|url| ("console", style.bold(&url))));
        rows.push(("admin", url(settings.has_admin_tls(), "localhost", admin)));
    }
    if let Some(website) = website {
        let scheme = if settings.website_tls.is_some() { "https" } else { "http" };
        let domain = settings.website_domains.first().map_or("localhost", String::as_str);
        rows.push(("websites", format!("{scheme}://BUCKET.{domain}:{}", website.port())));
    }
    if let Some((listen, reached)) = mesh {
        let reached = reached.filter(|reached| *reached != listen.to_string());
        rows.push(("mesh", listen.to_string() + &reached.map(|at| format!(", reached at {at}")).unwrap_or_default()));
    }
    let fingerprint = settings.ca_file().and_then(|path| trust::fingerprint_of_file(&path));
    rows.extend(fingerprint.map(|fingerprint| ("CA", fingerprint.to_string())));
    rows.push(("data", absolute(&settings.data).display().to_string()));
    rows.push(("keys", absolute(&settings.keys).display().to_string()));
    match root_key {
        RootKey::Made(made, path) => {
            rows.push(("access key", made.access_key().to_owned()));
            if console.terminal {
                rows.push(("secret key", made.secret_key().to_owned()));
            }
            rows.push(("credentials", format!("{} (keep it secret)", absolute(path).display())));
        }
        RootKey::Kept(kept, path) => {
            rows.push(("access key", kept.access_key().to_owned()));
            rows.push(("credentials", absolute(path).display().to_string()));
        }
        RootKey::Given(given) => rows.push(("access key", format!("{}, from the environment", given.access_key()))),
        RootKey::Ignored(id, reason) => {
            rows.push(("access key", format!("{id} of the environment is ignored: {reason}")));
        }
        RootKey::Unknown => {}
    }
    let lines = aws_lines(settings, root_key, endpoint);
    let head = format!("{} {} is ready.", style.bold("Entangle"), env!("CARGO_PKG_VERSION"));
    format!("{head}\n\n{}\nTo use it with the AWS CLI:\n\n  {}\n", columns(style, &rows), lines.join("\n  "))
}

/// Three lines to paste. No secret is in them.
fn aws_lines(settings: &Settings, root_key: &RootKey, endpoint: &str) -> [String; 3] {
    let identity = match root_key {
        RootKey::Made(_, path) | RootKey::Kept(_, path) if files::sealed::has_sealed_keys(&settings.keys) => {
            let file = quoted(&absolute(path).display().to_string());
            format!("export AWS_ACCESS_KEY_ID=… AWS_SECRET_ACCESS_KEY=…  # from: entangle seal read {file}")
        }
        RootKey::Made(_, path) | RootKey::Kept(_, path) => {
            format!("export AWS_SHARED_CREDENTIALS_FILE={}", quoted(&absolute(path).display().to_string()))
        }
        RootKey::Given(_) => {
            let [id, secret] = ["ENTANGLE_ACCESS_KEY", "ENTANGLE_SECRET_KEY"].map(|name| {
                let is_in_file = std::env::var_os(format!("{name}_FILE")).is_some_and(|path| !path.is_empty());
                if is_in_file { format!("$(cat \"${name}_FILE\")") } else { format!("${name}") }
            });
            format!("export AWS_ACCESS_KEY_ID=\"{id}\" AWS_SECRET_ACCESS_KEY=\"{secret}\"")
        }
        RootKey::Ignored(..) | RootKey::Unknown => "export AWS_ACCESS_KEY_ID=… AWS_SECRET_ACCESS_KEY=…".to_owned(),
    };
    let ca =
        settings.ca_file().map(|path| format!(" AWS_CA_BUNDLE={}", quoted(&absolute(&path).display().to_string())));
    [
        identity,
        format!("export AWS_ENDPOINT_URL={endpoint} AWS_REGION={}{}", settings.region, ca.unwrap_or_default()),
        "aws s3 mb s3://first-bucket".to_owned(),
    ]
}

/// For a shell: as it is where that is safe, else in single quotes.
pub(super) fn quoted(text: &str) -> String {
    let harmless = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%".contains(c);
    if text.chars().all(harmless) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The URL of the S3 port.
pub(super) fn endpoint(settings: &Settings, listening: SocketAddr) -> String {
    // The domain of a cluster file is usually a load balancer, which does not listen on this port.
    if settings.cluster_file.is_some()
        && settings.has_s3_tls()
        && listening.ip().is_unspecified()
        && let Some(address) = &settings.mesh_advertise
    {
        return local_url(true, Some(host_of(address)), listening);
    }
    url(settings.has_s3_tls(), settings.domains.first().map_or("localhost", String::as_str), listening)
}

fn console_url(settings: &Settings, admin: SocketAddr) -> Option<String> {
    settings.console.then(|| url(settings.has_admin_tls(), "localhost", admin) + "/console")
}

/// How a client on this machine reaches a port: an unspecified address is no destination, and a certificate is for a
/// host name.
fn url(has_tls: bool, host: &str, listening: SocketAddr) -> String {
    let scheme = if has_tls { "https" } else { "http" };
    if has_tls && (listening.ip().is_unspecified() || listening.ip().is_loopback()) {
        return format!("{scheme}://{host}:{}", listening.port());
    }
    let ip = match listening.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("{scheme}://{}", SocketAddr::new(ip, listening.port()))
}

/// Whether a process has a data directory open.
pub(super) fn is_in_use(data: &Path) -> std::io::Result<bool> {
    let path = data.join("lock");
    match std::fs::File::open(&path).and_then(|file| files::try_lock(file, &path)) {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(true),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(false),
    }
}

pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use client::Credentials;

    use super::*;
    use crate::console::Style;
    use crate::settings::cluster_file::ClusterFile;
    use crate::settings::{Layer, TlsFiles};

    fn settings() -> Settings {
        Settings::load(Layer::new(), &Environment::default(), None).unwrap()
    }

    fn console(terminal: bool) -> Console {
        Console { json: false, terminal, error_terminal: terminal, style: Style::default() }
    }

    #[test]
    fn the_secret_is_shown_on_a_terminal_only() {
        let made = RootKey::Made(Credentials::new("an-access-key", "hush-hush"), PathBuf::from("/k/credentials"));
        for terminal in [false, true] {
            let text = greeting(console(terminal), &settings(), (None, None, None), &made, "http://127.0.0.1:9000");
            assert_eq!(text.contains("hush-hush"), terminal, "{text}");
            assert!(text.contains("/k/credentials") && text.contains("an-access-key"), "{text}");
            assert!(
                text.contains("\n  export AWS_SHARED_CREDENTIALS_FILE=/k/credentials\n  export AWS_ENDPOINT_URL="),
                "{text}"
            );
        }
        let given = RootKey::Given(Credentials::new("an-access-key", "hush-hush"));
        let text = greeting(console(true), &settings(), (None, None, None), &given, "http://127.0.0.1:9000");
        assert!(!text.contains("hush-hush"), "{text}");
        let ignored = RootKey::Ignored("an-access-key".to_owned(), "a reason");
        let text = greeting(console(true), &settings(), (None, None, None), &ignored, "http://127.0.0.1:9000");
        assert!(text.contains("is ignored: a reason") && !text.contains("$ENTANGLE_SECRET_KEY"), "{text}");
    }

    #[test]
    fn endpoints_can_be_reached() {
        let mut settings = settings();
        let at = |text: &str| text.parse().unwrap();
        assert_eq!(endpoint(&settings, at("0.0.0.0:9000")), "http://127.0.0.1:9000");
        assert_eq!(endpoint(&settings, at("[::]:9000")), "http://[::1]:9000");
        assert_eq!(endpoint(&settings, at("10.0.0.7:9000")), "http://10.0.0.7:9000");
        settings.tls = Some(TlsFiles { cert: "c".into(), key: "k".into() });
        assert_eq!(endpoint(&settings, at("127.0.0.1:9000")), "https://localhost:9000");
        settings.domains = vec!["s3.example.org".to_owned()];
        assert_eq!(endpoint(&settings, at("0.0.0.0:9000")), "https://s3.example.org:9000");
        let file = "tls = 'private-ca'\n[members]\nnode-1 = { region = 'london', address = 'node-1.example.org' }\n";
        settings.cluster_file = Some(ClusterFile::from_text(file, Path::new("/etc/entangle/entangle.toml")).unwrap());
        settings.mesh_advertise = Some("node-1.example.org:9700".to_owned());
        assert_eq!(endpoint(&settings, at("0.0.0.0:9000")), "https://node-1.example.org:9000");
    }

    #[test]
    fn paths_are_quoted_for_a_shell() {
        assert_eq!(quoted("/a/b-c.d"), "/a/b-c.d");
        assert_eq!(quoted("/a b/it's"), r"'/a b/it'\''s'");
    }
}
