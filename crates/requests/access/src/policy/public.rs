//! What a bucket policy says about anonymous clients, whatever their request.

use super::principals::Principals;
use super::{Effect, Policy};
use crate::action::Action;

impl Policy {
    /// Whether a public statement allows the action somewhere in the bucket.
    pub(crate) fn allows_to_public(&self, action: Action, bucket: &str) -> bool {
        let mut public = self.statements.iter().filter(|statement| statement.is_public());
        public.any(|statement| statement.actions.has(action) && statement.resources.reach(Some(bucket)).serves(action))
    }

    /// Whether one statement denies the action to anonymous clients everywhere in the bucket, in every request.
    pub(crate) fn denies_to_public(&self, action: Action, bucket: &str) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Deny
                && matches!(statement.principals, Principals::Everyone | Principals::AllBut(_))
                && statement.conditions.is_empty()
                && statement.actions.has(action)
                && statement.resources.full_reach(bucket).serves(action)
        })
    }
}
