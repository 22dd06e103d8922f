//! Authorization. [`authorize`] decides from a principal, an action and a resource; nothing here reads the state, waits or responds.
//!
//! A [`Claim`] lists the actions that a request needs, and [`Rules`] are the ACL and the policy of its bucket. `s3/admission.rs` looks up
//! the current principal and rules, before an operation and after it.

mod action;
mod authorize;
mod claim;
mod cors;
pub(crate) mod documents;
mod network;
mod pattern;
mod policy;
mod principal;
mod rules;

pub(crate) use action::Action;
pub(crate) use authorize::{Context, Resource, authorize, may_use};
#[cfg(test)]
pub(crate) use claim::is_judged;
pub(crate) use claim::{Claim, circumstances};
pub(crate) use cors::{Cors, vary};
pub(crate) use pattern::Pattern;
pub(crate) use policy::{Ask, Circumstances, Observed, Policy, PolicyError};
pub(crate) use principal::{Identity, Principal};
pub(crate) use rules::{Block, Rules, Verdict, acl_lets_read};
