//! Generates the load of `quorate bench`: runs threads, each with its own connections and clients, for a warm-up and
//! then for the measurement window.
//!
//! Each thread has a runtime of its own that never hands a task to another thread: nothing is locked while operations run, and
//! the generator takes no more processors than it has threads.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_cli_common::failure::Failure;
use quorate_cli_common::tls::GrpcEndpoint;
use tokio::task::LocalSet;

use super::BenchArgs;
use super::arrival_schedule::ArrivalSchedule;
use super::connection::{NodeConnection, OperationResult, RequestMetadata};
use super::dataset::Query;
use super::measurements::{MeasurementWindow, Measurements, OperationTimes, ProcessUsage};
use super::operation_sequence::OperationSequence;

/// For threads to start.
const HEAD_START: Duration = Duration::from_millis(50);
/// After a failure a client of a closed loop waits for this long: it would do nothing but fail.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum LoadLevel {
    /// So many clients, each of which begins when it has its answer.
    Closed { clients: usize },
    /// So many operations a second; at most so many at the same time, further ones wait.
    Open { rate: f64, clients: usize },
}

impl LoadLevel {
    pub(super) fn clients(self) -> usize {
        match self {
            Self::Closed { clients } | Self::Open { clients, .. } => clients,
        }
    }

    pub(super) fn rate(self) -> Option<f64> {
        match self {
            Self::Closed { .. } => None,
            Self::Open { rate, .. } => Some(rate),
        }
    }
}

/// Where and how a load is run.
#[derive(Debug, Clone)]
pub(super) struct LoadSetup {
    /// The nodes; connections are spread over them in turn.
    pub(super) endpoints: Vec<GrpcEndpoint>,
    pub(super) metadata: RequestMetadata,
    pub(super) connections: usize,
    pub(super) threads: usize,
    pub(super) warm_up: Duration,
    pub(super) seconds: Duration,
    /// Servers on this machine, whose processor time is measured.
    pub(super) pids: Vec<u32>,
}

/// What came of one level of load.
#[derive(Debug, Clone)]
pub(super) struct LoadResult {
    pub(super) load: LoadLevel,
    pub(super) span: Duration,
    pub(super) measurements: Measurements,
    /// Of the servers, over the span; resident memory at its end.
    pub(super) server: Option<ProcessUsage>,
    /// Of this process.
    pub(super) generator: Duration,
    /// Of what was written and acknowledged.
    pub(super) written: Vec<Query>,
}

impl LoadSetup {
    /// Runs `scripts`, one for each client, under `load`. Blocks until it is over.
    pub(super) fn run(&self, load: LoadLevel, scripts: Vec<OperationSequence>) -> Result<LoadResult, Failure> {
        let start = Instant::now() + HEAD_START;
        let from = start + self.warm_up;
        let span = MeasurementWindow { from, until: from + self.seconds };
        let pace = Arc::new(ArrivalSchedule::new(start, load.rate()));
        let hands = self.split_among_threads(scripts);
        thread::scope(|scope| {
            let workers: Vec<_> = hands
                .into_iter()
                .enumerate()
                .map(|(number, hand)| {
                    let pace = Arc::clone(&pace);
                    scope.spawn(move || self.work(number, hand, &pace, span))
                })
                .collect();
            scope.spawn(|| pace.run(span.until));
            let used = self.watch(&pace, span);
            if used.is_err() {
                pace.stop();
            }
            let mut measurements = Measurements::new();
            let mut written = Vec::new();
            for worker in workers {
                let (part, queries) = worker.join().expect("a worker does not panic")?;
                measurements.merge(part);
                written.extend(queries);
            }
            pace.missed().for_each(|begun| measurements.miss(span, begun));
            let (server, generator) = used?;
            Ok(LoadResult { load, span: span.length(), measurements, server, generator, written })
        })
    }

    /// A hand of clients for each thread.
    fn split_among_threads(&self, scripts: Vec<OperationSequence>) -> Vec<Vec<OperationSequence>> {
        let mut hands: Vec<Vec<OperationSequence>> = (0..self.threads.max(1)).map(|_| Vec::new()).collect();
        let count = hands.len();
        for (at, script) in scripts.into_iter().enumerate() {
            hands[at % count].push(script);
        }
        hands
    }

    /// What servers and generator use in the span.
    fn watch(
        &self,
        pace: &ArrivalSchedule,
        span: MeasurementWindow,
    ) -> Result<(Option<ProcessUsage>, Duration), Failure> {
        let sleep_until = |at: Instant| {
            while Instant::now() < at && !pace.is_over() {
                thread::sleep(at.saturating_duration_since(Instant::now()).min(Duration::from_millis(50)));
            }
        };
        sleep_until(span.from);
        let servers = ProcessUsage::from_pids(&self.pids)?;
        let own = ProcessUsage::own()?;
        sleep_until(span.until);
        let later = ProcessUsage::from_pids(&self.pids)?;
        let own_later = ProcessUsage::own()?;
        let used = ProcessUsage { processor: later.processor.saturating_sub(servers.processor), ..later };
        Ok(((!self.pids.is_empty()).then_some(used), own_later.processor.saturating_sub(own.processor)))
    }

