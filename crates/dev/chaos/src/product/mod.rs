//! The seeded test of the whole product; `docs/internals/product-test.md` is its manual.
//!
//! A seed gives a [`Plan`]: a layout and a list of steps, whose `kinds` are a table. The `steps` act on a `deployment` of real
//! processes and tell the `model` what was acknowledged. After each step, `audit` reads the cluster back and has the model
//! check it. A [`Campaign`] runs each plan in a process of its own, and collects violations and [`Coverage`].

mod audit;
mod campaign;
mod coverage;
mod deployment;
mod kinds;
mod memory;
mod model;
mod plan;
mod receipts;
mod relay;
mod run;
mod shrink;
mod steps;
mod webhook;

pub use campaign::{Campaign, Outcome, work};
pub use coverage::Coverage;
pub use plan::Plan;
pub use shrink::shrink;
