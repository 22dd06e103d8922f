//! The flags of `entangle serve`.

use std::path::PathBuf;

use clap::Args;

use crate::settings::Layer;

// The headings of `entangle serve --help`.
const NODE: &str = "Node";
const S3: &str = "S3 port";
const ADMIN: &str = "Admin port and console";
const PRIVATE_CA: &str = "HTTPS from the private CA";
const WEBSITES: &str = "Websites";
const CLUSTER: &str = "Cluster membership";
const MESH: &str = "Links between nodes";
const QKD: &str = "Quantum key distribution";
const CONSENSUS: &str = "Consensus";
const LEDGER: &str = "Ledger";
const STORAGE: &str = "Storage";
const KMS: &str = "Key service and sealed keys";
const MEMORY: &str = "Memory";
const REPAIR: &str = "Scrub and repair";
const LOGGING: &str = "Logging";

/// `entangle serve`
#[derive(Args, Debug, Default)]
pub(crate) struct ServeArgs {
    /// Read settings from this TOML file, which may be a cluster file [env: ENTANGLE_CONFIG]
    #[arg(long, value_name = "FILE", help_heading = NODE)]
    pub(crate) config: Option<PathBuf>,
    /// Data directory; created if missing [default: entangle-data]
    #[arg(long, value_name = "DIR", help_heading = NODE)]
    data: Option<String>,
    /// Keys directory; must be outside the data directory [default: DATA-keys]
    #[arg(long, value_name = "DIR", help_heading = NODE)]
    keys: Option<String>,
    /// Region of the node, fixed once it is in a cluster; clients may sign for any region [default: us-east-1]
    #[arg(long, help_heading = NODE)]
    region: Option<String>,
    /// Bucket to create at start if it is missing; may be repeated
    #[arg(long, value_name = "NAME", help_heading = NODE)]
    bucket: Vec<String>,

    /// Listen address for S3 and the native API; port 0 picks a free one [default: 127.0.0.1:9000]
    #[arg(long, value_name = "ADDRESS", help_heading = S3)]
    s3: Option<String>,
    /// Certificate chain (PEM) that turns on HTTPS for S3; reloaded when it changes
    #[arg(long, value_name = "FILE", help_heading = S3)]
    s3_tls_cert: Option<String>,
    /// Private key (PEM) for that certificate
    #[arg(long, value_name = "FILE", help_heading = S3)]
    s3_tls_key: Option<String>,
    /// Domain for virtual-hosted addressing (BUCKET.DOMAIN); may be repeated
    #[arg(long, value_name = "DOMAIN", help_heading = S3)]
    s3_domain: Vec<String>,
    /// Address or range of a reverse proxy whose X-Forwarded-For and X-Forwarded-Proto count; may be repeated
    #[arg(long, value_name = "RANGE", help_heading = S3)]
    s3_trusted_proxy: Vec<String>,
    /// Web origin that may call buckets without CORS rules of their own, or `*`; may be repeated
    #[arg(long, value_name = "ORIGIN", help_heading = S3)]
    s3_cors_origin: Vec<String>,
    /// Whether S3 requests may be signed with Signature Version 2 [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = S3)]
    s3_signature_v2: Option<String>,

    /// Listen address for the console, health checks and metrics, or `off` [default: 127.0.0.1:9600]
    #[arg(long, value_name = "ADDRESS", help_heading = ADMIN)]
    admin: Option<String>,
    /// Certificate chain (PEM) that turns on HTTPS for the admin port; reloaded when it changes
    #[arg(long, value_name = "FILE", help_heading = ADMIN)]
    admin_tls_cert: Option<String>,
    /// Private key (PEM) for that certificate
    #[arg(long, value_name = "FILE", help_heading = ADMIN)]
    admin_tls_key: Option<String>,
    /// Whether the admin port serves the web console [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = ADMIN)]
    admin_console: Option<String>,
    /// URL of the OpenID provider through which people sign in to the console
    #[arg(long, value_name = "URL", help_heading = ADMIN)]
    admin_oidc_issuer: Option<String>,
    /// The console's client ID at that provider, which roles name as their audience
    #[arg(long, value_name = "ID", help_heading = ADMIN)]
    admin_oidc_client_id: Option<String>,
    /// File with the client's secret, unless it is a public client
    #[arg(long, value_name = "FILE", help_heading = ADMIN)]
    admin_oidc_secret_file: Option<String>,
    /// Scopes to request besides `openid`, separated by commas [default: profile,email]
    #[arg(long, value_name = "LIST", help_heading = ADMIN)]
    admin_oidc_scopes: Option<String>,
    /// Certificates (PEM) that verify that provider [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = ADMIN)]
    admin_oidc_ca: Option<String>,

