//! Turns the settings of `entangle serve` into the configuration of the `server` crate.

use client::Credentials;
use frontend::{PortsConfig, TlsConfig};
use node::NodeConfig;
use server::{MeshConfig, ServerConfig};

use super::{Settings, TlsFiles, sign_on};

impl Settings {
    pub(crate) fn server_config(&self, root_key: Option<Credentials>) -> ServerConfig {
        let mesh = MeshConfig {
            listen: self.mesh,
            advertise: self.mesh_advertise.clone(),
            routing: self.routing,
            qkd: self.qkd.clone(),
            requests_membership: false,
            role: self.role,
        };
        ServerConfig {
            node: node_config(self),
            ports: ports_config(self),
            mesh,
            root_key,
            buckets: self.buckets.clone(),
            backup_worker: None,
        }
    }
}

impl TlsFiles {
    pub(crate) fn config(&self) -> TlsConfig {
        TlsConfig { cert: self.cert.clone(), key: self.key.clone() }
    }
}

fn node_config(settings: &Settings) -> NodeConfig {
    let mut config = NodeConfig::new(&settings.data);
    config.keys.clone_from(&settings.keys);
    config.disks.clone_from(&settings.disks);
    config.memory_len = settings.memory.budget_len;
    config.state_cache_len = settings.memory.state_len;
    config.object_cache_len = settings.memory.objects_len;
    config.reserve_len = settings.disk_reserve_len;
    config.checkpoint_len = settings.disk_journal_len;
    config.write_timeout = settings.write_timeout;
    config.root_age_max = settings.root_age_max;
    config.receipts = settings.receipts && !settings.bench.without_ledger;
    config.hold_leases = settings.hold_leases;
    config.kms.clone_from(&settings.kms.service);
    config.seal.clone_from(&settings.kms.seal);
    config.vault_credentials.clone_from(&settings.vault_credentials);
    config.cosigning.witnesses.clone_from(&settings.witnesses);
    config.cosigning.quorum = settings.witness_quorum;
    config.region.clone_from(&settings.region);
    config.flush_delay = settings.bench.flush_delay;
    config.ledger = !settings.bench.without_ledger;
    config.engine = settings.engine;
    config.storage = settings.storage;
    config.storage.retained_journal_len = settings.disk_retain_len;
    config.storage.small_store_bodies = settings.bench.small_store_bodies.unwrap_or(config.storage.small_store_bodies);
    config.storage.journal_segment_len = settings.bench.segment_len.unwrap_or(config.storage.journal_segment_len);
    config.storage.slow_margin = settings.bench.slow_margin;
    config.storage.job_speed = settings.bench.job_speed.unwrap_or(config.storage.job_speed);
    // One setting shortens the pauses of both jobs, so that a test need not wait a minute for an expiry.
    config.lifecycle_every =
        config.lifecycle_every.min(settings.storage.repair_every.max(std::time::Duration::from_secs(1)));
    config
}

fn ports_config(settings: &Settings) -> PortsConfig {
    let mut config = PortsConfig::new(settings.s3);
    config.admin = settings.admin;
    config.tls = settings.tls.as_ref().map(TlsFiles::config);
    config.admin_tls = settings.admin_tls.as_ref().map(TlsFiles::config);
    config.private_ca.clone_from(&settings.private_ca);
    config.endpoint = settings.cluster_file.as_ref().and_then(|file| file.endpoint.as_ref()).map(ToString::to_string);
    config.console = settings.console;
    config.sign_on = settings.sign_on.as_ref().map(sign_on::Client::config);
    config.website = settings.website;
    config.website_domains.clone_from(&settings.website_domains);
    config.website_tls = settings.website_tls.as_ref().map(TlsFiles::config);
    config.domains.clone_from(&settings.domains);
    config.region.clone_from(&settings.region);
    config.trusted_proxies.clone_from(&settings.trusted_proxies);
    config.cors_origins.clone_from(&settings.cors_origins);
    config.signature_v2 = settings.signature_v2;
    config.access_log.clone_from(&settings.access_log);
    config.ledger_public = settings.ledger_public;
    config
}
