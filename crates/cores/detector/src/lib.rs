//! An accrual failure detector. [`Suspicion`] rates a silence against the intervals seen so far, and [`Detector`] turns
//! that rating into a timeout with a lower and an upper bound. Time is an argument.

mod detector;
mod suspicion;

pub use self::detector::{Detector, Patience};
pub use self::suspicion::Suspicion;
