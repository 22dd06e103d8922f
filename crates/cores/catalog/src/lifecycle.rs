//! The lifecycle of a bucket: what its rules say of a version or an upload, and when.
//!
//! One function decides, [`expiry`]: for whoever looks for what is due ([`look`]), and again when the removal is executed
//! (`ops::lifecycle`), at the time of the group and in one order with all writes. So what was written, tagged or locked in between is safe,
//! and so is what a rule spoke of that is gone; who looked, and when, and how often, makes no difference.

mod check;
mod look;
mod rules;

pub(crate) use check::check;
pub use look::{Look, Place, look};
pub(crate) use rules::subject;
pub use rules::{Expiry, Stage, Subject, expiry, expiry_of_current, upload_expiry};
