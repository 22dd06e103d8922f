//! The settings of the node on this host, for commands other than `serve`.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::cluster_file::{self, ClusterFile, host_of, is_loopback};
use super::file::{self, Content};
use super::{Environment, Layer, Layers, Settings, TABLE, address, parse};
use crate::exit::Failure;

/// The file that the packaged service reads.
pub(crate) const SYSTEM_FILE: &str = "/etc/entangle/entangle.toml";
/// The settings that the service may complete from its environment, or that name files which only its user can read.
const SERVICE_PREFIXES: [&str; 5] = ["kms.", "seal.", "qkd.", "admin.oidc_", "ledger.witness"];

/// Where the node of this host keeps its files, and how a command reaches it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HostSettings {
    pub(crate) data: PathBuf,
    pub(crate) keys: PathBuf,
    /// The URL of this host's S3 port.
    pub(crate) endpoint: String,
    /// The certificates that verify that port; `None` for the system's.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) name: Option<String>,
    /// The address at which other nodes reach this one.
    pub(crate) mesh: Option<String>,
    pub(crate) is_in_cluster_file: bool,
}

impl HostSettings {
    /// The settings of [`any_file`], for a command that would fail without them. `None` if this host has no settings, or is
    /// not a member in its cluster file.
    pub(crate) fn find(environment: &Environment) -> anyhow::Result<Option<Self>> {
        Ok(Self::read(environment, any_file(environment))?)
    }

    /// The settings of the [`chosen_file`], for a command that also works without them.
    pub(crate) fn chosen(environment: &Environment) -> Result<Option<Self>, Failure> {
        Self::read(environment, chosen_file(environment))
    }

    fn read(environment: &Environment, path: Option<&Path>) -> Result<Option<Self>, Failure> {
        let (layers, cluster) = Layers::of_host(environment, path)?;
        if path.is_none() || (cluster.is_some() && !layers.file.contains_key("name")) {
            return Ok(None);
        }
        let (data, keys) = layers.directories()?;
        let advertised = layers.optional("mesh.advertise").map(|found| parse::reached(&found)).transpose()?;
        let listen = layers.optional("mesh.listen").map(|found| address(&found)).transpose()?;
        let listen = listen.filter(|listen| !listen.ip().is_unspecified() && listen.port() != 0);
        let domains = parse::domains(&layers.find("s3.domains"))?;
        let host = advertised.as_deref().map(host_of).or(domains.first().map(String::as_str));
        let has_files = layers.tls("s3.tls_cert", "s3.tls_key")?.is_some();
        let uses_ca = !has_files && parse::boolean(&layers.find("private_ca.enabled"))?;
        let ca = if uses_ca { Some(keys.join(frontend::CA_FILE)) } else { cluster.as_ref().and_then(ClusterFile::ca) };
        Ok(Some(Self {
            data,
            keys,
            endpoint: local_url(has_files || uses_ca, host, address(&layers.find("s3.listen"))?),
            ca,
            name: layers.optional("name").map(|found| found.text),
            mesh: advertised.or(listen.map(|listen| listen.to_string())),
            is_in_cluster_file: cluster.is_some(),
        }))
    }
}

/// Fails if this host's node could not start with its settings, as far as any user can tell.
pub(crate) fn check(environment: &Environment) -> Result<(), Failure> {
    let path = any_file(environment);
    if HostSettings::read(environment, path)?.is_none() {
        return Ok(());
    }
    let skipped = TABLE.iter().filter(|row| SERVICE_PREFIXES.into_iter().any(|prefix| row.key.starts_with(prefix)));
    let defaults: Layer = skipped.map(|row| (row.key, row.default.to_owned())).collect();
    let settings = Settings::load(defaults, environment, path)?;
    // A relative path starts in the node's working directory, which is not known here.
    let is_missing = |file: &Path| file.is_absolute() && file.try_exists().is_ok_and(|exists| !exists);
    let missing = settings.certificate_files().flat_map(|tls| [&tls.cert, &tls.key]).find(|file| is_missing(file));
    missing.map_or(Ok(()), |file| {
        Err(Failure::usage(format!(
            "{} does not exist, so this host's node could not start; correct its settings, or check only the cluster with \
             --endpoint",
            file.display()
        )))
    })
}

