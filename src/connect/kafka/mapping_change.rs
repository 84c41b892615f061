//! Kafka's part of the [test of a changed mapping](crate::mapping_change): predicts whether the reload with that mapping would end.
//!
//! Example: a migration adds the column `suspended`, and the new mapping reads that column. Debezium sends nothing for the existing
//! rows, so their newest messages lack the column, and the reload would stop at the first of them. After a snapshot, the topic still
//! has those messages. But they are no longer the newest, so they do no harm.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_wire::quorate::v1 as wire;

use super::address::Address;
use super::broker::PartitionEnd;
use super::broker_state::{BrokerState, ExcusedLoss};
use super::change_batches::BatchBuilder;
use super::held_rows::OpenReconcile;
use super::position::TopicsPosition;
use super::read_only_passes::{Candidate, MAX_KEYS, ReadOnlyPasses, SameRow, SecondPass};
use super::tables::Tables;
use super::verdicts::{Evidence, Verdict, judge};
use crate::cluster_api::{ClusterResult, ConnectorApi};
use crate::error::ConnectorError;
use crate::mapping::Mapping;
use crate::mapping_change::{TestEvent, TestListener, refusal, with_other_mapping};

const ROWS_PER_READ: usize = 500;

/// Which messages the test has compared with the mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tested {
    AllMessages,
    /// Some or none.
    NotAll,
}

/// The digest under which the cluster knows a mapping.
pub(super) fn digest(mapping: &Mapping) -> Vec<u8> {
    blake3::hash(mapping.canonical().as_bytes()).as_bytes().to_vec()
}

/// The short part, which a connector runs too: fails if a connector without `--full` would refuse the reload.
pub(super) fn test_beginnings(found: &BrokerState) -> Result<(), ConnectorError> {
    found.validate(&ExcusedLoss::default(), None).map_err(refusal)
}

/// The whole test, if `sources` has the source with another mapping. Fails if a row's newest message does not fit `mapping`.
pub async fn test_change<C: ConnectorApi>(
    address: &Address,
    mapping: &Arc<Mapping>,
    cluster: &C,
    sources: &[wire::Source],
    listener: TestListener<'_>,
) -> Result<Tested, ConnectorError> {
    let Some(source) = with_other_mapping(sources, mapping.source(), &digest(mapping)) else {
        return Ok(Tested::NotAll);
    };
    let tables = Tables::new(mapping, &address.prefix);
    let mut found = match BrokerState::read(address, &tables).await {
        Err(ConnectorError::Setup(reason)) => {
            listener(TestEvent::Untested(format!("the messages of the topics: {reason}")));
            return Ok(Tested::NotAll);
        }
        found => found?,
    };
    if let Err(refusal) = test_beginnings(&found) {
        listener(TestEvent::Warning(format!("a connector without --full would exit, because {refusal}")));
    }
    let stored = TopicsPosition::read(&source.position).unwrap_or_default();
    let truncations = found.compare_ends(&stored).await?;
    let mut test = MessageTest {
        cluster,
        source: mapping.source(),
        builder: BatchBuilder::new(tables, TopicsPosition::default()),
        position: found.position_for_reload(&stored, &truncations),
        reconcile: stored.reconcile,
    };
    test.run(found, listener).await
}

fn passes<'p>(found: &'p BrokerState, on_read: &'p (dyn Fn(u64) + Sync)) -> ReadOnlyPasses<'p> {
    ReadOnlyPasses { found, ends: &found.last, same_row: SameRow::ByKeyBytes, on_read }
}

/// What the test has left out if retention has deleted messages during a pass.
fn expired_meanwhile(reason: &str) -> String {
    format!("all messages, because some have expired meanwhile ({reason}); run the check again")
}

/// A newest message that does not fit the mapping.
struct Misfit {
    candidate: Candidate,
    /// Where the message is, what is wrong, and what to do.
    problem: String,
}

enum TopicResult {
    Fits,
    /// The reload would stop at a message with this problem.
    Stops(String),
    /// The same, unless the cluster no longer has the row. The key may not read that.
    MayStop(String),
}

/// The long part of the test.
struct MessageTest<'t, C> {
    cluster: &'t C,
    source: &'t str,
    builder: BatchBuilder,
    /// The position at which the reload would begin, and the rows that the cluster holds.
    position: TopicsPosition,
    reconcile: OpenReconcile,
}

