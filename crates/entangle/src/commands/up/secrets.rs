//! The repository's credentials and the backup key, which the cluster file must not hold.

use std::path::Path;

use api::backups::Schedule;
use serde::{Deserialize, Serialize};

use crate::cli::up::UpArgs;
use crate::commands::backup_schedule;
use crate::exit::Failure;
use crate::settings::Environment;

/// Carries the secrets to a step, whose user may not be able to read their files.
pub(super) const VARIABLE: &str = "ENTANGLE_UP_SECRETS";
const FILE_LEN_MAX: usize = 16 << 10;

/// It has no `Debug` form.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Secrets {
    /// The text of `--store-credentials`.
    pub(super) file: Option<String>,
    /// The provider's variables in the operator's shell, in the same form.
    pub(super) variables: Option<String>,
    /// The text of `--key-file`.
    pub(super) key: Option<String>,
}

impl Secrets {
    pub(super) fn given(
        args: &UpArgs,
        schedule: Option<&Schedule>,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        // A step has the service's variables. Those are the member's own credentials, which the cluster must not store.
        if args.step.is_some() {
            let passed = environment.get(VARIABLE).map(serde_json::from_str::<Self>).transpose();
            return passed
                .map(Option::unwrap_or_default)
                .map_err(|_| Failure::usage(format!("{VARIABLE} is not for users; unset it")));
        }
        let Some(schedule) = schedule else {
            if args.store_credentials.is_some() || args.key_file.is_some() || args.replace_schedule {
                return Err(Failure::usage(
                    "--store-credentials, --key-file and --replace-schedule need the table [backup] in the cluster file; \
                     add the table, or leave out the flag",
                ));
            }
            return Ok(Self::default());
        };
        Ok(Self {
            file: args.store_credentials.as_deref().map(|path| read("--store-credentials", path)).transpose()?,
            variables: backup_schedule::credentials_from(&schedule.to, environment),
            key: args.key_file.as_deref().map(|path| read("--key-file", path)).transpose()?,
        })
    }

    /// The credentials to store. The shell's variables often hold a key for Entangle itself, so they count only for a
    /// repository that the cluster does not have yet.
    pub(super) fn credentials(&self, is_new_repository: bool) -> Option<&str> {
        self.file.as_deref().or(self.variables.as_deref().filter(|_| is_new_repository))
    }

    /// The value of [`VARIABLE`].
    pub(super) fn encode(&self) -> String {
        serde_json::to_string(self).expect("strings can be serialised")
    }
}

fn read(flag: &str, path: &Path) -> Result<String, Failure> {
    let refused = |reason: &dyn std::fmt::Display| Failure::usage(format!("{flag}: {}: {reason}", path.display()));
    let text = files::read_text(path).map_err(|error| refused(&error))?;
    if text.len() > FILE_LEN_MAX || text.contains([char::REPLACEMENT_CHARACTER, '\0']) {
        return Err(refused(&"it must be a text file of at most 16 KiB"));
    }
    Ok(text.as_str().to_owned())
}