    /// Serve the S3 and admin ports over HTTPS with certificates that the node issues and renews itself; certificate
    /// files take precedence [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = PRIVATE_CA)]
    private_ca: Option<String>,
    /// Host name or IP address for those certificates, besides loopback, the listen and advertised addresses and the S3
    /// domains; may be repeated
    #[arg(long, value_name = "NAME", help_heading = PRIVATE_CA)]
    private_ca_name: Vec<String>,
    /// Use the CA with this fingerprint, from `entangle ca --newest` [default: the cluster's first CA]
    #[arg(long, value_name = "SHA256", help_heading = PRIVATE_CA)]
    private_ca_fingerprint: Option<String>,

    /// Address of the port that serves the websites of buckets
    #[arg(long, value_name = "ADDRESS", help_heading = WEBSITES)]
    website: Option<String>,
    /// Domain whose subdomains name the buckets of websites; may be repeated
    #[arg(long, value_name = "DOMAIN", help_heading = WEBSITES)]
    website_domain: Vec<String>,
    /// Certificate chain for HTTPS on the website port (PEM)
    #[arg(long, value_name = "FILE", help_heading = WEBSITES)]
    website_tls_cert: Option<String>,
    /// Private key of that certificate (PEM)
    #[arg(long, value_name = "FILE", help_heading = WEBSITES)]
    website_tls_key: Option<String>,

    /// Join a cluster with a token from `entangle cluster token`, or with @FILE; ignored once joined. Other users can
    /// see flags, so prefer the file or ENTANGLE_JOIN
    #[arg(long, value_name = "TOKEN", help_heading = CLUSTER)]
    join: Option<String>,
    /// Role of a node that joins with a member token: `full` or `arbiter`; ignored once it is a member [default: full]
    #[arg(long, help_heading = CLUSTER)]
    role: Option<String>,
    /// Create a cluster with this node as its first member, unless it belongs to one. Needs --mesh or --mesh-advertise
    /// [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = CLUSTER)]
    bootstrap: Option<String>,
    /// Whether the node may run without a cluster; if not, it exits with 4 on empty directories [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = CLUSTER)]
    standalone: Option<String>,
    /// Node name for joining: 1 to 63 lower-case letters, digits and hyphens [default: derived from the region]
    #[arg(long, help_heading = CLUSTER)]
    name: Option<String>,
    /// In a group other than the root: refuse clients after this long without contact with the root group; at least 5s
    /// [default: no limit]
    #[arg(long, value_name = "TIME", help_heading = CLUSTER)]
    root_max_age: Option<String>,

    /// UDP and TCP listen address for links to other nodes [default: all addresses, on the advertised port or 9700]
    #[arg(long, value_name = "ADDRESS", help_heading = MESH)]
    mesh: Option<String>,
    /// Address at which other nodes reach this one [default: the address of --mesh]
    #[arg(long, value_name = "HOST:PORT", help_heading = MESH)]
    mesh_advertise: Option<String>,
    /// Whether to dial and accept TCP connections where UDP does not pass [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = MESH)]
    mesh_tcp: Option<String>,
    /// Whether to reach a peer through another node when the direct path is down or clearly worse [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = MESH)]
    mesh_relay: Option<String>,
    /// Bytes per second that this node relays for other nodes; 0 relays nothing [default: 32MiB]
    #[arg(long, value_name = "SIZE", help_heading = MESH)]
    mesh_relay_limit: Option<String>,

