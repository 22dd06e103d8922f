//! Settings of `entangle serve`: flags over environment over file over defaults.
//!
//! One table, [`TABLE`], names every setting; the file, the environment and `docs/configuration.md` follow it, and what
//! is not in it is refused by name.

pub(crate) mod backup_section;
mod buckets;
pub(crate) mod cluster_file;
mod environment;
mod file;
pub(crate) mod host;
pub(crate) mod kms;
mod links;
mod memory;
pub(crate) mod minio;
mod parse;
mod private_ca;
pub(crate) mod root_key;
mod server;
mod sign_on;
mod this_member;
mod witnesses;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) use environment::Environment;
pub(crate) use memory::memory_budget;
pub(crate) use parse::{address, nearest, reached, region, size_of};
pub(crate) use this_member::is_local;

use node::WitnessConfig;

use self::cluster_file::ClusterFile;
use self::file::Content;
use crate::exit::Failure;
use crate::logs::Format;

/// One setting, by all its names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// In the file: `section.key`.
    pub(crate) key: &'static str,
    /// On the command line, without the dashes.
    pub(crate) flag: &'static str,
    /// In the environment.
    pub(crate) variable: &'static str,
    /// What holds if nobody says otherwise, as one would write it.
    pub(crate) default: &'static str,
}

const fn setting(key: &'static str, flag: &'static str, variable: &'static str, default: &'static str) -> Setting {
    Setting { key, flag, variable, default }
}

