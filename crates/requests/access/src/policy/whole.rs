//! What a policy says about all objects of a bucket at once. In doubt, an allowance does not apply and a denial does.

use super::{Effect, Policy, PolicyQuery, Statement};

impl Policy {
    /// Whether one statement allows the query's action on every object, or for every prefix, history included.
    pub(crate) fn allows_everywhere(&self, query: &PolicyQuery<'_>) -> bool {
        !self.is_strict
            && self.statements_about(Effect::Allow, query).any(|statement| {
                statement.resources.full_reach(query.bucket).serves(query.action)
                    && statement.conditions.iter().all(|condition| {
                        !condition.varies_by_object()
                            && !self.lists_predecessor(statement, condition, query)
                            && condition.holds(query)
                    })
            })
    }

    /// Whether a statement may deny the query's action on some object, or for some prefix.
    pub(crate) fn denies_somewhere(&self, query: &PolicyQuery<'_>) -> bool {
        self.statements_about(Effect::Deny, query).any(|statement| {
            statement.resources.reach(Some(query.bucket)).serves(query.action)
                && statement.conditions.iter().all(|condition| {
                    condition.varies_by_object()
                        || self.lists_predecessor(statement, condition, query)
                        || condition.holds(query)
                })
        })
    }

    fn statements_about(&self, effect: Effect, query: &PolicyQuery<'_>) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(move |statement| {
            statement.effect == effect && statement.actions.has(query.action) && self.is_meant(statement, query)
        })
    }
}