    /// HTTPS address of this node's quantum key distribution (QKD) server (ETSI GS QKD 014)
    #[arg(long, value_name = "URL", help_heading = QKD)]
    qkd_url: Option<String>,
    /// CA certificate (PEM) of the QKD server
    #[arg(long, value_name = "FILE", help_heading = QKD)]
    qkd_ca: Option<String>,
    /// The QKD server's own certificate (PEM), to accept exactly that one; instead of --qkd-ca
    #[arg(long, value_name = "FILE", help_heading = QKD)]
    qkd_pin: Option<String>,
    /// Client certificate (PEM) for the QKD server
    #[arg(long, value_name = "FILE", help_heading = QKD)]
    qkd_cert: Option<String>,
    /// Private key (PEM) of that client certificate
    #[arg(long, value_name = "FILE", help_heading = QKD)]
    qkd_key: Option<String>,
    /// ID under which the QKD servers know this node [default: the node's name]
    #[arg(long, value_name = "ID", help_heading = QKD)]
    qkd_sae_id: Option<String>,
    /// Whether links use QKD keys: `off`, `prefer` or `require`. The stricter end of a link decides [default: off]
    #[arg(long, value_name = "POLICY", help_heading = QKD)]
    qkd_policy: Option<String>,
    /// QKD mode for the link to one node, instead of `--qkd-policy`; may be repeated
    #[arg(long, value_name = "NAME=POLICY", help_heading = QKD)]
    qkd_peer: Vec<String>,
    /// Time between two QKD keys of a link; use the same value on all nodes [default: 2m]
    #[arg(long, value_name = "TIME", help_heading = QKD)]
    qkd_renew: Option<String>,
    /// Whether simulated keys satisfy the mode `require`; for development only [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = QKD)]
    qkd_allow_simulated: Option<String>,
    /// Treat the QKD mode `require` as `prefer`, to restore a quorum that failed key servers have cost [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = QKD)]
    qkd_override: Option<String>,

    /// Consensus engine: `dace`, or `raft` for benchmarks. Must match on all nodes and cannot be changed later
    /// [default: dace]
    #[arg(long, value_name = "ENGINE", hide = true, help_heading = CONSENSUS)]
    engine: Option<String>,
    /// With `--engine raft`: replica number of the preferred leader; the same on all nodes
    #[arg(long, value_name = "NODE", hide = true, help_heading = CONSENSUS)]
    raft_leader: Option<String>,
    /// Whether this node may hold read leases; turn off on a virtual machine that can be frozen [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = CONSENSUS)]
    leases_hold: Option<String>,
    /// Ignored: the autopilot learns from the load and needs no model file
    #[arg(long, value_name = "FILE", hide = true, help_heading = CONSENSUS)]
    autopilot_model: Option<String>,
    /// Time after which a write fails with an unknown outcome [default: 30s]
    #[arg(long, value_name = "TIME", help_heading = CONSENSUS)]
    write_timeout: Option<String>,

    /// Let anonymous clients read checkpoints, tiles and proofs [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = LEDGER)]
    ledger_public: Option<String>,
    /// Return a commit receipt with every write [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = LEDGER)]
    ledger_receipts: Option<String>,
    /// Witness that cosigns the ledger, as URL=KEY or URL=@FILE with its witness.vkey; may be repeated. Use the same on
    /// all members
    #[arg(long, value_name = "URL=KEY", help_heading = LEDGER)]
    witness: Vec<String>,
    /// Number of witnesses that must cosign [default: a majority]
    #[arg(long, value_name = "COUNT", help_heading = LEDGER)]
    witness_quorum: Option<String>,
    /// Entries in a segment of the ledger's archive: a multiple of 256, up to 65536 [default: 32768]
    #[arg(long, value_name = "COUNT", help_heading = LEDGER)]
    ledger_segment: Option<String>,

    /// Directory for large objects, on a disk of its own; may be repeated [default: the data directory]
    #[arg(long, value_name = "DIR", help_heading = STORAGE)]
    disk: Vec<String>,
    /// Free disk space below which writes are refused; deletes still work [default: 256MiB]
    #[arg(long, value_name = "SIZE", help_heading = STORAGE)]
    disk_reserve: Option<String>,
    /// Time after which a disk that does not respond is taken out of service; for the data directory, the node refuses requests [default: 15s]
    #[arg(long, value_name = "TIME", help_heading = STORAGE)]
    disk_timeout: Option<String>,
    /// Journal size by which the state is synced and the journal trimmed [default: 256MiB]
    #[arg(long, value_name = "SIZE", help_heading = STORAGE)]
    disk_journal: Option<String>,
    /// Trimmed journal that is kept for absent members, so that they need no state transfer [default: 4GiB]
    #[arg(long, value_name = "SIZE", help_heading = STORAGE)]
    disk_retain: Option<String>,
    /// Disk cache of chunks from other members and vaults; 0 turns it off [default: 1GiB]
    #[arg(long, value_name = "SIZE", help_heading = STORAGE)]
    disk_cache: Option<String>,
    /// Directory with a credentials file NAME.env for each vault [default: KEYS/vaults]
    #[arg(long, value_name = "DIR", help_heading = STORAGE)]
    vault_credentials: Option<String>,

