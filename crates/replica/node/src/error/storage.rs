//! Converts storage errors at startup. A full disk or a missing permission must not be reported as damaged data,
//! because the advice for damage is to restore or replace the node.

use store::disk::{is_full, is_system_error};
use store::journal::{AppendError, OpenError};
use store::log::LogError;
use store::state::StateError;

use super::StartError;

impl StartError {
    fn of_disk(path: String, source: std::io::Error) -> Self {
        if is_full(&source) { Self::DiskFull { path: path.into() } } else { Self::Io { path: path.into(), source } }
    }
}

impl From<StateError> for StartError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Full(folder) => Self::DiskFull { path: folder.into() },
            StateError::Io { folder, source } => Self::of_disk(folder, source),
            other => Self::State(other.to_string()),
        }
    }
}

impl From<LogError> for StartError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Full { file } => Self::DiskFull { path: file.into() },
            LogError::Io { file, source } if is_system_error(&source) => Self::of_disk(file, source),
            other => Self::Ledger(other.to_string()),
        }
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Full { file, .. } => Self::DiskFull { path: file.into() },
            OpenError::Io { file, source } if is_system_error(&source) => Self::of_disk(file, source),
            other => Self::Journal(other.to_string()),
        }
    }
}

impl From<AppendError> for StartError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Full { file } => Self::DiskFull { path: file.into() },
            AppendError::Io { file, source } if is_system_error(&source) => Self::of_disk(file, source),
            other => Self::Journal(other.to_string()),
        }
    }
}
