//! The flags of `entangle seal`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::RemoteArgs;

/// `entangle seal …`
#[derive(Subcommand, Debug)]
pub(crate) enum SealCommand {
    /// Create a recovery key unless the file exists, and print its public half
    RecoveryKey {
        /// File of the private half, to be kept offline
        file: PathBuf,
    },
    /// Test that a stored copy of the recovery key opens the seals; creates nothing
    #[command(
        after_help = "The private key is not sent. Exits with 1 if it opens no seal or not all, and with 4 if the file is missing."
    )]
    TestRecoveryKey {
        /// The copy
        file: PathBuf,
        /// Compare it with this public recovery key, and contact no node
        #[arg(long, value_name = "KEY")]
        recovery: Option<String>,
        #[command(flatten)]
        members: SealMembersArgs,
    },
    /// Seal the keys directory of every member, or renew its seal, while the members run
    On {
        /// Key in the members' key service [default: each member's current one]
        #[arg(long, value_name = "NAME")]
        key: Option<String>,
        /// Public recovery key [default: each member's current one]
        #[arg(long, value_name = "KEY")]
        recovery: Option<String>,
        #[command(flatten)]
        members: SealMembersArgs,
    },
    /// Store the keys of every member as plain files again; needs no key service
    Off(SealMembersArgs),
    /// Show the seal of every member, and test that its next start could open it
    #[command(after_help = "Exits with 1 if a seal has a problem, or if only some members are sealed.")]
    Status(SealMembersArgs),
    /// Print a file of a sealed keys directory, such as `credentials`
    #[command(after_help = "Needs the node's ENTANGLE_KMS_ variables, ENTANGLE_CONFIG or ENTANGLE_SEAL_RECOVERY_FILE.")]
    Read {
        /// The file, in its keys directory
        file: PathBuf,
    },
}

/// The members that a command is about.
#[derive(Args, Debug)]
pub(crate) struct SealMembersArgs {
    /// Only this node, by name or number [default: all members of all groups]
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}
