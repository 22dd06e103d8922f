//! Before the load: the bucket, and the objects that are read.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::body::{Body, draw_len};
use super::objects::Objects;
use super::run::Run;
use super::session::{Fault, Session, within};
use super::{LoadError, Place};
use crate::random::Random;

/// Objects are written by so many at a time, so that they share flushes ...
const WRITERS_MAX: usize = 64;
/// ... but by fewer if their bodies together would be longer than this.
const WRITTEN_LEN_MAX: usize = 256 << 20;
/// Before what was refused for the moment is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Makes what is not there. That objects are there is told by the last one of them, which is written last.
pub(super) async fn prepare(run: &Arc<Run>) -> Result<(), LoadError> {
    let options = &run.options;
    let server = |place: &Place, source| LoadError::Server { address: place.target.address.clone(), source };
    let sessions = |place, count| Session::several(options, place, count);
    for (at, place) in options.places.iter().enumerate() {
        let mut session = sessions(place, 1).remove(0);
        let prepared = tokio::time::timeout(options.timeout, session.prepare()).await;
        prepared.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|source| server(place, source))?;
        // Where places share objects, the first one of them has written them.
        if !options.mix.needs_objects() || (0..at).any(|before| run.set(before) == run.set(at)) {
            continue;
        }
        let last = run.objects(at).count() - 1;
        if is_there(&mut session, &name(run.objects(at), last), options.timeout).await.map_err(prepare_error)? {
            continue;
        }
        let count = (WRITTEN_LEN_MAX / options.size.end().max(&1)).clamp(1, WRITERS_MAX);
        let writers: Vec<_> = sessions(place, count)
            .into_iter()
            .enumerate()
            .map(|(from, session)| tokio::spawn(write(run.clone(), at, session, from as u64, last, count)))
            .collect();
        for writer in writers {
            writer.await.unwrap_or_else(|_| Err(Fault::silence("a writer failed"))).map_err(prepare_error)?;
        }
        write(run.clone(), at, session, last, last + 1, 1).await.map_err(prepare_error)?;
    }
    Ok(())
}

fn prepare_error(fault: Fault) -> LoadError {
    LoadError::Prepare(fault.name)
}

/// Waits a moment if a fault may pass, and gives it back when that takes as long as an answer may: what comes before the load is no part of
/// the measurement.
async fn outlast(fault: Fault, since: Instant, patience: Duration) -> Result<(), Fault> {
    if !fault.may_pass() || since.elapsed() >= patience {
        return Err(fault);
    }
    tokio::time::sleep(PAUSE).await;
    Ok(())
}

async fn is_there(session: &mut Session, name: &str, patience: Duration) -> Result<bool, Fault> {
    let since = Instant::now();
    loop {
        match within(patience, session.get(name, None)).await {
            Ok(_) => return Ok(true),
            Err(fault) if fault.is_missing() => return Ok(false),
            Err(fault) => outlast(fault, since, patience).await?,
        }
    }
}

/// Writes every so many of the objects from one number up to, but not, another.
async fn write(
    run: Arc<Run>,
    place: usize,
    mut session: Session,
    from: u64,
    end: u64,
    step: usize,
) -> Result<(), Fault> {
    let (size, patience) = (&run.options.size, run.options.timeout);
    let mut body = Body::new(run.options.run, *size.end());
    for number in (from..end).step_by(step) {
        let len = draw_len(&mut Random::new(number), size);
        // The mark of what was there first is zero.
        let body = body.marked(0, number ^ (place as u64) << 48, len);
        let (name, since) = (name(run.objects(place), number), Instant::now());
        while let Err(fault) = within(patience, session.put(&name, body)).await {
            outlast(fault, since, patience).await?;
        }
    }
    Ok(())
}

fn name(objects: &Objects, number: u64) -> String {
    let mut name = String::new();
    objects.write_name(number, &mut name);
    name
}
