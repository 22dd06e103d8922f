//! The flags of `entangle kit`, and the value of `--kit`.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use clap::{Args, Subcommand};

use super::RemoteArgs;
use crate::exit::{Exit, Failure};
use crate::kit::{Kit, Malformed};

/// Stands for standard input or output.
pub(crate) const STREAM: &str = "-";

/// `entangle kit …`
#[derive(Subcommand, Debug)]
pub(crate) enum KitCommand {
    /// Write a new kit from the cluster's backup schedule and this host's cluster file
    Write(Box<KitWriteArgs>),
    /// Test that a stored kit is intact, and that it opens the newest backup. Needs no cluster
    #[command(
        after_help = "Exits with 3 if the kit is damaged or does not belong to the backups, and with 4 if the repository \
        has no backup."
    )]
    Check {
        /// The kit; `-` reads standard input
        file: KitFile,
    },
    /// Show what a kit holds, without its secrets. Contacts nothing
    Show(KitShowArgs),
}

/// `entangle kit write`
#[derive(Args, Debug)]
pub(crate) struct KitWriteArgs {
    /// Where to write it, readable only by you; `-` prints it
    pub(crate) file: PathBuf,
    /// Overwrite the file even if it is not a kit of the same cluster, repository and backup key
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle kit show`
#[derive(Args, Debug)]
pub(crate) struct KitShowArgs {
    /// The kit; `-` reads standard input
    pub(crate) file: KitFile,
    /// Print only the cluster file
    #[arg(long, conflicts_with = "secrets")]
    pub(crate) cluster_file: bool,
    /// Also print the backup key and the repository's credentials
    #[arg(long)]
    pub(crate) secrets: bool,
}

/// A kit that the command line names. It is read once, because it may come through a pipe from a password manager.
#[derive(Clone, Debug)]
pub(crate) struct KitFile(Arc<(PathBuf, OnceLock<Result<Kit, Failure>>)>);

impl KitFile {
    /// A kit that exists only in memory.
    pub(crate) fn of(kit: Kit) -> Self {
        Self(Arc::new((PathBuf::from("of the schedule"), OnceLock::from(Ok(kit)))))
    }

    pub(crate) fn read(&self) -> Result<&Kit, Failure> {
        self.0.1.get_or_init(|| self.load()).as_ref().map_err(Failure::clone)
    }

    /// Whether standard input has the kit, and so no answer to a question.
    pub(crate) fn is_stream(&self) -> bool {
        self.0.0 == Path::new(STREAM)
    }

    fn load(&self) -> Result<Kit, Failure> {
        let path = &self.0.0;
        // An error would otherwise show it.
        if Kit::decode(&path.to_string_lossy()).err() != Some(Malformed::NoKit) {
            return Err(Failure::usage("give the name of the kit's file, or `-` for standard input, and not its text"));
        }
        let text = if self.is_stream() { files::read_text_from(std::io::stdin()) } else { files::read_text(path) };
        let text = text.map_err(|error| Failure::usage(format!("the kit {self} cannot be read: {error}")))?;
        Kit::decode(&text).map_err(|malformed| {
            let exit = match malformed {
                Malformed::NoKit | Malformed::Several => Exit::Usage,
                Malformed::NoBeginning | Malformed::NoEnd | Malformed::Damaged => Exit::Unverified,
                Malformed::TooNew => Exit::Failed,
            };
            Failure::new(
                exit,
                format!(
                    "{}: {malformed}",
                    if self.is_stream() { "standard input".to_owned() } else { self.to_string() }
                ),
            )
        })
    }
}

impl From<OsString> for KitFile {
    fn from(path: OsString) -> Self {
        Self(Arc::new((path.into(), OnceLock::new())))
    }
}

impl fmt::Display for KitFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.0.display())
    }
}