/// Every setting. `docs/configuration.md` is generated from it and from the flags' help texts.
pub(crate) const TABLE: &[Setting] = &[
    setting("data", "data", "ENTANGLE_DATA", "entangle-data"),
    setting("keys", "keys", "ENTANGLE_KEYS", ""),
    setting("disks", "disk", "ENTANGLE_DISKS", ""),
    setting("region", "region", "ENTANGLE_REGION", "us-east-1"),
    setting("name", "name", "ENTANGLE_NAME", ""),
    setting("join", "join", "ENTANGLE_JOIN", ""),
    setting("role", "role", "ENTANGLE_ROLE", "full"),
    setting("bootstrap", "bootstrap", "ENTANGLE_BOOTSTRAP", "false"),
    setting("standalone", "standalone", "ENTANGLE_STANDALONE", "true"),
    setting("buckets", "bucket", "ENTANGLE_BUCKETS", ""),
    setting("mesh.listen", "mesh", "ENTANGLE_MESH", ""),
    setting("mesh.advertise", "mesh-advertise", "ENTANGLE_MESH_ADVERTISE", ""),
    setting("mesh.tcp", "mesh-tcp", "ENTANGLE_MESH_TCP", "true"),
    setting("mesh.relay", "mesh-relay", "ENTANGLE_MESH_RELAY", "true"),
    setting("mesh.relay_limit", "mesh-relay-limit", "ENTANGLE_MESH_RELAY_LIMIT", "32MiB"),
    setting("qkd.url", "qkd-url", "ENTANGLE_QKD_URL", ""),
    setting("qkd.ca", "qkd-ca", "ENTANGLE_QKD_CA", ""),
    setting("qkd.pin", "qkd-pin", "ENTANGLE_QKD_PIN", ""),
    setting("qkd.cert", "qkd-cert", "ENTANGLE_QKD_CERT", ""),
    setting("qkd.key", "qkd-key", "ENTANGLE_QKD_KEY", ""),
    setting("qkd.sae_id", "qkd-sae-id", "ENTANGLE_QKD_SAE_ID", ""),
    setting("qkd.policy", "qkd-policy", "ENTANGLE_QKD_POLICY", "off"),
    setting("qkd.peers", "qkd-peer", "ENTANGLE_QKD_PEERS", ""),
    setting("qkd.renew", "qkd-renew", "ENTANGLE_QKD_RENEW", "2m"),
    setting("qkd.override", "qkd-override", "ENTANGLE_QKD_OVERRIDE", "false"),
    setting("qkd.allow_simulated", "qkd-allow-simulated", "ENTANGLE_QKD_ALLOW_SIMULATED", "false"),
    setting("s3.listen", "s3", "ENTANGLE_S3", "127.0.0.1:9000"),
    setting("s3.domains", "s3-domain", "ENTANGLE_S3_DOMAINS", ""),
    setting("s3.trusted_proxies", "s3-trusted-proxy", "ENTANGLE_S3_TRUSTED_PROXIES", ""),
    setting("s3.cors_origins", "s3-cors-origin", "ENTANGLE_S3_CORS_ORIGINS", ""),
    setting("s3.signature_v2", "s3-signature-v2", "ENTANGLE_S3_SIGNATURE_V2", "true"),
    setting("s3.access_log", "s3-access-log", "ENTANGLE_S3_ACCESS_LOG", ""),
    setting("s3.tls_cert", "s3-tls-cert", "ENTANGLE_S3_TLS_CERT", ""),
    setting("s3.tls_key", "s3-tls-key", "ENTANGLE_S3_TLS_KEY", ""),
    setting("admin.listen", "admin", "ENTANGLE_ADMIN", "127.0.0.1:9600"),
    setting("admin.tls_cert", "admin-tls-cert", "ENTANGLE_ADMIN_TLS_CERT", ""),
    setting("admin.tls_key", "admin-tls-key", "ENTANGLE_ADMIN_TLS_KEY", ""),
    setting("admin.console", "admin-console", "ENTANGLE_ADMIN_CONSOLE", "true"),
    setting("admin.oidc_issuer", "admin-oidc-issuer", "ENTANGLE_ADMIN_OIDC_ISSUER", ""),
    setting("admin.oidc_client_id", "admin-oidc-client-id", "ENTANGLE_ADMIN_OIDC_CLIENT_ID", ""),
    setting("admin.oidc_secret_file", "admin-oidc-secret-file", "ENTANGLE_ADMIN_OIDC_SECRET_FILE", ""),
    setting("admin.oidc_scopes", "admin-oidc-scopes", "ENTANGLE_ADMIN_OIDC_SCOPES", "profile,email"),
    setting("admin.oidc_ca", "admin-oidc-ca", "ENTANGLE_ADMIN_OIDC_CA", ""),
    setting("private_ca.enabled", "private-ca", "ENTANGLE_PRIVATE_CA", "false"),
    setting("private_ca.names", "private-ca-name", "ENTANGLE_PRIVATE_CA_NAMES", ""),
    setting("private_ca.fingerprint", "private-ca-fingerprint", "ENTANGLE_PRIVATE_CA_FINGERPRINT", ""),
    setting("website.listen", "website", "ENTANGLE_WEBSITE", ""),
    setting("website.domains", "website-domain", "ENTANGLE_WEBSITE_DOMAINS", ""),
    setting("website.tls_cert", "website-tls-cert", "ENTANGLE_WEBSITE_TLS_CERT", ""),
    setting("website.tls_key", "website-tls-key", "ENTANGLE_WEBSITE_TLS_KEY", ""),
    setting("engine", "engine", "ENTANGLE_ENGINE", "dace"),
    setting("raft.leader", "raft-leader", "ENTANGLE_RAFT_LEADER", ""),
    setting("leases.hold", "leases-hold", "ENTANGLE_LEASES_HOLD", "true"),
    setting("autopilot.model", "autopilot-model", "ENTANGLE_AUTOPILOT_MODEL", ""),
    setting("ledger.public", "ledger-public", "ENTANGLE_LEDGER_PUBLIC", "false"),
    setting("ledger.receipts", "ledger-receipts", "ENTANGLE_LEDGER_RECEIPTS", "true"),
    setting("ledger.witnesses", "witness", "ENTANGLE_WITNESSES", ""),
    setting("ledger.witness_quorum", "witness-quorum", "ENTANGLE_WITNESS_QUORUM", ""),
    setting("ledger.segment", "ledger-segment", "ENTANGLE_LEDGER_SEGMENT", "32768"),
    setting("write.timeout", "write-timeout", "ENTANGLE_WRITE_TIMEOUT", "30s"),
    setting("root.max_age", "root-max-age", "ENTANGLE_ROOT_MAX_AGE", ""),
    setting("disk.reserve", "disk-reserve", "ENTANGLE_DISK_RESERVE", "256MiB"),
    setting("disk.timeout", "disk-timeout", "ENTANGLE_DISK_TIMEOUT", "15s"),
    setting("disk.journal", "disk-journal", "ENTANGLE_DISK_JOURNAL", "256MiB"),
    setting("disk.retain", "disk-retain", "ENTANGLE_DISK_RETAIN", "4GiB"),
    setting("memory.limit", "memory", "ENTANGLE_MEMORY", ""),
    setting("memory.state", "memory-state", "ENTANGLE_MEMORY_STATE", ""),
    setting("memory.objects", "memory-objects", "ENTANGLE_MEMORY_OBJECTS", ""),
    setting("vault.credentials", "vault-credentials", "ENTANGLE_VAULT_CREDENTIALS", ""),
    setting("kms.service", "kms-service", "ENTANGLE_KMS_SERVICE", ""),
    setting("kms.url", "kms-url", "ENTANGLE_KMS_URL", ""),
    setting("kms.ca", "kms-ca", "ENTANGLE_KMS_CA", ""),
    setting("kms.credentials", "kms-credentials", "ENTANGLE_KMS_CREDENTIALS", ""),
    setting("kms.command", "kms-command", "ENTANGLE_KMS_COMMAND", ""),
    setting("kms.abandoned", "kms-abandoned", "ENTANGLE_KMS_ABANDONED", ""),
    setting("seal.key", "seal-key", "ENTANGLE_SEAL_KEY", ""),
    setting("seal.recovery", "seal-recovery", "ENTANGLE_SEAL_RECOVERY", ""),
    setting("seal.recovery_file", "seal-recovery-file", "ENTANGLE_SEAL_RECOVERY_FILE", ""),
    setting("scrub.period", "scrub-period", "ENTANGLE_SCRUB_PERIOD", "30d"),
    setting("repair.interval", "repair-interval", "ENTANGLE_REPAIR_INTERVAL", "5m"),
    setting("repair.after", "repair-after", "ENTANGLE_REPAIR_AFTER", "10m"),
    setting("repair.grace", "repair-grace", "ENTANGLE_REPAIR_GRACE", "10m"),
    setting("repair.rate", "repair-rate", "ENTANGLE_REPAIR_RATE", "auto"),
    setting("repair.region_rate", "repair-region-rate", "ENTANGLE_REPAIR_REGION_RATE", "32MiB"),
    setting("disk.cache", "disk-cache", "ENTANGLE_DISK_CACHE", "1GiB"),
    setting("log.filter", "log", "ENTANGLE_LOG", "info"),
    setting("log.format", "log-format", "ENTANGLE_LOG_FORMAT", "auto"),
];

