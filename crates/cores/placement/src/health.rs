//! What a group tolerates now, from what its members report and what repair has measured (`docs/health.md`).
//!
//! | module | purpose |
//! | --- | --- |
//! | [`margins`] | the failures that some chunks survive, and their arithmetic |
//! | [`measurement`] | what a pass of repair has found, and on which members |
//! | [`promise`] | what the placements guarantee for objects that no pass has seen |
//! | [`evidence`] | combines those with what has failed since, into the figures of health |
//! | [`quorum`] | whether enough members vote |
//! | [`permit`] | whether a member may be stopped |

pub mod evidence;
#[cfg(test)]
mod fixture;
pub mod margins;
pub mod measurement;
pub mod permit;
pub mod promise;
pub mod quorum;
