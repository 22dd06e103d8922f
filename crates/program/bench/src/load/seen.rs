//! Every single request, for those who want to draw a time line, or to check what a store has told its clients.

use super::mix::Op;
use std::fmt;

/// One request. Times are microseconds since the load began.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seen {
    /// When it was due: latencies count from here.
    pub due_us: u64,
    /// When it was sent.
    pub sent_us: u64,
    /// When it was answered.
    pub ended_us: u64,
    /// The status; 0: no answer, or a wrong one.
    pub status: u16,
    /// Where it went: the place among those of the load.
    pub place: usize,
    /// What it did.
    pub op: Op,
    /// The set that its object is in: 0, but where each region has objects of its own.
    pub set: usize,
    /// The number of its object.
    pub object: u64,
    /// What marks the body that was written or read; 0: that of an object as it was before the load.
    pub mark: u64,
}

impl Seen {
    /// What the fields are called that [`Seen`] is shown with.
    pub const HEAD: &'static str = "due_us,sent_us,ended_us,status,place,op,set,object,mark";
}

/// As a line of a CSV file.
impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { due_us, sent_us, ended_us, status, place, op, set, object, mark } = self;
        write!(f, "{due_us},{sent_us},{ended_us},{status},{place},{},{set},{object},{mark}", op.name())
    }
}