/// The keys directory of a command that names none: `ENTANGLE_KEYS`, else `default` if it exists, else that of this host.
pub(crate) fn keys_directory(environment: &Environment, default: &str) -> Result<PathBuf, Failure> {
    if let Some(keys) = environment.get("ENTANGLE_KEYS").or(Some(default).filter(|default| Path::new(default).exists()))
    {
        return Ok(keys.into());
    }
    Ok(HostSettings::read(environment, any_file(environment))?.map_or_else(|| default.into(), |host| host.keys))
}

/// This host's cluster file, if it has a valid one.
pub(crate) fn cluster_file(environment: &Environment) -> Option<ClusterFile> {
    match file::read(any_file(environment)?).ok()? {
        Content::Cluster(file) => Some(*file),
        Content::Node(_) => None,
    }
}

/// The file in `ENTANGLE_CONFIG`, or else the service's file if this user can read it.
pub(crate) fn any_file(environment: &Environment) -> Option<&Path> {
    let system = || Some(Path::new(SYSTEM_FILE)).filter(|path| File::open(path).is_ok());
    environment.get("ENTANGLE_CONFIG").map(Path::new).or_else(system)
}

/// The file in `ENTANGLE_CONFIG`, or else the service's file if it is a cluster file. The package installs a plain settings
/// file, which must not redirect the commands that work in the current directory.
pub(super) fn chosen_file(environment: &Environment) -> Option<&Path> {
    let is_cluster_file = |path: &&Path| {
        let table = files::read_text(path).ok().and_then(|text| text.parse::<toml::Table>().ok());
        table.is_some_and(|table| table.contains_key(cluster_file::MEMBERS))
    };
    let system = || Some(Path::new(SYSTEM_FILE)).filter(is_cluster_file);
    environment.get("ENTANGLE_CONFIG").map(Path::new).or_else(system)
}

/// How a command reaches a port of this host. HTTPS needs the `host` name that the certificate is for.
pub(crate) fn local_url(has_tls: bool, host: Option<&str>, listen: SocketAddr) -> String {
    let (ip, port) = (listen.ip(), listen.port());
    match host.filter(|host| !ip.is_loopback() || is_loopback(host)) {
        Some(host) if has_tls => format!("https://{}", cluster_file::with_port(host, port)),
        _ if has_tls && (ip.is_loopback() || ip.is_unspecified()) => format!("https://localhost:{port}"),
        _ if has_tls => format!("https://{listen}"),
        _ => match ip {
            IpAddr::V4(ip) if ip.is_unspecified() => format!("http://{}:{port}", Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => format!("http://[{}]:{port}", Ipv6Addr::LOCALHOST),
            _ => format!("http://{listen}"),
        },
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn https_uses_the_name_of_the_host_if_the_port_listens_there() {
        for (has_tls, host, listen, url) in [
            (true, Some("node-1.example.org"), "0.0.0.0:9000", "https://node-1.example.org:9000"),
            (true, Some("node-1.example.org"), "127.0.0.1:9000", "https://localhost:9000"),
            (true, Some("127.0.0.2"), "127.0.0.2:9000", "https://127.0.0.2:9000"),
            (true, Some("2001:db8::1"), "[::]:9000", "https://[2001:db8::1]:9000"),
            (true, None, "10.0.0.1:9000", "https://10.0.0.1:9000"),
            (false, Some("node-1.example.org"), "0.0.0.0:9000", "http://127.0.0.1:9000"),
            (false, None, "10.0.0.1:9000", "http://10.0.0.1:9000"),
        ] {
            assert_eq!(local_url(has_tls, host, listen.parse().unwrap()), url);
        }
    }
}
