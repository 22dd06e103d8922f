//! Runs an operator's command as its step says: once, twice, interrupted, or while applications write.

use std::time::Duration;

use anyhow::Result;

use super::{backups, objects};
use crate::product::deployment::Deployment;
use crate::product::deployment::cli::{Ran, UNAVAILABLE};
use crate::product::deployment::key_service::FORGOTTEN_AFTER;
use crate::product::kinds::Class;
use crate::product::model::Model;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// At any member.
pub(super) fn operate(run: &mut Run, step: &Step, line: &str) -> Result<Ran> {
    let member = run.live.any_member();
    Ok(operate_at(run, step, member, line)?.0)
}

/// Also returns every state that the model had meanwhile.
pub(super) fn operate_at(run: &mut Run, step: &Step, member: usize, line: &str) -> Result<(Ran, Vec<Model>)> {
    run.meet(step);
    let (mut states, had_faults) = (vec![run.model.clone()], !run.live.faults.is_empty());
    let lacks_service = run.live.lacks_service_for(line);
    let is_interrupted = matches!(step.get("run"), "interrupt" | "crash");
    if is_interrupted {
        let running = run.live.spawn(run.live.command(member, line))?;
        std::thread::sleep(Duration::from_millis(step.number("ms") as u64));
        if step.get("run") == "crash" && !had_faults {
            run.live.restart(member)?;
        }
        drop(running);
        backups::expire_prune_locks(run)?;
        run.live.await_ready()?;
    }
    let mut running = run.live.spawn(run.live.command(member, line))?;
    states.extend(overlap(run, step)?);
    if lacks_service {
        running.wait_at_most(FORGOTTEN_AFTER)?;
        run.live.end_outage();
    }
    let mut ran = run.live.finish(running)?;
    // A fault is a valid reason to fail, so only an attempt without faults counts as a refusal.
    if ran.code == UNAVAILABLE || ((had_faults || lacks_service) && !ran.is_ok()) {
        run.live.heal()?;
        ran = run.live.cli(member, line)?;
        ran.is_retry = true;
    }
    ran.is_retry |= is_interrupted;
    if step.get("run") == "twice" {
        let second = run.live.cli(member, line)?;
        if !ran.is_ok() && second.is_ok() {
            ran = second;
        }
    }
    if ran.is_ok() {
        run.operated.insert(step.kind.name);
    }
    Ok((ran, states))
}

/// Takes as many of the next application steps as `step` says. Returns the model after each.
pub(super) fn overlap(run: &mut Run, step: &Step) -> Result<Vec<Model>> {
    let mut states = Vec::new();
    for _ in 0..step.number("overlap") {
        let next = run.queue.iter().position(|(_, step)| step.kind.class == Class::Application);
        let Some((number, step)) = next.and_then(|index| run.queue.remove(index)) else { break };
        run.live.trace(&format!("meanwhile step {number} ({step})"));
        objects::perform(run, &step)?;
        states.push(run.model.clone());
    }
    Ok(states)
}

/// Checks a command against its observed effect, and the effect against the manual. Returns `has_effect`.
pub(super) fn conclude(run: &mut Run, step: &Step, ran: &Ran, expected: Verdict, has_effect: bool) -> bool {
    run.note("", ran.reported().check(step.kind.name, has_effect, ran));
    run.note("", expected.check(step.kind.name, has_effect, ran));
    has_effect
}

/// For a command that may be refused while an earlier change or a repair is unfinished: repeats it until it has its effect.
pub(super) fn insist(
    run: &mut Run,
    step: &Step,
    member: usize,
    line: &str,
    has_effect: impl Fn(&mut Deployment, &Ran) -> Result<bool>,
) -> Result<()> {
    let mut first = Some(operate_at(run, step, member, line)?.0);
    Ok(run.live.wait(|live| {
        let ran = first.take().map_or_else(|| live.cli(member, line), Ok)?;
        let has_effect = has_effect(live, &ran)?;
        if !has_effect {
            ran.reported().check(step.kind.name, false, &ran)?;
        }
        Ok(Check::Recovery.that(has_effect, &format!("{} stays refused", step.kind.name), ran))
    })??)
}
