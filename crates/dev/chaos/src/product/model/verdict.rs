//! Violations, and the rules that compare the reported outcome of a request with the expected one.

use std::fmt;

/// The six checks of `docs/guarantees.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Check {
    Durability,
    Access,
    Backup,
    Record,
    Outcome,
    Recovery,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Violation {
    pub(crate) check: Check,
    /// The same for every occurrence of a fault.
    pub(crate) what: String,
    pub(crate) detail: String,
}

pub(crate) type Checked = Result<(), Violation>;

impl Check {
    pub(crate) fn violation(self, what: &str, detail: impl fmt::Debug) -> Violation {
        Violation { check: self, what: what.to_owned(), detail: format!("{detail:?}") }
    }

    pub(crate) fn that(self, holds: bool, otherwise: &str, detail: impl fmt::Debug) -> Checked {
        if holds { Ok(()) } else { Err(self.violation(otherwise, detail)) }
    }
}

impl Violation {
    pub(crate) fn kind(&self) -> String {
        format!("{:?}: {}", self.check, self.what)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind(), self.detail)
    }
}

impl std::error::Error for Violation {}

/// What the manual says about a request. A later variant overrides an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Verdict {
    Accept,
    Either,
    Refuse,
    /// Refused for lack of rights.
    Deny,
}

/// What the client was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reported {
    Done,
    Refused,
    /// Refused, but after an attempt that may have taken effect.
    Unknown,
}

impl Verdict {
    pub(crate) fn only_if(condition: bool) -> Self {
        if condition { Self::Accept } else { Self::Refuse }
    }

    pub(crate) fn surely_if(condition: bool) -> Self {
        if condition { Self::Accept } else { Self::Either }
    }

    pub(crate) fn allowed_if(condition: bool) -> Self {
        if condition { Self::Accept } else { Self::Deny }
    }

    pub(crate) fn and(self, other: Self) -> Self {
        self.max(other)
    }

    pub(crate) fn check(self, request: &str, is_done: bool, detail: impl fmt::Debug) -> Checked {
        let (check, what) = match (self, is_done) {
            (Self::Accept, false) => (Check::Outcome, "is refused without a documented reason"),
            (Self::Refuse, true) => (Check::Outcome, "must be refused but succeeds"),
            (Self::Deny, true) => (Check::Access, "succeeds although the rules deny it"),
            _ => return Ok(()),
        };
        Err(check.violation(&format!("{request} {what}"), detail))
    }
}

impl Reported {
    pub(crate) fn check(self, request: &str, has_effect: bool, detail: impl fmt::Debug) -> Checked {
        let what = match (self, has_effect) {
            (Self::Done, false) => "reports success without its effect",
            (Self::Refused, true) => "is refused but takes effect",
            _ => return Ok(()),
        };
        Err(Check::Outcome.violation(&format!("{request} {what}"), detail))
    }
}
