//! What repair and garbage collection remember between their passes, and which bodies may be deleted. `node` runs the passes.

pub mod deletion;
pub mod garbage;
pub mod listings;
pub mod pauses;
pub mod survey;
