//! Runs the tasks of the backup schedule (`docs/backup.md`). The program supplies the [`Worker`] that does the work.
//!
//! | file | purpose |
//! | --- | --- |
//! | `assignment.rs` | what a worker is given, and what it returns |
//! | `decide.rs` | whether this member begins or abandons a run |
//! | `job.rs` | the loop that carries that out, and records the result |

mod assignment;
mod decide;
mod job;

use std::sync::Arc;
use std::time::Duration;

use frontend::ForwardedRequests;
use futures::FutureExt as _;
use node::{BackupSecrets, Node};
use tokio::task::JoinSet;
use types::GroupId;
use types::backups::{Repositories, Task};

pub use assignment::{Assignment, BackupWork, DrillWork, Target, Verdict, Work, Worker};
use job::Job;

/// How long the trial of a new repository may take. A client waits for a minute.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the two jobs. A drill does not delay a backup, even on the same member.
pub(crate) fn start(node: &Node, worker: &Worker, requests: &ForwardedRequests, tasks: &mut JoinSet<()>) {
    if node.group_id() != GroupId::ROOT {
        return;
    }
    let (checker, cluster) = (worker.clone(), node.cluster().to_string());
    node.check_repositories_with(Arc::new(move |repositories: Repositories, secrets: BackupSecrets| {
        let work = Work::Check { cluster: cluster.clone() };
        check(checker.clone(), Assignment { target: Target::new(repositories, &secrets), work }).boxed()
    }));
    let jobs: [(&'static str, &'static [Task]); 2] =
        [("scheduled-backup", &[Task::Verification, Task::Backup]), ("scheduled-drill", &[Task::Drill])];
    for (name, own) in jobs {
        let (worker, requests) = (worker.clone(), requests.clone());
        tasks.spawn(node.run_job(name, move |node| Job::new(node, own, worker.clone(), requests.clone()).run()));
    }
}

async fn check(worker: Worker, assignment: Assignment) -> Result<(), String> {
    match tokio::time::timeout(CHECK_TIMEOUT, (worker.0)(assignment)).await {
        Ok(verdict) => verdict.error.map_or(Ok(()), Err),
        Err(_) => Err("the repository did not respond within 30 s; check its endpoint, and the network".to_owned()),
    }
}
