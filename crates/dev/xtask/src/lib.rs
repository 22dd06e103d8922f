//! Project tasks: `cargo xtask tidy`, which is a test too (`tests/tidy.rs`), and `cargo xtask dist`.

pub mod dist;
pub mod tidy;
