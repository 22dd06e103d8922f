//! The tasks of the backup schedule, as metrics. Only members of the root have them.

use std::fmt;

use node::Node;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use types::backups::Task;

pub(super) fn encode(node: &Node, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    // A state that cannot be read shows in the group's health.
    let row = node.backup_schedule().unwrap_or_default();
    let overdue = node.backup_health(&row).unwrap_or_default().overdue;
    let schedule = row.schedule.as_ref().filter(|_| !node.is_quarantined());
    let is_scheduled = |task: &Task| schedule.is_some_and(|schedule| *task != Task::Drill || schedule.drill.is_some());
    let mut gauge = |name: &str, help: &str, value: &dyn Fn(Task) -> u64| -> fmt::Result {
        let mut family = encoder.encode_descriptor(name, help, None, Gauge)?;
        for task in Task::ALL.into_iter().filter(is_scheduled) {
            let value = i64::try_from(value(task)).unwrap_or(i64::MAX);
            family.encode_family(&[("task", task.name())])?.encode_gauge(&value)?;
        }
        Ok(())
    };
    let failures = |task: Task| u64::from(row.task(task).failures);
    gauge("backup_task_failures", "Runs of a scheduled task that have failed since its last success", &failures)?;
    let is_overdue = |task: Task| u64::from(overdue.contains(&task));
    gauge("backup_task_overdue", "1 if a scheduled task should have succeeded by now", &is_overdue)?;
    let succeeded_s =
        |task: Task| row.task(task).last_success.as_ref().and_then(|run| run.ended_ms).unwrap_or(0) / 1000;
    gauge("backup_task_last_success_timestamp_seconds", "When a scheduled task last succeeded, or 0", &succeeded_s)
}
