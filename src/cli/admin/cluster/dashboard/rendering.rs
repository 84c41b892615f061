//! Renders the dashboard of `quorate cluster status --watch` as lines of text. Each piece of text has a tone, such as
//! good or bad, which decides its colour. This module does not depend on where the lines are drawn.

use std::time::Duration;

use quorate_api::ProblemKind;
use quorate_wire::quorate::v1::status_response::State;
use quorate_wire::quorate::v1::{Member, StatusResponse};

use super::rates::{ClusterRates, NodeRates};
use crate::cluster::lease_holders::LeaseHolders;
use crate::cluster::overview::{ClusterOverview, problem_text, short_hash, state_name};
use crate::cluster::problems::problems;

/// The meaning of a piece of text, which decides its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Plain,
    Faint,
    Strong,
    Good,
    Warning,
    Bad,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) tone: Tone,
    pub(super) text: String,
}

impl Span {
    /// Creates a span without control characters: the text comes from nodes, and must not control the terminal.
    fn new(tone: Tone, text: impl Into<String>) -> Self {
        let text: String = text.into();
        Self {
            tone,
            text: text.chars().map(|c| if quorate_core::text_encoding::is_unprintable(c) { ' ' } else { c }).collect(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Line(pub(super) Vec<Span>);

impl Line {
    fn new(tone: Tone, text: impl Into<String>) -> Self {
        Self(vec![Span::new(tone, text)])
    }

    /// The text without tones.
    pub(super) fn plain(&self) -> String {
        let text: String = self.0.iter().map(|span| span.text.as_str()).collect();
        text.trim_end().to_owned()
    }
}

const HEADINGS: [&str; 11] =
    ["NODE", "STATE", "VOTE", "TERM", "APPLIED", "LAG", "AGE", "CHECKS/S", "WRITES/S", "HASH", "CLIENTS"];
/// A node is late if its state is older, or of unknown age.
const LATE_MS: u64 = 2_000;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Renders the whole state.
pub(super) fn picture(
    view: &ClusterOverview,
    pace: &ClusterRates,
    problem: Option<&str>,
    interval: Duration,
) -> Vec<Line> {
    let asked = view.asked();
    let mut lines = Vec::new();
    if let Some(problem) = problem {
        lines.push(Line::new(Tone::Bad, format!("no node answers; this is the last known state: {problem}")));
    }
    if asked.state() == State::Waiting {
        lines.push(Line::new(Tone::Plain, "This node is new: it has not joined a cluster yet."));
        return lines;
    }
    lines.push(Line(vec![
        Span::new(Tone::Strong, format!("cluster {}", asked.lineage)),
        Span::new(Tone::Plain, format!(", term {}: {}", asked.term, view.leader())),
        Span::new(Tone::Faint, format!("   every {interval:?}")),
    ]));
    let commits = pace.commits.back().map_or_else(|| "-".to_owned(), |rate| rate_text(*rate));
    lines.push(Line(vec![
        Span::new(Tone::Plain, format!("committed {}, {commits} a second ", view.committed())),
        Span::new(Tone::Good, sparkline(pace.commits.iter().copied())),
    ]));
    let elections = if pace.elections > 0 { Tone::Warning } else { Tone::Plain };
    lines.push(Line::new(elections, format!("elections seen {}", pace.elections)));
    lines.extend(LeaseHolders::of(view).summary().map(|summary| Line::new(Tone::Plain, summary)));
    lines.extend(view.snapshot_transfers().map(|transfer| Line::new(Tone::Warning, transfer)));
    if let Some(divergence) = view.divergence() {
        lines.push(Line::new(Tone::Bad, divergence));
    }
    lines.push(Line::default());
    let rows: Vec<_> = view.rows().map(|(member, status)| row(view, pace, member, status)).collect();
    lines.extend(aligned(rows));
    let mut problems = problems(view);
    problems.retain(|problem| problem.code != ProblemKind::StatesDiffer.code());
    if !problems.is_empty() {
        lines.push(Line::default());
    }
    for problem in &problems {
        let tone = if problem.critical { Tone::Bad } else { Tone::Warning };
        lines.push(Line::new(tone, format!("problem: {}", problem_text(problem))));
    }
    lines
}

fn row(view: &ClusterOverview, pace: &ClusterRates, member: &Member, status: Option<&StatusResponse>) -> [Span; 11] {
    let of = |value: fn(&StatusResponse) -> String| status.map_or_else(|| "-".to_owned(), value);
    let NodeRates { checks, writes } = pace.nodes.get(&member.node_id).copied().unwrap_or_default();
    let rate = |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), rate_text);
    let (state, tone) = match status {
        None => (view.state_text(member, None), Tone::Bad),
        Some(status) => (state_name(status.state()), state_tone(status.state())),
    };
    let age = status.and_then(|status| status.state_age_ms);
    let is_late = age.is_none_or(|age| age > LATE_MS);
    let differs = status.is_some_and(|status| {
        let mut others = view.rows().filter_map(|(_, other)| other);
        others.any(|other| other.applied_index == status.applied_index && other.state_hash != status.state_hash)
    });
    let when = |is: bool, tone: Tone| if is { tone } else { Tone::Plain };
    [
        Span::new(tone, member.node_id.to_string()),
        Span::new(tone, state),
        Span::new(Tone::Plain, if member.voter { "yes" } else { "no" }),
        Span::new(Tone::Plain, of(|status| status.term.to_string())),
        Span::new(Tone::Plain, of(|status| status.applied_index.to_string())),
        Span::new(when(is_late, Tone::Warning), view.lag_text(member, status)),
        Span::new(when(is_late, Tone::Warning), age.map_or_else(|| "-".to_owned(), age_text)),
        Span::new(Tone::Plain, rate(checks)),
        Span::new(Tone::Plain, rate(writes)),
        Span::new(when(differs, Tone::Bad), of(short_hash)),
        Span::new(Tone::Faint, member.client_address.clone()),
    ]
}

fn state_tone(state: State) -> Tone {
    match state {
        State::Leader => Tone::Good,
        State::Candidate | State::Unspecified | State::Waiting => Tone::Warning,
        State::Faulted | State::Removed | State::Fenced => Tone::Bad,
        State::Follower | State::Learner => Tone::Plain,
    }
}

/// The rows under their headings, with aligned columns.
fn aligned(rows: Vec<[Span; 11]>) -> impl Iterator<Item = Line> {
    let headings = HEADINGS.map(|heading| Span::new(Tone::Faint, heading));
    let rows: Vec<_> = std::iter::once(headings).chain(rows).collect();
    let length = |span: &Span| span.text.chars().count();
    let width = |column: usize| rows.iter().map(|row| length(&row[column])).max().unwrap_or(0);
    let widths: Vec<usize> = (0..HEADINGS.len()).map(width).collect();
    rows.into_iter().map(move |row| {
        let cells = row.into_iter().zip(widths.clone()).map(|(mut span, width)| {
            let missing = width - length(&span);
            span.text.push_str(&" ".repeat(missing + 2));
            span
        });
        Line(cells.collect())
    })
}

fn sparkline(values: impl Iterator<Item = f64> + Clone) -> String {
    let max_value = values.clone().fold(1.0, f64::max);
    let top = (BARS.len() - 1) as f64;
    // From 0 to 7, whatever the value: a cast of a float saturates.
    values.map(|value| BARS[((value / max_value * top).round() as usize).min(BARS.len() - 1)]).collect()
}

fn rate_text(rate: f64) -> String {
    if rate == 0.0 || rate >= 10.0 { format!("{rate:.0}") } else { format!("{rate:.1}") }
}

fn age_text(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..120_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        _ => format!("{}min", ms / 60_000),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn status(node_id: u64, applied_index: u64, hash: &str) -> StatusResponse {
        StatusResponse {
            node_id,
            state: if node_id == 1 { State::Leader } else { State::Follower }.into(),
            lineage: "ab".to_owned(),
            term: 3,
            leader_id: 1,
            applied_index,
            committed_index: applied_index,
            state_hash: hash.to_owned(),
            state_age_ms: Some(80),
            ..StatusResponse::default()
        }
    }

    fn view(each: Vec<Option<StatusResponse>>) -> ClusterOverview {
        let members = (1..).zip(&each).map(|(node_id, _)| Member {
            node_id,
            client_address: format!("node-{node_id}:1\x1b[31m"),
            voter: true,
            matched_index: Some(5),
            ..Member::default()
        });
        ClusterOverview::new(StatusResponse { members: members.collect(), ..status(1, 12, "aa") }, each)
    }

    fn tone_of<'a>(lines: &'a [Line], text: &str) -> Option<&'a Tone> {
        lines.iter().flat_map(|line| &line.0).find(|span| span.text.trim_end() == text).map(|span| &span.tone)
    }

