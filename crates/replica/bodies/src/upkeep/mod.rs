//! What repair and garbage collection remember between their passes. `node` runs the passes.

pub mod garbage;
pub mod listings;
pub mod pauses;
pub mod survey;
