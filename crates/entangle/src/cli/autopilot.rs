//! The command line of the autopilot.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use types::command::AutopilotMode;

use super::{NodeViewArgs, RemoteArgs};

/// `entangle autopilot`
#[derive(Subcommand, Debug)]
pub(crate) enum AutopilotCommand {
    /// Show the mode and the key ranges with leases or a home
    Status(NodeViewArgs),
    /// Show a key range's load and forecast, its choice, and the predicted and measured saving
    Explain(ExplainArgs),
    /// List the newest decisions
    History(RemoteArgs),
    /// Set the mode of the cluster
    Mode(ModeArgs),
    /// Record the observed load, without key names
    Record(RecordArgs),
    /// Predict the latency of a recorded load under each strategy
    Replay(ReplayArgs),
}

/// `entangle autopilot explain`
#[derive(Args, Debug)]
pub(crate) struct ExplainArgs {
    /// s3://BUCKET or s3://BUCKET/PREFIX
    pub(crate) range: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle autopilot mode`
#[derive(Args, Debug)]
pub(crate) struct ModeArgs {
    /// `learned` turns the autopilot on; `optimizer` and `shadow` are older names for it
    #[arg(value_parser = PossibleValuesParser::new(AutopilotMode::ALL.map(AutopilotMode::name)))]
    pub(crate) mode: String,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle autopilot record`
#[derive(Args, Debug)]
pub(crate) struct RecordArgs {
    /// Trace file to create
    pub(crate) file: PathBuf,
    /// Duration; Ctrl-C ends it early
    #[arg(long, value_name = "N", default_value_t = 600, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) seconds: u32,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
}

/// `entangle autopilot replay`
#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// Trace file
    pub(crate) file: PathBuf,
    /// Ignored: the learned strategy learns from the trace and needs no model file
    #[arg(long, value_name = "FILE")]
    pub(crate) model: Vec<PathBuf>,
}