impl<C: ConnectorApi> MessageTest<'_, C> {
    async fn run(&mut self, mut found: BrokerState, listener: TestListener<'_>) -> Result<Tested, ConnectorError> {
        let (total, read) = (2 * found.offset_count(), AtomicU64::new(0));
        let on_read =
            |more: u64| listener(TestEvent::Progress { read: read.fetch_add(more, Ordering::Relaxed) + more, total });
        let mut newest = match passes(&found, &on_read).first(&mut self.builder).await {
            Err(ConnectorError::Altered(reason)) => {
                listener(TestEvent::Untested(expired_meanwhile(&reason)));
                return Ok(Tested::NotAll);
            }
            newest => newest?,
        };
        let (mut untested, mut problems) = (Vec::new(), Vec::new());
        if let parts @ 2.. = newest.share.parts() {
            untested.push(format!(
                "all rows: the topics have more than {MAX_KEYS} keys, so the test samples one in {parts} of them"
            ));
        }
        for topic in Vec::from_iter(found.topics.keys().cloned()) {
            // Retention may have deleted messages since the last pass.
            found.first = found.broker.offsets(&found.topics, PartitionEnd::First).await?;
            let passes = passes(&found, &on_read);
            let result = match self.test_topic(passes.second(&topic, &mut newest).await?).await {
                Err(ConnectorError::Altered(reason)) => {
                    untested.push(expired_meanwhile(&reason));
                    continue;
                }
                result => result?,
            };
            match result {
                TopicResult::Fits => {}
                TopicResult::Stops(problem) => problems.push(problem),
                TopicResult::MayStop(problem) => untested.push(format!(
                    "whether the cluster still has a row, because the key lacks the scope connect for this source. If the \
                     cluster has the row, {}",
                    refusal(problem)
                )),
            }
        }
        let tested = if untested.is_empty() { Tested::AllMessages } else { Tested::NotAll };
        untested.into_iter().map(TestEvent::Untested).for_each(listener);
        if problems.is_empty() {
            return Ok(tested);
        }
        Err(refusal(format_args!("{}; see docs/integrate/kafka.md#repair", problems.join("; also "))))
    }

    /// Reads a topic up to the first message that would stop the reload.
    async fn test_topic(&mut self, mut pass: SecondPass<'_>) -> Result<TopicResult, ConnectorError> {
        let mut result = TopicResult::Fits;
        while let Some(candidates) = pass.next(&mut self.builder).await? {
            let misfits: Vec<Misfit> = candidates.into_iter().filter_map(|it| self.misfit(it)).collect();
            // The cluster's rows decide only about messages that were consumed.
            let (consumed, unread): (Vec<&Misfit>, Vec<&Misfit>) =
                misfits.iter().partition(|misfit| self.position.has_consumed(&misfit.candidate.message));
            if let Some(misfit) = unread.iter().find(|misfit| self.is_current(&misfit.candidate, None)) {
                return Ok(TopicResult::Stops(misfit.problem.clone()));
            }
            for misfits in consumed.chunks(ROWS_PER_READ) {
                if matches!(result, TopicResult::MayStop(_)) {
                    break;
                }
                match self.first_current(misfits).await {
                    Ok(None) => {}
                    Ok(Some(problem)) => return Ok(TopicResult::Stops(problem)),
                    Err(error) if error.is_denied => result = TopicResult::MayStop(misfits[0].problem.clone()),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(result)
    }

    /// `None` if the message fits, or a snapshot or a truncation has followed it. The builder sees all messages in any case: as in
    /// a reload, it learns the columns from them.
    fn misfit(&mut self, candidate: Candidate) -> Option<Misfit> {
        let problem = self.builder.misfit(&candidate.message)?;
        candidate.later.is_none().then_some(Misfit { candidate, problem })
    }

    /// The problem of the first message that the reload would apply, among some of one topic.
    async fn first_current(&mut self, misfits: &[&Misfit]) -> ClusterResult<Option<String>> {
        let table = misfits.first().and_then(|misfit| self.builder.tables.name(&misfit.candidate.message.topic));
        let request = wire::ReadSourceRowsRequest {
            source: self.source.to_owned(),
            table: table.map(ToString::to_string).unwrap_or_default(),
            keys: misfits.iter().map(|misfit| misfit.candidate.key.as_str().to_owned()).collect(),
            limit: ROWS_PER_READ as u32,
            ..Default::default()
        };
        let rows = self.cluster.rows(request).await?.rows;
        let stored = |candidate: &Candidate| rows.iter().find(|row| row.key == candidate.key.as_str());
        let current = misfits.iter().find(|misfit| self.is_current(&misfit.candidate, stored(&misfit.candidate)));
        Ok(current.map(|misfit| misfit.problem.clone()))
    }

    /// Whether the reload would apply a message with a row. `stored` is the cluster's copy of that row.
    fn is_current(&mut self, candidate: &Candidate, stored: Option<&wire::SourceRow>) -> bool {
        let message = &candidate.message;
        let is_consumed = self.position.has_consumed(message);
        let evidence = Evidence {
            is_consumed,
            is_stored: stored.is_some(),
            is_held: stored.is_some_and(|row| self.reconcile.holds(row)),
            is_outdated: is_consumed && stored.is_none() && self.builder.row_key(message).is_some(),
            later: candidate.later,
            ..Evidence::default()
        };
        judge(evidence) == Verdict::Current
    }
}
