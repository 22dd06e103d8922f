//! Replays recorded clients in causal order: a request waits for the responses that had arrived before it was recorded.

use crate::trace::Request;

/// Runs one job at a time.
#[derive(Default)]
pub struct Client {
    pub jobs: Vec<Job>,
}

/// One run of an application.
pub struct Job {
    /// Since the start of the trace. The job starts later if the one before it is still running.
    start_ns: u64,
    /// In the order of their start.
    steps: Vec<Step>,
}

struct Step {
    request: Request,
    /// It waits for the job's first so many responses, in their recorded order.
    after: usize,
    /// The client's own time between the last of these, or the job's start, and the request.
    think_ns: u64,
}

/// Who waits for the response to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    client: usize,
    /// The place of the response among those of its job.
    rank: usize,
}

/// A request as it was recorded, with times since the start of the trace.
pub struct Recorded {
    pub request: Request,
    pub start_ns: u64,
    pub end_ns: u64,
}

/// Requests to send, and when.
pub type Due = Vec<(u64, Request)>;

/// The progress of all clients.
pub struct Replay<'a> {
    clients: &'a [Client],
    /// When the trace starts.
    zero_ns: u64,
    progress: Vec<Progress>,
    job_times_ns: Vec<u64>,
}

#[derive(Clone, Default)]
struct Progress {
    job: usize,
    began_ns: u64,
    sent: usize,
    /// When each response arrives, by rank.
    responses_ns: Vec<Option<u64>>,
}

impl Job {
    /// Takes at least one request, and gives each its origin.
    pub fn new(client: usize, start_ns: u64, requests: &mut [Recorded]) -> Self {
        // A request must not seem to wait for its own response.
        requests.iter_mut().for_each(|recorded| recorded.end_ns = recorded.end_ns.max(recorded.start_ns + 1));
        requests.sort_by_key(|recorded| recorded.end_ns);
        let ends_ns: Vec<u64> = requests.iter().map(|recorded| recorded.end_ns).collect();
        (0..).zip(requests.iter_mut()).for_each(|(rank, it)| it.request.origin = Some(Origin { client, rank }));
        requests.sort_by_key(|recorded| recorded.start_ns);
        let step = |recorded: &Recorded| {
            let after = ends_ns.partition_point(|end_ns| *end_ns <= recorded.start_ns);
            let ready_ns = ends_ns[..after].last().copied().unwrap_or(start_ns);
            Step { request: recorded.request, after, think_ns: recorded.start_ns - ready_ns }
        };
        Self { start_ns, steps: requests.iter().map(step).collect() }
    }
}

impl<'a> Replay<'a> {
    pub fn new(clients: &'a [Client], zero_ns: u64) -> Self {
        Self { clients, zero_ns, progress: vec![Progress::default(); clients.len()], job_times_ns: Vec::new() }
    }

    /// The requests that wait for no response.
    pub fn start(&mut self) -> Due {
        (0..self.clients.len()).flat_map(|client| self.begin(client, 0, 0)).collect()
    }

    /// Notes that a response arrives at `time_ns`, and returns the requests that have waited for it.
    pub fn answer(&mut self, Origin { client, rank }: Origin, time_ns: u64) -> Due {
        let progress = &mut self.progress[client];
        progress.responses_ns[rank] = Some(time_ns);
        let end_ns = progress.responses_ns.iter().try_fold(0, |latest, arrival| Some((*arrival)?.max(latest)));
        let Some(end_ns) = end_ns else { return self.release(client) };
        self.job_times_ns.push(end_ns - progress.began_ns);
        let next = progress.job + 1;
        self.begin(client, next, end_ns)
    }

    pub fn mean_job_ms(&self) -> Option<f64> {
        let (count, total_ns) = (self.job_times_ns.len(), self.job_times_ns.iter().sum::<u64>());
        (count > 0).then(|| total_ns as f64 / 1e6 / count as f64)
    }

    fn begin(&mut self, client: usize, job: usize, free_ns: u64) -> Due {
        let Some(Job { start_ns, steps }) = self.clients[client].jobs.get(job) else { return Due::new() };
        let began_ns = free_ns.max(self.zero_ns + start_ns);
        self.progress[client] = Progress { job, began_ns, sent: 0, responses_ns: vec![None; steps.len()] };
        self.release(client)
    }

    fn release(&mut self, client: usize) -> Due {
        let progress = &mut self.progress[client];
        let due = |step: &Step| {
            let mut awaited = progress.responses_ns[..step.after].iter();
            let ready_ns = awaited.try_fold(progress.began_ns, |latest, arrival| Some((*arrival)?.max(latest)))?;
            Some((ready_ns + step.think_ns, step.request))
        };
        let due: Due = self.clients[client].jobs[progress.job].steps[progress.sent..].iter().map_while(due).collect();
        progress.sent += due.len();
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Kind;

    /// Each request has a key, a start and an end.
    fn job(start_ns: u64, requests: &[(u32, u64, u64)]) -> Job {
        let recorded = |&(key, start_ns, end_ns): &(u32, u64, u64)| {
            let request = Request { offset_ns: 0, member: 0, kind: Kind::Read, directory: "", key, origin: None };
            Recorded { request, start_ns, end_ns }
        };
        Job::new(0, start_ns, &mut requests.iter().map(recorded).collect::<Vec<_>>())
    }

    /// When each key is requested if every response takes `latency_ns(key)`, and the mean time of a job.
    fn replay(jobs: Vec<Job>, latency_ns: impl Fn(u32) -> u64) -> (Vec<(u32, u64)>, f64) {
        let clients = [Client { jobs }];
        let mut replay = Replay::new(&clients, 0);
        let (mut open, mut sent) = (replay.start(), Vec::new());
        while let Some((time_ns, request)) = open.pop() {
            sent.push((request.key, time_ns));
            open.extend(replay.answer(request.origin.unwrap(), time_ns + latency_ns(request.key)));
        }
        sent.sort_unstable();
        (sent, replay.mean_job_ms().unwrap() * 1e6)
    }

    #[test]
    fn the_recorded_latencies_give_the_recorded_times() {
        let recorded = job(100, &[(1, 105, 115), (2, 106, 126), (3, 118, 148), (4, 150, 190)]);
        let (sent, job_ns) = replay(vec![recorded], |key| 10 * u64::from(key));
        assert_eq!((sent, job_ns.round()), (vec![(1, 105), (2, 106), (3, 118), (4, 150)], 90.0));
    }

    #[test]
    fn a_request_waits_for_earlier_responses_but_not_for_concurrent_ones() {
        let recorded = || vec![job(0, &[(1, 0, 10), (2, 1, 21), (3, 13, 30), (4, 32, 40)])];
        let slow = |slow_key| replay(recorded(), |key| if key == slow_key { 1000 } else { 10 }).0;
        assert_eq!(slow(1), [(1, 0), (2, 1), (3, 1003), (4, 1015)]);
        assert_eq!(slow(2), [(1, 0), (2, 1), (3, 13), (4, 1003)]);
    }

    #[test]
    fn a_job_starts_on_time_or_after_the_one_before_it() {
        let recorded = || vec![job(0, &[(1, 0, 0)]), job(500, &[(2, 505, 510)])];
        assert_eq!(replay(recorded(), |_| 10).0, [(1, 0), (2, 505)]);
        assert_eq!(replay(recorded(), |_| 800).0, [(1, 0), (2, 805)]);
    }
}
