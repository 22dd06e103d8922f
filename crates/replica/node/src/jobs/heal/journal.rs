//! Checks the journals, which a running member does not read. A damaged segment is not repaired: the journal continues in a
//! new one, and is trimmed once enough members have stored the commands of the old.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Meter, Pass, SECOND_LOOK_AFTER};
use crate::host::lifetime::{Stopping, blocking};
use crate::jobs::journals::ask_to_trim;

/// After this time the damage is reported, and a later check tries again.
const TRIM_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn heal(pass: &mut Pass) -> Result<(), Stopping> {
    let writers = pass.group.host.writers.lock().live();
    // A strong reference would keep the journal of an ended epoch open.
    let journals: Vec<_> = writers.into_iter().map(|writer| (Arc::downgrade(&writer), writer.reader())).collect();
    for (writer, reader) in journals {
        let (group, checked) = (pass.group.clone(), reader.clone());
        let check = move || {
            let mut meter = Meter::new(&group);
            (checked.check(&mut |len| meter.add(len)), meter.bytes)
        };
        let (damage, bytes) = blocking(check).await?;
        pass.report.bytes += bytes;
        let Some(damage) = damage else { continue };
        let is_gone = || writer.strong_count() == 0 || reader.oldest() > damage.sequence;
        tokio::time::sleep(SECOND_LOOK_AFTER).await;
        if is_gone() {
            continue;
        }
        tracing::warn!(error = %damage.error, "a journal segment is damaged; continuing in a new one");
        pass.report.damaged += 1;
        writer.upgrade().into_iter().for_each(|writer| writer.discard_below(damage.sequence + 1));
        if let Some(writer) = writer.upgrade().filter(|_| damage.is_current)
            && let Err(error) = blocking(move || writer.renew()).await?
        {
            pass.report.problems.push(format!("no new journal segment was begun: {error}"));
        }
        let began = Instant::now();
        while !is_gone() && began.elapsed() < TRIM_TIMEOUT && pass.group.host.running().is_ok() {
            Box::pin(ask_to_trim(&pass.group)).await;
            tokio::time::sleep(SECOND_LOOK_AFTER).await;
        }
        if is_gone() {
            pass.report.repaired += 1;
        } else {
            pass.report.problems.push(
                "a damaged journal segment is not trimmed yet; keep this member running, start the other members, and run `entangle scrub` again".to_owned(),
            );
            pass.unrepaired("the journal".to_owned());
        }
    }
    Ok(())
}