/// Where a value was found: what an error about it names.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Flag(&'static str),
    Argument(&'static str),
    Variable(&'static str),
    File { key: &'static str, path: PathBuf },
    Default(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => write!(f, "--{flag}"),
            Self::Argument(name) | Self::Variable(name) => f.write_str(name),
            Self::File { key, path } => write!(f, "{key} in {}", path.display()),
            Self::Default(key) => write!(f, "the default of {key}"),
        }
    }
}

/// A value as it was written, and where. Lists are separated by commas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Sourced {
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

/// Values by key of the table.
pub(crate) type Layer = BTreeMap<&'static str, String>;

/// All that `serve` needs to know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    pub(crate) data: PathBuf,
    pub(crate) keys: PathBuf,
    pub(crate) disks: Vec<PathBuf>,
    pub(crate) region: String,
    /// Whether somebody said so; else the keys folder of a cluster's node may know better.
    pub(crate) region_given: bool,
    /// The name with which the node joins a cluster.
    pub(crate) name: Option<String>,
    /// The join token, or `@` and the file that holds it.
    pub(crate) join: Option<Sourced>,
    /// The role with which the node asks to become a member.
    pub(crate) role: node::MemberRole,
    /// Create a cluster if the node belongs to none.
    pub(crate) bootstrap: bool,
    /// Whether the node may run without a cluster.
    pub(crate) standalone: bool,
    /// Buckets to create if they are missing.
    pub(crate) buckets: Vec<String>,
    /// Where the mesh of a cluster's node listens.
    pub(crate) mesh: Option<SocketAddr>,
    /// How others reach it: `host:port`.
    pub(crate) mesh_advertise: Option<String>,
    pub(crate) routing: mesh::links::Routing,
    pub(crate) qkd: ::server::QkdConfig,
    pub(crate) s3: SocketAddr,
    pub(crate) domains: Vec<String>,
    pub(crate) trusted_proxies: gateway::TrustedProxies,
    pub(crate) cors_origins: Vec<String>,
    pub(crate) signature_v2: bool,
    pub(crate) access_log: Option<PathBuf>,
    pub(crate) tls: Option<TlsFiles>,
    /// `None`: no admin port.
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) admin_tls: Option<TlsFiles>,
    /// For the S3 and admin ports, unless they have certificate files.
    pub(crate) private_ca: Option<frontend::PrivateCaConfig>,
    pub(crate) console: bool,
    pub(crate) sign_on: Option<sign_on::Client>,
    /// `None`: no website port.
    pub(crate) website: Option<SocketAddr>,
    pub(crate) website_domains: Vec<String>,
    pub(crate) website_tls: Option<TlsFiles>,
    pub(crate) engine: node::Engine,
    pub(crate) hold_leases: bool,
    pub(crate) autopilot_model: Option<PathBuf>,
    pub(crate) vault_credentials: Option<PathBuf>,
    pub(crate) kms: kms::Kms,
    pub(crate) ledger_public: bool,
    pub(crate) receipts: bool,
    /// Witnesses outside the cluster that are to cosign the ledger.
    pub(crate) witnesses: Vec<WitnessConfig>,
    /// How many of them have to.
    pub(crate) witness_quorum: usize,
    pub(crate) write_timeout: Duration,
    pub(crate) root_age_max: Option<Duration>,
    pub(crate) disk_reserve_len: u64,
    pub(crate) disk_journal_len: u64,
    pub(crate) disk_retain_len: u64,
    pub(crate) memory: memory::Memory,
    pub(crate) storage: node::StorageConfig,
    pub(crate) log_filter: Sourced,
    pub(crate) log_format: Format,
    pub(crate) bench: Bench,
    /// Present if the settings come from a cluster file. `name` is then one of its members.
    pub(crate) cluster_file: Option<ClusterFile>,
}