    /// Key service for sealed keys and SSE-KMS: `aws`, `transit` (OpenBao or Vault) or `command`
    #[arg(long, value_name = "KIND", help_heading = KMS)]
    kms_service: Option<String>,
    /// URL of the transit mount, which ends like /v1/transit; for `aws`, an endpoint instead of the regional one
    #[arg(long, value_name = "URL", help_heading = KMS)]
    kms_url: Option<String>,
    /// PEM file with the CA certificates of the key service [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = KMS)]
    kms_ca: Option<String>,
    /// File with the transit token, or with NAME=value lines for `aws` [default: for `aws`, the environment or the instance role]
    #[arg(long, value_name = "FILE", help_heading = KMS)]
    kms_credentials: Option<String>,
    /// Absolute path of the program for `command`, and its arguments, separated by commas
    #[arg(long, value_name = "PROGRAM", help_heading = KMS)]
    kms_command: Option<String>,
    /// Service keys whose loss you accept, separated by commas. Versions that need them fail neither health nor drills
    #[arg(long, value_name = "KEYS", help_heading = KMS)]
    kms_abandoned: Option<String>,
    /// Seal the keys directory at the start with this key of the service, or unseal it with `off` [default: leave it as it is]
    #[arg(long, value_name = "NAME", help_heading = KMS)]
    seal_key: Option<String>,
    /// Public recovery key for --seal-key, from `entangle seal recovery-key`
    #[arg(long, value_name = "KEY", help_heading = KMS)]
    seal_recovery: Option<String>,
    /// File with the private recovery key, to start without the key service
    #[arg(long, value_name = "FILE", help_heading = KMS)]
    seal_recovery_file: Option<String>,

    /// Memory budget for caches, queues, uploads and downloads; at least 256MiB [default: 80% of the cgroup limit, else
    /// half of the RAM up to 4GiB]
    #[arg(long, value_name = "SIZE", help_heading = MEMORY)]
    memory: Option<String>,
    /// Size of the state database's block cache [default: 1/32 of --memory]
    #[arg(long, value_name = "SIZE", help_heading = MEMORY)]
    memory_state: Option<String>,
    /// Size of the object cache [default: 1/32 of --memory, at most 64MiB]
    #[arg(long, value_name = "SIZE", help_heading = MEMORY)]
    memory_objects: Option<String>,

    /// Time in which every copy of a large object is read once [default: 30d]
    #[arg(long, value_name = "TIME", help_heading = REPAIR)]
    scrub_period: Option<String>,
    /// Pause between repair passes, which find missing copies [default: 5m]
    #[arg(long, value_name = "TIME", help_heading = REPAIR)]
    repair_interval: Option<String>,
    /// Time after which the copies of an unreachable member or vault are rebuilt [default: 10m]
    #[arg(long, value_name = "TIME", help_heading = REPAIR)]
    repair_after: Option<String>,
    /// Time after a change of members or placement before old copies are deleted; use the same on all members [default: 10m]
    #[arg(long, value_name = "TIME", help_heading = REPAIR)]
    repair_grace: Option<String>,
    /// Bytes per second for this member's part in repair, and for the scrub of each disk; `auto` repairs with what clients leave free, and scrubs at 32MiB [default: auto]
    #[arg(long, value_name = "SIZE", help_heading = REPAIR)]
    repair_rate: Option<String>,
    /// Bytes per second that background repair sends from one region to another [default: 32MiB]
    #[arg(long, value_name = "SIZE", help_heading = REPAIR)]
    repair_region_rate: Option<String>,

    /// Log level, or a filter such as `info,gateway=debug` [default: info]
    #[arg(long, value_name = "FILTER", help_heading = LOGGING)]
    log: Option<String>,
    /// Log format: `human`, `json`, or `auto` for human on a terminal [default: auto]
    #[arg(long, value_name = "FORMAT", help_heading = LOGGING)]
    log_format: Option<String>,
    /// File that gets a line of JSON for every request
    #[arg(long, value_name = "FILE", help_heading = LOGGING)]
    s3_access_log: Option<String>,
}