    #[test]
    fn the_dashboard_renders_every_section() {
        let view = view(vec![Some(status(1, 12, "aa")), None, Some(status(3, 12, "bb"))]);
        let nodes = BTreeMap::from([(1, NodeRates { checks: Some(120.4), writes: Some(2.5) })]);
        let pace = ClusterRates { commits: [0.0, 4.0, 8.0].into(), elections: 1, nodes };
        let lines = picture(&view, &pace, Some("gone\x07"), Duration::from_secs(2));
        let plain: Vec<String> = lines.iter().map(Line::plain).collect();
        let expected = [
            "no node answers; this is the last known state: gone",
            "cluster ab, term 3: node 1 leads   every 2s",
            "committed 12, 8.0 a second ▁▅█",
            "elections seen 1",
            "nodes 1 and 3 have different data at log index 12",
            "",
            "NODE  STATE      VOTE  TERM  APPLIED  LAG      AGE   CHECKS/S  WRITES/S  HASH  CLIENTS",
            "1     leader     yes   3     12       0        80ms  120       2.5       aa    node-1:1 [31m",
            "2     no answer  yes   -     -        7 (log)  -     -         -         -     node-2:1 [31m",
            "3     follower   yes   3     12       0        80ms  -         -         bb    node-3:1 [31m",
            "",
            "problem: 2 of 3 voters answer: the loss of one more stops writes (docs/runbook.md#the-voters-bear-no-loss)",
            "problem: node 2 does not answer at node-2:1 [31m (docs/runbook.md#a-node-is-down)",
        ];
        assert_eq!(plain, expected);
        for (text, tone) in [("leader", Tone::Good), ("no answer", Tone::Bad), ("aa", Tone::Bad), ("bb", Tone::Bad)] {
            assert_eq!(tone_of(&lines, text), Some(&tone), "{text}");
        }
    }