/// Certificate and key of a port, PEM.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TlsFiles {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

/// Settings for measurements, from the environment alone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Bench {
    /// Added to every flush.
    pub(crate) flush_delay: Duration,
    /// The ledger is off.
    pub(crate) without_ledger: bool,
    /// Divides the pauses of background jobs.
    pub(crate) job_speed: Option<std::num::NonZeroU32>,
    /// See [`node::StorageConfig::slow_margin`].
    pub(crate) slow_margin: Duration,
    /// See [`node::StorageConfig::journal_segment_len`].
    pub(crate) segment_len: Option<u64>,
    /// See [`node::StorageConfig::small_store_bodies`].
    pub(crate) small_store_bodies: Option<u64>,
}

impl Settings {
    /// Joins flags, environment and file.
    pub(crate) fn load(flags: Layer, environment: &Environment, file: Option<&Path>) -> Result<Self, Failure> {
        let (layers, cluster_file) = Layers::of_node(flags, environment, file)?;
        let (data, keys) = layers.directories()?;
        let witnesses = witnesses::parse(&layers.find("ledger.witnesses"))?;
        let repair_rate = Some(layers.find("repair.rate")).filter(|found| found.text != "auto");
        let repair_rate = repair_rate.as_ref().map(parse::size).transpose()?;
        Ok(Self {
            disks: parse::paths(&layers.find("disks")),
            region: region(&layers.find("region"))?,
            region_given: !matches!(layers.find("region").origin, Origin::Default(_)),
            name: layers.optional("name").map(|found| found.text),
            join: layers.optional("join"),
            role: parse::role(&layers.find("role"))?,
            bootstrap: parse::boolean(&layers.find("bootstrap"))?,
            standalone: parse::boolean(&layers.find("standalone"))?,
            buckets: buckets::parse(&layers.find("buckets"))?,
            mesh: layers.optional("mesh.listen").map(|found| address(&found)).transpose()?,
            mesh_advertise: layers.optional("mesh.advertise").map(|found| reached(&found)).transpose()?,
            routing: links::routing(&layers)?,
            qkd: links::qkd(&layers)?,
            s3: address(&layers.find("s3.listen"))?,
            domains: parse::domains(&layers.find("s3.domains"))?,
            trusted_proxies: parse::trusted_proxies(&layers.find("s3.trusted_proxies"))?,
            cors_origins: parse::origins(&layers.find("s3.cors_origins"))?,
            signature_v2: parse::boolean(&layers.find("s3.signature_v2"))?,
            access_log: layers.optional("s3.access_log").map(|found| found.text.into()),
            tls: layers.tls("s3.tls_cert", "s3.tls_key")?,
            admin: layers.admin()?,
            admin_tls: layers.tls("admin.tls_cert", "admin.tls_key")?,
            private_ca: private_ca::read(&layers)?,
            console: parse::boolean(&layers.find("admin.console"))?,
            sign_on: sign_on::load(&layers)?,
            website: layers.optional("website.listen").map(|found| address(&found)).transpose()?,
            website_domains: parse::domains(&layers.find("website.domains"))?,
            website_tls: layers.tls("website.tls_cert", "website.tls_key")?,
            engine: parse::engine(&layers.find("engine"), layers.optional("raft.leader").as_ref())?,
            hold_leases: parse::boolean(&layers.find("leases.hold"))?,
            autopilot_model: layers.optional("autopilot.model").map(|found| found.text.into()),
            vault_credentials: layers.optional("vault.credentials").map(|found| found.text.into()),
            kms: kms::load(&layers, &[data.as_path(), keys.as_path()])?,
            ledger_public: parse::boolean(&layers.find("ledger.public"))?,
            receipts: parse::boolean(&layers.find("ledger.receipts"))?,
            witness_quorum: witnesses::quorum(&layers.find("ledger.witness_quorum"), &witnesses)?,
            witnesses,
            write_timeout: parse::duration(&layers.find("write.timeout"))?,
            root_age_max: layers.optional("root.max_age").map(|found| parse::root_age(&found)).transpose()?,
            disk_reserve_len: parse::size(&layers.find("disk.reserve"))?,
            disk_journal_len: parse::size(&layers.find("disk.journal"))?,
            disk_retain_len: parse::size(&layers.find("disk.retain"))?,
            memory: memory::load(&layers)?,
            storage: node::StorageConfig {
                disk_timeout: parse::duration(&layers.find("disk.timeout"))?,
                scrub_period: parse::duration(&layers.find("scrub.period"))?,
                repair_every: parse::duration(&layers.find("repair.interval"))?,
                repair_after: parse::duration(&layers.find("repair.after"))?,
                grace: parse::duration(&layers.find("repair.grace"))?,
                rate: repair_rate.unwrap_or(node::StorageConfig::default().rate),
                is_rate_fixed: repair_rate.is_some(),
                region_rate: parse::size(&layers.find("repair.region_rate"))?,
                cache_len: parse::size(&layers.find("disk.cache"))?,
                segment_entries: parse::segment_entries(&layers.find("ledger.segment"))?,
                ..node::StorageConfig::default()
            },
            log_filter: layers.find("log.filter"),
            log_format: parse::log_format(&layers.find("log.format"))?,
            bench: bench(environment)?,
            data,
            keys,
            cluster_file,
        })
    }

