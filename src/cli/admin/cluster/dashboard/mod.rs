//! `quorate cluster status --watch`: shows the state of the cluster repeatedly.
//!
//! On a terminal, it redraws the screen; otherwise it prints a table, or a line of JSON, each time. A node that does
//! not answer delays a refresh by the interval at most.

mod poller;
mod rates;
mod rendering;
mod terminal;

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::{self, BoxStream, select};
use poller::ClusterPoller;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::interrupt::end_without_reader;
use quorate_cli_common::output::Output;
use rates::{ClusterRates, RateTracker};
use rendering::{Line, picture};
use serde_json::json;
use terminal::{Input, Screen};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::MissedTickBehavior;

use super::json::to_json;
use super::overview::ClusterOverview;

pub(super) async fn run(connection: &ConnectionArgs, interval: Duration) -> Result<Exit, Failure> {
    let mut inputs = signals()?;
    end_without_reader()?;
    let mut surveyor = ClusterPoller::new(connection, interval)?;
    let mut tracker = RateTracker::default();
    // Until the first result, an error such as a wrong flag or key ends the command as usual.
    let mut frame = tokio::select! {
        first = surveyor.poll() => DashboardFrame::new(first?, &mut tracker),
        Some(Input::Quit) = inputs.next() => return Ok(Exit::Done),
    };
    let mut canvas = if io::stdout().is_terminal() && !connection.json {
        let (screen, keys) = Screen::enter()?;
        inputs = select(inputs, keys).boxed();
        Display::Terminal(screen)
    } else {
        Display::Lines { output: Output::new(), json: connection.json }
    };
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    canvas.show(&frame, interval)?;
    loop {
        let next = async {
            ticks.tick().await;
            surveyor.poll().await
        };
        tokio::pin!(next);
        let found = loop {
            tokio::select! {
                found = &mut next => break found,
                Some(input) = inputs.next() => match input {
                    Input::Quit => return Ok(Exit::Done),
                    Input::Resized => canvas.redraw(&frame, interval)?,
                },
            }
        };
        match found {
            Ok(view) => frame = DashboardFrame::new(view, &mut tracker),
            Err(failure) => frame.problem = Some(failure.message().to_owned()),
        }
        if canvas.show(&frame, interval)? == OutputReader::Gone {
            return Ok(Exit::Done);
        }
    }
}

/// The latest known state.
struct DashboardFrame {
    view: ClusterOverview,
    pace: ClusterRates,
    /// Why there is no newer state.
    problem: Option<String>,
}

impl DashboardFrame {
    fn new(view: ClusterOverview, tracker: &mut RateTracker) -> Self {
        let pace = tracker.take(&view, Instant::now());
        Self { view, pace, problem: None }
    }

    fn lines(&self, interval: Duration) -> Vec<Line> {
        picture(&self.view, &self.pace, self.problem.as_deref(), interval)
    }
}

/// Whether anybody still reads the output.
#[derive(PartialEq, Eq)]
enum OutputReader {
    There,
    Gone,
}

enum Display {
    Terminal(Screen),
    Lines { output: Output, json: bool },
}

impl Display {
    fn show(&mut self, frame: &DashboardFrame, interval: Duration) -> Result<OutputReader, Failure> {
        match self {
            Self::Terminal(screen) => screen.draw(&frame.lines(interval))?,
            Self::Lines { output, json: true } => {
                let mut value = to_json(&frame.view);
                frame.pace.add_to(&mut value);
                value["problem"] = json!(frame.problem);
                output.json(&value)?;
                output.flush()?;
            }
            Self::Lines { output, json: false } => {
                for line in frame.lines(interval) {
                    output.line(line.plain())?;
                }
                output.line("")?;
                output.flush()?;
            }
        }
        match self {
            Self::Lines { output, .. } if output.is_abandoned() => Ok(OutputReader::Gone),
            Self::Lines { .. } | Self::Terminal(_) => Ok(OutputReader::There),
        }
    }

    /// Draws again after a change of the terminal's size.
    fn redraw(&mut self, frame: &DashboardFrame, interval: Duration) -> Result<(), Failure> {
        match self {
            Self::Terminal(screen) => screen.draw(&frame.lines(interval)),
            Self::Lines { .. } => Ok(()),
        }
    }
}

/// The signals that ask the program to end. They count as the quit key, so that the terminal is restored.
fn signals() -> Result<BoxStream<'static, Input>, Failure> {
    let mut ends = Vec::new();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let mut heard = signal(kind).map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
        ends.push(
            stream::once(async move {
                heard.recv().await;
                Input::Quit
            })
            .boxed(),
        );
    }
    Ok(stream::select_all(ends).boxed())
}