    #[test]
    fn a_node_that_receives_a_snapshot_is_late_however_few_entries_it_lacks() {
        let snapshot =
            quorate_wire::quorate::v1::IncomingSnapshot { from_node_id: 1, bytes: 3 << 20, total_bytes: 8 << 20 };
        let receiver = StatusResponse { incoming_snapshot: Some(snapshot), state_age_ms: None, ..status(2, 5, "bb") };
        let view = view(vec![Some(status(1, 12, "aa")), Some(receiver)]);
        let pace = ClusterRates { commits: [0.0].into(), elections: 0, nodes: BTreeMap::new() };
        let lines = picture(&view, &pace, None, Duration::from_secs(2));
        for text in ["7", "node 2 is receiving a snapshot from node 1: 3.00 MiB of 8.00 MiB"] {
            assert_eq!(tone_of(&lines, text), Some(&Tone::Warning), "{text}");
        }
    }

    #[test]
    fn ages_and_rates_are_formatted_compactly() {
        for (ms, text) in [(999, "999ms"), (1_000, "1.0s"), (119_999, "119.9s"), (120_000, "2min")] {
            assert_eq!(age_text(ms), text);
        }
        assert_eq!([0.0, 0.04, 9.94, 1234.5].map(rate_text), ["0", "0.0", "9.9", "1234"]);
        assert_eq!(sparkline([0.0, f64::NAN, f64::INFINITY].into_iter()).chars().count(), 3);
    }
}