    /// Whether the S3 port serves HTTPS.
    pub(crate) fn has_s3_tls(&self) -> bool {
        self.tls.is_some() || self.private_ca.is_some()
    }

    /// Whether the admin port serves HTTPS.
    pub(crate) fn has_admin_tls(&self) -> bool {
        self.admin_tls.is_some() || self.private_ca.is_some()
    }

    /// The certificate files of the ports that listen.
    pub(crate) fn certificate_files(&self) -> impl Iterator<Item = &TlsFiles> {
        let (admin, website) = (self.admin.and(self.admin_tls.as_ref()), self.website.and(self.website_tls.as_ref()));
        [self.tls.as_ref(), admin, website].into_iter().flatten()
    }

    /// The file of the private CA, if the S3 port uses it. The node writes it before that port listens.
    pub(crate) fn ca_file(&self) -> Option<PathBuf> {
        (self.private_ca.is_some() && self.tls.is_none()).then(|| self.keys.join(frontend::CA_FILE))
    }
}

/// The keys folder: as was said, else beside the data. A copy of the data alone is to open no secret, so it does not lie in there.
pub(crate) fn keys_folder(named: Option<PathBuf>, data: &Path) -> Result<PathBuf, Failure> {
    let beside = node::keys_beside(data);
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    match named {
        Some(keys) if absolute(&keys).starts_with(absolute(data)) && absolute(&keys) != absolute(&beside) => {
            Err(Failure::usage(format!(
                "the keys directory {} is inside the data directory, so a copy of the data could decrypt secrets; \
                 name one outside with --keys, such as {}",
                keys.display(),
                beside.display()
            )))
        }
        named => Ok(named.unwrap_or(beside)),
    }
}