impl ServeArgs {
    /// What was given, by key of the settings table.
    pub(crate) fn layer(&self) -> Layer {
        let list = |items: &[String]| (!items.is_empty()).then(|| items.join(","));
        let (domains, witnesses) = (list(&self.s3_domain), list(&self.witness));
        let (proxies, origins) = (list(&self.s3_trusted_proxy), list(&self.s3_cors_origin));
        let (qkd_peers, buckets, disks) = (list(&self.qkd_peer), list(&self.bucket), list(&self.disk));
        let (website_domains, ca_names) = (list(&self.website_domain), list(&self.private_ca_name));
        let given = [
            ("data", &self.data),
            ("keys", &self.keys),
            ("disks", &disks),
            ("region", &self.region),
            ("name", &self.name),
            ("join", &self.join),
            ("role", &self.role),
            ("bootstrap", &self.bootstrap),
            ("standalone", &self.standalone),
            ("buckets", &buckets),
            ("mesh.listen", &self.mesh),
            ("mesh.advertise", &self.mesh_advertise),
            ("mesh.tcp", &self.mesh_tcp),
            ("mesh.relay", &self.mesh_relay),
            ("mesh.relay_limit", &self.mesh_relay_limit),
            ("qkd.url", &self.qkd_url),
            ("qkd.ca", &self.qkd_ca),
            ("qkd.pin", &self.qkd_pin),
            ("qkd.cert", &self.qkd_cert),
            ("qkd.key", &self.qkd_key),
            ("qkd.sae_id", &self.qkd_sae_id),
            ("qkd.policy", &self.qkd_policy),
            ("qkd.peers", &qkd_peers),
            ("qkd.override", &self.qkd_override),
            ("qkd.renew", &self.qkd_renew),
            ("qkd.allow_simulated", &self.qkd_allow_simulated),
            ("s3.listen", &self.s3),
            ("s3.domains", &domains),
            ("s3.trusted_proxies", &proxies),
            ("s3.cors_origins", &origins),
            ("s3.signature_v2", &self.s3_signature_v2),
            ("s3.access_log", &self.s3_access_log),
            ("s3.tls_cert", &self.s3_tls_cert),
            ("s3.tls_key", &self.s3_tls_key),
            ("admin.listen", &self.admin),
            ("admin.tls_cert", &self.admin_tls_cert),
            ("admin.tls_key", &self.admin_tls_key),
            ("admin.console", &self.admin_console),
            ("admin.oidc_issuer", &self.admin_oidc_issuer),
            ("admin.oidc_client_id", &self.admin_oidc_client_id),
            ("admin.oidc_secret_file", &self.admin_oidc_secret_file),
            ("admin.oidc_scopes", &self.admin_oidc_scopes),
            ("admin.oidc_ca", &self.admin_oidc_ca),
            ("private_ca.enabled", &self.private_ca),
            ("private_ca.names", &ca_names),
            ("private_ca.fingerprint", &self.private_ca_fingerprint),
            ("website.listen", &self.website),
            ("website.domains", &website_domains),
            ("website.tls_cert", &self.website_tls_cert),
            ("website.tls_key", &self.website_tls_key),
            ("engine", &self.engine),
            ("raft.leader", &self.raft_leader),
            ("leases.hold", &self.leases_hold),
            ("autopilot.model", &self.autopilot_model),
            ("ledger.public", &self.ledger_public),
            ("ledger.receipts", &self.ledger_receipts),
            ("ledger.witnesses", &witnesses),
            ("ledger.witness_quorum", &self.witness_quorum),
            ("ledger.segment", &self.ledger_segment),
            ("write.timeout", &self.write_timeout),
            ("root.max_age", &self.root_max_age),
            ("disk.reserve", &self.disk_reserve),
            ("disk.timeout", &self.disk_timeout),
            ("disk.journal", &self.disk_journal),
            ("disk.retain", &self.disk_retain),
            ("memory.limit", &self.memory),
            ("memory.state", &self.memory_state),
            ("memory.objects", &self.memory_objects),
            ("vault.credentials", &self.vault_credentials),
            ("kms.service", &self.kms_service),
            ("kms.url", &self.kms_url),
            ("kms.ca", &self.kms_ca),
            ("kms.credentials", &self.kms_credentials),
            ("kms.command", &self.kms_command),
            ("kms.abandoned", &self.kms_abandoned),
            ("seal.key", &self.seal_key),
            ("seal.recovery", &self.seal_recovery),
            ("seal.recovery_file", &self.seal_recovery_file),
            ("scrub.period", &self.scrub_period),
            ("repair.interval", &self.repair_interval),
            ("repair.after", &self.repair_after),
            ("repair.grace", &self.repair_grace),
            ("repair.rate", &self.repair_rate),
            ("repair.region_rate", &self.repair_region_rate),
            ("disk.cache", &self.disk_cache),
            ("log.filter", &self.log),
            ("log.format", &self.log_format),
        ];
        given.into_iter().filter_map(|(key, value)| value.clone().map(|value| (key, value))).collect()
    }
}
