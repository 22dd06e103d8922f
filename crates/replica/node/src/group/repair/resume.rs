//! Saves how far a requested scrub has come, so that `entangle scrub --resume` can continue it.
//!
//! The position advances only while the scrub has left no fault behind. A resumed scrub therefore reports every fault that
//! the first attempt has found, and the findings need not be saved.

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use super::{Findings, PassError};
use crate::host::Host;
use crate::host::folder::{SCRUB_POSITION, write_durably};
use crate::host::lifetime::blocking;
use crate::net::requests::{decode, encode};

const SAVE_EVERY: Duration = Duration::from_secs(1);

/// The bodies that a scrub has found intact, or has repaired.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Position {
    /// Its bucket and key prefix.
    #[n(0)]
    pub(crate) scope: Option<(String, String)>,
    /// When its first attempt began, in Unix milliseconds.
    #[n(1)]
    pub(crate) began_ms: u64,
    /// The IDs of those bodies begin with a lower byte.
    #[n(2)]
    pub(crate) prefix: u8,
}

impl Position {
    /// The position of an interrupted scrub with this scope. Blocks.
    pub(crate) fn load(host: &Host, scope: Option<&(String, String)>) -> Option<Self> {
        let saved: Self = decode(&std::fs::read(path(host)).ok()?).ok()?;
        (saved.scope.as_ref() == scope).then_some(saved)
    }

    /// Removes the position of a scrub with this scope. Blocks.
    pub(crate) fn discard(host: &Host, scope: Option<&(String, String)>) {
        if Self::load(host, scope).is_some() {
            let _ = std::fs::remove_file(path(host));
        }
    }

    /// Runs the pass that fills `findings`, and saves its position meanwhile and when it fails.
    pub(crate) async fn follow(
        mut self,
        host: &Host,
        findings: &Mutex<Findings>,
        pass: impl Future<Output = Result<(), PassError>>,
    ) -> Result<(), PassError> {
        let mut pass = pin!(pass);
        loop {
            let ended = tokio::time::timeout(SAVE_EVERY, &mut pass).await.ok();
            let prefix = clean_until(&findings.lock());
            // A short scrub of other objects must not replace the position of a long one.
            if prefix > self.prefix && !matches!(ended, Some(Ok(()))) {
                self.prefix = prefix;
                let (path, bytes) = (path(host), encode(&self));
                // Without the file, a resumed scrub only reads more.
                let _ = blocking(move || write_durably(&path, &bytes)).await;
            }
            if let Some(result) = ended {
                return result;
            }
        }
    }
}

fn clean_until(findings: &Findings) -> u8 {
    let report = &findings.report;
    let faults = report.lost + report.unavailable + report.under_replicated + report.restoring.unwrap_or(0);
    let is_clean = faults == 0 && findings.objects.is_empty() && findings.problems.is_empty() && !findings.is_partial;
    if is_clean { u8::try_from(findings.next_prefix).unwrap_or(u8::MAX) } else { 0 }
}

fn path(host: &Host) -> PathBuf {
    host.config.data.join(SCRUB_POSITION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_does_not_pass_a_fault() {
        let faults: [fn(&mut Findings); 5] = [
            |findings| findings.report.lost = 1,
            |findings| findings.report.unavailable = 1,
            |findings| findings.report.under_replicated = 1,
            |findings| findings.problem(&"a member is down"),
            |findings| findings.is_partial = true,
        ];
        for fault in faults {
            let mut findings = Findings::default();
            findings.next_prefix = 100;
            assert_eq!(clean_until(&findings), 100);
            fault(&mut findings);
            assert_eq!(clean_until(&findings), 0);
        }
    }

    #[test]
    fn the_documented_position_is_read_and_written() {
        let position = Position { scope: Some(("b".to_owned(), "k".to_owned())), began_ms: 1, prefix: 128 };
        let bytes = encode(&position);
        assert_eq!(hex::encode(&bytes), "0283826162616b011880");
        assert!(include_str!("../../../../../../docs/internals/formats/vault.md").contains(&hex::encode(&bytes)));
        assert_eq!(decode::<Position>(&bytes).ok(), Some(position));
    }
}