/// The region of a node that a command other than `serve` creates: the flag, else the setting, else `inherited`, else the
/// default. A node whose region differs from the setting degrades its group.
pub(crate) fn new_region(
    flag: Option<&str>,
    environment: &Environment,
    inherited: Option<String>,
) -> Result<String, Failure> {
    let found = match flag {
        Some(text) => Sourced { text: text.to_owned(), origin: Origin::Flag("region") },
        None => Layers::of_command(environment)?.find("region"),
    };
    inherited.filter(|_| matches!(found.origin, Origin::Default(_))).map_or_else(|| region(&found), Ok)
}

struct Layers<'a> {
    flags: Layer,
    environment: &'a Environment,
    file: Layer,
    path: &'a Path,
}

impl<'a> Layers<'a> {
    /// The settings of a node. A cluster file must have a member for this host.
    fn of_node(
        flags: Layer,
        environment: &'a Environment,
        path: Option<&'a Path>,
    ) -> Result<(Self, Option<ClusterFile>), Failure> {
        let (file, cluster) = match path.map(file::read).transpose()? {
            None => (Layer::new(), None),
            Some(Content::Node(layer)) => (layer, None),
            Some(Content::Cluster(cluster)) => {
                (cluster.layer(Some(this_member::find(&cluster, &flags, environment)?)), Some(*cluster))
            }
        };
        Ok((Self { flags, environment, file, path: path.unwrap_or(Path::new("")) }, cluster))
    }

    /// The environment and the [chosen file](host::chosen_file), for commands other than `serve`.
    fn of_command(environment: &'a Environment) -> Result<Self, Failure> {
        Ok(Self::of_host(environment, host::chosen_file(environment))?.0)
    }

    /// Like [`Layers::of_node`], but a host that is no member gets the settings that the members share.
    fn of_host(environment: &'a Environment, path: Option<&'a Path>) -> Result<(Self, Option<ClusterFile>), Failure> {
        let flags = Layer::new();
        let (file, cluster) = match path.map(file::read).transpose()? {
            None => (Layer::new(), None),
            Some(Content::Node(layer)) => (layer, None),
            Some(Content::Cluster(cluster)) => {
                (cluster.layer(this_member::find(&cluster, &flags, environment).ok()), Some(*cluster))
            }
        };
        Ok((Self { flags, environment, file, path: path.unwrap_or(Path::new("")) }, cluster))
    }

    /// The data directory and the keys directory.
    fn directories(&self) -> Result<(PathBuf, PathBuf), Failure> {
        let data = PathBuf::from(self.text("data"));
        let keys = keys_folder(self.optional("keys").map(|keys| keys.text.into()), &data)?;
        Ok((data, keys))
    }

