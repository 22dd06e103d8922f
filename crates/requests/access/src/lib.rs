//! Authentication and authorization: signatures, access keys, roles, STS, policies, ACLs and CORS rules.
//!
//! [`auth`] finds the caller of a request, and [`RequestContext`] carries it to the operation. A [`Permission`] lists the actions that
//! the request needs. [`Authorizer`] checks it against the caller's current rights and the bucket's [`Rules`]. The decision itself,
//! in `authorize.rs`, reads no state and never waits.
//!
//! [`reads`], [`leading_slash`] and [`old_versions`] find the bucket, key and version that a request names, which precedes the decision.

mod action;
pub mod auth;
mod authorize;
mod authorizer;
mod context;
mod cors;
mod decision;
pub mod documents;
mod explain;
mod exposure;
mod groups;
mod history;
pub mod leading_slash;
pub mod limits;
mod network;
pub mod old_versions;
mod operation;
mod pattern;
mod permission;
mod policy;
mod principal;
pub mod reads;
mod rules;
pub mod sts;
mod versions;
mod watchers;

pub use action::Action;
pub use authorizer::{Authorizer, Granted, denied, reads_object_tags};
pub use context::{Document, GroupAccess, GroupCalls, RequestContext};
pub use cors::{Cors, vary};
pub use decision::PolicySource;
pub use explain::{Explanation, Finding, Question, Reason};
pub use exposure::Exposure;
pub use permission::{ObjectTags, Permission, RoutedHead, has_policy_action, head_condition_values};
pub use policy::{CallerFacts, ConditionValues, Effect, Observed, Policy, PolicyError, PolicyQuery};
pub use principal::{Identity, Principal, SessionFacts, account, owner_id};
pub use rules::{Block, Rules};
pub use watchers::WatcherPermit;
