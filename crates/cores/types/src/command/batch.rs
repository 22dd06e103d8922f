//! Batches: writes of several clients that share one proposal.

use minicbor::decode::Error;
use minicbor::{Decode, Decoder, Encode};

use super::{Command, Op, PutObject};

/// The numbers of [`Op::PutObject`] and [`Op::DeleteObjects`] in the encoding.
const OPERATIONS: [u32; 2] = [4, 5];
const OTHER_OPERATION: &str = "a batch has only puts, and deletes of one key";

/// From 1 to [`Batch::LEN_MAX`] commands that it [takes](Batch::takes). They are executed in order, and each succeeds or fails by itself.
/// The command at index `i` has the order key item `i`.
#[derive(Clone, PartialEq, Eq, Debug, Encode)]
#[cbor(transparent)]
pub struct Batch(#[n(0)] pub(super) Vec<Command>);

impl Batch {
    /// The most commands in a batch.
    pub const LEN_MAX: usize = 64;

    /// Whether a batch may contain this operation: a put, or from cluster version 8 on a delete of one key. Each of those has
    /// exactly one ledger entry.
    #[must_use]
    pub fn takes(op: &Op) -> bool {
        match op {
            Op::DeleteObjects(delete) => delete.items.len() == 1,
            op => matches!(op, Op::PutObject(_)),
        }
    }

    /// The command that proposes `commands` together.
    ///
    /// # Panics
    ///
    /// If there are none or too many, or a batch does not take one of them.
    #[must_use]
    pub fn command(commands: Vec<Command>) -> Command {
        assert!((1..=Self::LEN_MAX).contains(&commands.len()), "a batch has 1 to 64 commands");
        assert!(commands.iter().all(|command| Self::takes(&command.op)), "{OTHER_OPERATION}");
        let op = Op::Batch(Self(commands));
        Command {
            salt: [0; 32],
            principal: String::new(),
            request: None,
            op,
            logic: 0,
            judged: Vec::new(),
            forwarded: None,
            deadline: None,
            in_flight: None,
            accepted: None,
        }
    }

    /// The commands, in order of execution.
    #[must_use]
    pub fn commands(&self) -> &[Command] {
        &self.0
    }

    /// Takes the batch apart.
    #[must_use]
    pub fn into_commands(self) -> Vec<Command> {
        self.0
    }

    /// The bucket and the key of each command.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|command| command.op.first_key())
    }

    /// The puts among the commands.
    pub fn puts(&self) -> impl Iterator<Item = &PutObject> {
        self.0.iter().filter_map(|command| match &command.op {
            Op::PutObject(put) => Some(put),
            _ => None,
        })
    }
}

impl<'b, C> Decode<'b, C> for Batch {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, Error> {
        let len = decoder.array()?.and_then(|len| usize::try_from(len).ok());
        let len = len.filter(|len| (1..=Self::LEN_MAX).contains(len));
        let len = len.ok_or_else(|| Error::message("a batch has 1 to 64 commands"))?;
        let mut commands = Vec::with_capacity(len);
        for _ in 0..len {
            // Checked before decoding, because nested batches would recurse until the stack overflows.
            if !OPERATIONS.contains(&operation(decoder.clone())?) {
                return Err(Error::message(OTHER_OPERATION));
            }
            let command = Command::decode(decoder, context)?;
            if !Self::takes(&command.op) || command.in_flight.is_some() {
                return Err(Error::message(OTHER_OPERATION));
            }
            commands.push(command);
        }
        Ok(Self(commands))
    }
}

/// The number of the operation of the command that comes next.
fn operation(mut decoder: Decoder<'_>) -> Result<u32, Error> {
    decoder.array()?;
    for _salt_principal_token in 0..3 {
        decoder.skip()?;
    }
    decoder.array()?;
    decoder.u32()
}