    /// The value that counts. Every key used here stands in [`TABLE`]; a test asks for each.
    fn find(&self, key: &'static str) -> Sourced {
        let row = TABLE.iter().find(|row| row.key == key).copied().unwrap_or(setting("", "", "", ""));
        if let Some(text) = self.flags.get(row.key) {
            return Sourced { text: text.clone(), origin: Origin::Flag(row.flag) };
        }
        if let Some(text) = self.environment.get(row.variable) {
            return Sourced { text: text.to_owned(), origin: Origin::Variable(row.variable) };
        }
        if let Some(text) = self.file.get(row.key) {
            return Sourced { text: text.clone(), origin: Origin::File { key: row.key, path: self.path.to_owned() } };
        }
        Sourced { text: row.default.to_owned(), origin: Origin::Default(row.key) }
    }

    fn text(&self, key: &'static str) -> String {
        self.find(key).text
    }

    fn optional(&self, key: &'static str) -> Option<Sourced> {
        Some(self.find(key)).filter(|found| !found.text.is_empty())
    }

    fn tls(&self, cert_setting: &'static str, key_setting: &'static str) -> Result<Option<TlsFiles>, Failure> {
        match (self.optional(cert_setting), self.optional(key_setting)) {
            (None, None) => Ok(None),
            (Some(cert), Some(key)) => Ok(Some(TlsFiles { cert: cert.text.into(), key: key.text.into() })),
            (Some(cert), None) => Err(one_without_the_other(&cert, key_setting)),
            (None, Some(key)) => Err(one_without_the_other(&key, cert_setting)),
        }
    }

    fn admin(&self) -> Result<Option<SocketAddr>, Failure> {
        let found = self.find("admin.listen");
        if matches!(found.text.as_str(), "off" | "none") { Ok(None) } else { address(&found).map(Some) }
    }
}

fn one_without_the_other(given: &Sourced, key: &str) -> Failure {
    let flag = key.replace(['.', '_'], "-");
    Failure::usage(format!("{} is given alone; HTTPS needs --{flag} ({key} in the file) as well", given.origin))
}

fn bench(environment: &Environment) -> Result<Bench, Failure> {
    let mut bench = Bench::default();
    for (name, value) in
        [("ENTANGLE_FLUSH_DELAY_MS", &mut bench.flush_delay), ("ENTANGLE_TEST_SLOW_MARGIN_MS", &mut bench.slow_margin)]
    {
        if let Some(text) = environment.get(name) {
            let wrong = |_| Failure::usage(format!("{name}: {text:?} is not a number of milliseconds; write it as 5"));
            *value = Duration::from_millis(text.parse().map_err(wrong)?);
        }
    }
    if let Some(text) = environment.get("ENTANGLE_TEST_JOB_SPEED") {
        let wrong = |_| Failure::usage(format!("ENTANGLE_TEST_JOB_SPEED: {text:?} is not a factor; write it as 10"));
        bench.job_speed = Some(text.parse().map_err(wrong)?);
    }
    if let Some(text) = environment.get("ENTANGLE_TEST_SEGMENT_MIB") {
        // A shorter segment could not hold the longest command.
        let mib = text.parse::<u64>().ok().filter(|mib| (8..=64).contains(mib));
        let wrong = || Failure::usage(format!("ENTANGLE_TEST_SEGMENT_MIB: {text:?} is not a number from 8 to 64"));
        bench.segment_len = Some(mib.ok_or_else(wrong)? << 20);
    }
    if let Some(text) = environment.get("ENTANGLE_TEST_SMALL_STORE") {
        let wrong = |_| Failure::usage(format!("ENTANGLE_TEST_SMALL_STORE: {text:?} is not a number of bodies"));
        bench.small_store_bodies = Some(text.parse().map_err(wrong)?);
    }
    match environment.get("ENTANGLE_BENCH_LEDGER") {
        None | Some("on") => {}
        Some("off") => bench.without_ledger = true,
        Some(text) => {
            return Err(Failure::usage(format!(
                "ENTANGLE_BENCH_LEDGER: {text:?} is neither on nor off; use one of them"
            )));
        }
    }
    Ok(bench)
}

/// The certificates of a CA file, as PEM that every release accepts. A private key in the same file is left out.
pub(crate) fn read_ca(origin: &str, path: &Path) -> Result<String, Failure> {
    let read = files::pem::read_certificates(path);
    Ok(files::pem::to_text(&read.map_err(|error| Failure::usage(format!("{origin}: {}: {error}", path.display())))?))
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