    fn work(
        &self,
        number: usize,
        scripts: Vec<OperationSequence>,
        pace: &Arc<ArrivalSchedule>,
        span: MeasurementWindow,
    ) -> Result<(Measurements, Vec<Query>), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Failure::new(format!("cannot start a thread of the load: {error}")))?;
        let measurements = Rc::new(RefCell::new(Measurements::new()));
        let written = runtime.block_on(LocalSet::new().run_until(async {
            let mine = (number..self.connections.max(self.threads)).step_by(self.threads.max(1));
            let lanes: Vec<NodeConnection> = mine
                .map(|at| NodeConnection::new(&self.endpoints[at % self.endpoints.len()], self.metadata.clone()))
                .collect();
            let clients: Vec<_> = scripts
                .into_iter()
                .enumerate()
                .map(|(at, script)| {
                    let lane = lanes[at % lanes.len()].clone();
                    tokio::task::spawn_local(client(lane, script, Arc::clone(pace), Rc::clone(&measurements), span))
                })
                .collect();
            let mut written = Vec::new();
            for client in clients {
                written.extend(client.await.expect("a client does not panic"));
            }
            written
        }));
        drop(runtime);
        let measurements = Rc::try_unwrap(measurements).map_err(|_| Failure::new("a client outlived its thread"))?;
        Ok((measurements.into_inner(), written))
    }
}

/// One client: operations one after the other, until there is nothing more to begin, or an answer is wrong.
async fn client(
    mut lane: NodeConnection,
    mut script: OperationSequence,
    pace: Arc<ArrivalSchedule>,
    measurements: Rc<RefCell<Measurements>>,
    span: MeasurementWindow,
) -> Option<Query> {
    while let Some(begun) = pace.next().await {
        let operation = script.next();
        let sent = Instant::now();
        let outcome = lane.perform(&operation).await;
        let times = OperationTimes { begun, sent, ended: Instant::now() };
        measurements.borrow_mut().add(span, times, &operation, &outcome);
        script.learn(outcome.as_ref().ok());
        match outcome {
            Ok(OperationResult::Right(_)) => {}
            // What else it would measure is of no interest.
            Ok(OperationResult::Wrong(_)) => pace.stop(),
            Err(_) => tokio::time::sleep(FAILURE_PAUSE).await,
        }
    }
    script.last_written()
}

// Which levels of load are run, one after the other.

/// Clients of a closed loop, unless told otherwise.
const CLIENTS: usize = 64;
/// Most operations at the same time in an open loop, unless told otherwise.
const MAX_CONCURRENT: usize = 512;
/// A sweep begins at this rate, and never goes beyond the other.
const SWEEP: (f64, f64) = (100.0, 1e6);

pub(super) enum Levels {
    Listed(std::vec::IntoIter<LoadLevel>),
    /// Doubles until it is too much.
    Sweep {
        rate: f64,
        clients: usize,
    },
}

impl Levels {
    pub(super) fn new(args: &BenchArgs) -> Self {
        let clients: Vec<usize> = args.clients.iter().copied().map(usize::from).collect();
        let at_once = clients.iter().copied().max().unwrap_or(MAX_CONCURRENT);
        if args.sweep {
            return Self::Sweep { rate: SWEEP.0, clients: at_once };
        }
        let loads: Vec<LoadLevel> = if args.rate.is_empty() {
            let clients = if clients.is_empty() { vec![CLIENTS] } else { clients };
            clients.into_iter().map(|clients| LoadLevel::Closed { clients }).collect()
        } else {
            args.rate.iter().map(|rate| LoadLevel::Open { rate: f64::from(*rate), clients: at_once }).collect()
        };
        Self::Listed(loads.into_iter())
    }

    /// The next level, after what the last one came to.
    pub(super) fn next(&mut self, last: Option<&LoadResult>) -> Option<LoadLevel> {
        match self {
            Self::Listed(loads) => loads.next(),
            Self::Sweep { rate, clients } => {
                if *rate > SWEEP.1 || last.is_some_and(LoadResult::is_saturated) {
                    return None;
                }
                let load = LoadLevel::Open { rate: *rate, clients: *clients };
                *rate *= 2.0;
                Some(load)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::tests::level;
    use super::*;

    #[test]
    fn a_sweep_doubles_the_rate_until_saturation() {
        let mut sweep = Levels::Sweep { rate: 100.0, clients: 8 };
        assert_eq!(sweep.next(None), Some(LoadLevel::Open { rate: 100.0, clients: 8 }));
        assert_eq!(sweep.next(Some(&level(100.0, 1000, 10))), Some(LoadLevel::Open { rate: 200.0, clients: 8 }));
        assert_eq!(sweep.next(Some(&level(200.0, 1000, 10))), None);
    }
}
