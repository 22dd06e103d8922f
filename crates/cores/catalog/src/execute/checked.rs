//! A command with the results of the checks that need no state. Those include the hash of each inline body.

use types::{Command, Refusal};

use super::validate;

/// A command that is ready for execution. Any thread can make it, because the checks depend only on the command.
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    command: Command,
    /// The parts that break a rule, by item.
    invalid: Vec<(u32, Refusal)>,
}

impl CheckedCommand {
    /// Checks a command, or each command of a batch. Execution refuses those that fail.
    #[must_use]
    pub fn new(command: Command) -> Self {
        let check = |part: &Command| validate::named_bucket(&part.op).and_then(|()| validate::command(part));
        let parts = (0_u32..).zip(command.parts());
        let invalid = parts.filter_map(|(item, part)| Some((item, check(part).err()?))).collect();
        Self { command, invalid }
    }

    /// The command.
    #[must_use]
    pub fn command(&self) -> &Command {
        &self.command
    }

    pub(super) fn refusal(&self, item: u32) -> Option<&Refusal> {
        self.invalid.iter().find(|(invalid, _)| *invalid == item).map(|(_, refusal)| refusal)
    }

    pub(super) fn into_command(self) -> Command {
        self.command
    }
}
