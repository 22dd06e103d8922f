//! The settings of the key service and of the seal, for `serve` and for commands that read a keys directory.

use std::io;
use std::path::{Path, PathBuf};

use files::sealed::SEAL_FILE;
use node::kms::seal::{self, Directory, Mode, Policy};
use node::kms::{Config, KeyService};

use super::{Environment, Layers, host};
use crate::exit::Failure;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Kms {
    pub(super) service: Option<KeyService>,
    pub(super) seal: seal::Settings,
}

/// The key service of a command other than `serve`.
pub(crate) fn service(environment: &Environment) -> Result<Option<KeyService>, Failure> {
    Ok(of_command(environment)?.service)
}

/// Whether a command other than `serve` has the setting `seal.key`, which may be `off`.
pub(crate) fn has_seal_key(environment: &Environment) -> Result<bool, Failure> {
    Ok(of_command(environment)?.seal.mode != Mode::Keep)
}

/// Lets this process read sealed directories and seal new ones. The settings are read only when one is met.
pub(crate) fn open_on_demand(environment: Environment) {
    files::sealed::set_opener(Box::new(move |path| {
        let open = || -> io::Result<()> {
            let Kms { service, seal } = for_directory(&environment, path).map_err(io::Error::other)?;
            let directory = Directory { path, service: service.as_ref(), settings: &seal };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(directory.open()).map_err(io::Error::other)
        };
        // The caller may be on a thread of a runtime, where no other runtime can run.
        std::thread::scope(|scope| scope.spawn(open).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }));
}

/// A sealed directory does not open without a key service, so the host's settings are used even if nobody chose them.
fn for_directory(environment: &Environment, path: &Path) -> Result<Kms, Failure> {
    let chosen = of_command(environment)?;
    if chosen.service.is_some() || chosen.seal.recovery_file.is_some() || !path.join(SEAL_FILE).exists() {
        return Ok(chosen);
    }
    load(&Layers::of_host(environment, host::any_file(environment))?.0, &[])
}

fn of_command(environment: &Environment) -> Result<Kms, Failure> {
    load(&Layers::of_command(environment)?, &[])
}

/// `protected` are the directories whose copy must open nothing.
pub(super) fn load(layers: &Layers<'_>, protected: &[&Path]) -> Result<Kms, Failure> {
    let resolved =
        |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.into());
    for secret in ["kms.credentials", "seal.recovery_file"].into_iter().filter_map(|key| layers.optional(key)) {
        if protected.iter().any(|directory| resolved(Path::new(&secret.text)).starts_with(resolved(directory))) {
            return Err(Failure::usage(format!(
                "{}: the file is in the data or keys directory, so a copy of that would open the keys; move the file to \
                 another volume",
                secret.origin
            )));
        }
    }
    let invalid = |error: node::kms::Error| Failure::usage(error.message);
    let service = config(layers)?.map(KeyService::new).transpose().map_err(invalid)?;
    let abandoned = layers.text("kms.abandoned");
    let abandoned: Vec<_> =
        abandoned.split(',').map(str::trim).filter(|key| !key.is_empty()).map(String::from).collect();
    if service.is_none() && !abandoned.is_empty() {
        return Err(Failure::usage("kms.abandoned needs kms.service"));
    }
    let service = service.map(|service| service.with_abandoned(abandoned));
    let mode = match (layers.text("seal.key").as_str(), layers.text("seal.recovery").as_str()) {
        ("", "") => Mode::Keep,
        ("off", _) => Mode::Off,
        (key, recovery) if key.is_empty() || recovery.is_empty() || service.is_none() => {
            return Err(Failure::usage("sealing at the start needs all of seal.key, seal.recovery and kms.service"));
        }
        (key, recovery) => Mode::On(Policy::parse(key, recovery).map_err(invalid)?),
    };
    let recovery_file = layers.optional("seal.recovery_file").map(|found| found.text.into());
    Ok(Kms { service, seal: seal::Settings { mode, recovery_file } })
}

fn config(layers: &Layers<'_>) -> Result<Option<Config>, Failure> {
    let [url, command] = ["kms.url", "kms.command"].map(|key| layers.optional(key).map(|found| found.text));
    let [ca, credentials] =
        ["kms.ca", "kms.credentials"].map(|key| layers.optional(key).map(|found| PathBuf::from(found.text)));
    let rule = match (layers.text("kms.service").as_str(), url, ca, credentials, command) {
        ("", None, None, None, None) => return Ok(None),
        ("aws", url, ca, credentials, None) => return Ok(Some(Config::Aws { url, ca, credentials })),
        ("transit", Some(url), ca, Some(credentials), None) => {
            return Ok(Some(Config::Transit { url, ca, credentials }));
        }
        ("command", None, None, None, Some(words)) => {
            return Ok(Some(Config::Command(words.split(',').map(str::to_owned).collect())));
        }
        ("aws", ..) => "the key service `aws` takes no kms.command",
        ("transit", ..) => "the key service `transit` needs kms.url and kms.credentials, and takes no kms.command",
        ("command", ..) => "the key service `command` needs kms.command, and takes no other kms setting",
        _ => "set kms.service to aws, transit or command, or remove all kms settings",
    };
    Err(Failure::usage(rule))
}
