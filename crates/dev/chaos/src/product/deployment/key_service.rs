//! The stand-in key service of a run, and its outages.
//!
//! Unlike other faults, an outage lasts until the run does something that the manual says needs the service. So whatever else
//! waits for the service gets stuck, which is a violation.

use std::cell::Cell;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use testkit::kms::KeyServer;

use super::Deployment;

/// The key of SSE-KMS objects.
pub(crate) const OBJECT_KEY: &str = "objects";
pub(crate) const SEAL_KEY: &str = "nodes";
/// How long a node keeps using a key.
const CACHE_TIME: Duration = Duration::from_secs(1);
/// Longer than a node remembers the failure to get a key.
pub(crate) const FORGOTTEN_AFTER: Duration = Duration::from_millis(1500);
const RECOVERY_VARIABLE: &str = "ENTANGLE_SEAL_RECOVERY_FILE";
const COMMANDS_WITH_SERVICE: [&str; 6] =
    ["kms add ", "seal on ", "snapshot seal ", "snapshot export ", "bucket restore ", "import "];

pub(super) struct KeyService {
    server: KeyServer,
    outage: Cell<Option<Outage>>,
    /// Without it, the nodes cache nothing that the run has to wait for.
    has_object_key: Cell<bool>,
}

impl KeyService {
    fn outlast_caches(&self, time: Duration) {
        if self.has_object_key.get() {
            std::thread::sleep(time);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outage {
    Stopped,
    /// The service runs, and refuses [`OBJECT_KEY`].
    Disabled,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "refused for lack of a KMS key ({self:?})")
    }
}

impl std::error::Error for Outage {}

impl Deployment {
    /// Applies to the nodes that are created later.
    pub(crate) fn start_key_service(&mut self) {
        let start =
            || KeyService { server: KeyServer::start(), outage: Cell::new(None), has_object_key: Cell::new(false) };
        self.make.environment.extend(self.host.key_service.get_or_init(start).server.environment());
    }

    pub(crate) fn register_object_key(&mut self) -> Result<()> {
        self.host.key_service.get().context("no key service runs")?.has_object_key.set(true);
        self.require(&format!("kms add {OBJECT_KEY} --cache {}s", CACHE_TIME.as_secs())).map(drop)
    }

    pub(crate) fn outage(&self) -> Option<Outage> {
        self.host.key_service.get()?.outage.get()
    }

    /// While the service is stopped, sealed nodes start with the recovery key.
    pub(crate) fn begin_outage(&mut self, outage: Outage) -> Result<()> {
        if self.outage() != Some(outage) {
            self.end_outage();
            self.trace(&format!("  an outage of the key service begins: {outage:?}"));
            let service = self.host.key_service.get().context("no key service runs")?;
            match outage {
                Outage::Stopped => service.server.stop(),
                Outage::Disabled => service.server.disable(OBJECT_KEY),
            }
            service.outage.set(Some(outage));
            service.outlast_caches(CACHE_TIME);
        }
        self.offer_recovery_key(outage == Outage::Stopped && self.seal.is_some());
        Ok(())
    }

    pub(crate) fn end_outage(&mut self) {
        self.offer_recovery_key(false);
        if let Some(service) = self.host.key_service.get()
            && service.outage.take().is_some()
        {
            self.trace("  the outage of the key service ends");
            service.server.resume();
            service.server.enable(OBJECT_KEY);
            service.outlast_caches(FORGOTTEN_AFTER);
        }
    }

    /// A node that joins a sealed cluster needs the service to seal its own keys.
    pub(crate) fn allow_join(&mut self) {
        if self.seal.is_some() {
            self.end_outage();
        }
    }

    /// Whether a command may fail or wait because of the present outage.
    pub(crate) fn lacks_service_for(&self, line: &str) -> bool {
        let checks_keys = line.starts_with("backup ") && line.contains("--verify");
        self.outage().is_some()
            && (checks_keys || COMMANDS_WITH_SERVICE.iter().any(|command| line.starts_with(command)))
    }

    /// Applies to later starts and commands.
    pub(crate) fn offer_recovery_key(&mut self, is_offered: bool) {
        let path = self.recovery_file().display().to_string();
        let of_members = self.members.iter_mut().map(|member| member.node.environment());
        for environment in of_members.chain([&mut self.make.environment]) {
            environment.remove(RECOVERY_VARIABLE);
            environment.extend(is_offered.then(|| (RECOVERY_VARIABLE, path.clone())));
        }
    }

    fn recovery_file(&self) -> PathBuf {
        self.make.folder.with_file_name("recovery.key")
    }
}
