//! Shortens a failing plan by delta debugging.

use super::plan::Plan;

/// Removes parts of the layout, steps and arguments for as long as `fails` holds. The layout comes first, because a smaller
/// one makes all later trials cheaper.
pub fn shrink(mut plan: Plan, mut fails: impl FnMut(&Plan) -> anyhow::Result<bool>) -> anyhow::Result<Plan> {
    let mut attempt = |plan: &mut Plan, change: &dyn Fn(&mut Plan)| {
        let mut smaller = plan.clone();
        change(&mut smaller);
        if fails(&smaller)? {
            *plan = smaller;
        }
        anyhow::Ok(())
    };
    loop {
        let before = plan.clone();
        for name in before.layout.arguments.keys() {
            attempt(&mut plan, &|plan| plan.layout.arguments.retain(|other, _| other != name))?;
        }
        let mut len = plan.steps.len().div_ceil(2);
        while len > 0 {
            for start in (0..plan.steps.len()).step_by(len).rev() {
                attempt(&mut plan, &|plan| drop(plan.steps.drain(start..plan.steps.len().min(start + len))))?;
            }
            len /= 2;
        }
        for (index, step) in plan.steps.clone().iter().enumerate() {
            for name in step.arguments.keys() {
                attempt(&mut plan, &|plan| plan.steps[index].arguments.retain(|other, _| other != name))?;
            }
        }
        if plan == before {
            return Ok(plan);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_failure_needs_is_left() -> anyhow::Result<()> {
        let plan = Plan::draw(3, 200, &["members=3", "snapshots"].map(str::to_owned))?;
        let short = shrink(plan, |plan| {
            let mut steps = plan.steps.iter();
            Ok(plan.layout.number("members") == 3
                && steps.any(|step| step.kind.name == "put" && step.get("size") == "large")
                && steps.any(|step| step.kind.name == "rollback"))
        })?;
        assert_eq!(short.to_string(), "layout members=3\nput size=large\nrollback\n");
        Ok(())
    }
}
