//! The main loop of the Kafka connector: loads all existing messages of the topics, and then follows new messages until
//! the connector is stopped. The cluster stores the relationships that are derived from the messages.

use std::sync::{Arc, OnceLock};

use quorate_core::model::limits;
use quorate_core::mutant::Mutant;
use quorate_wire::quorate::v1 as wire;
use tokio_util::sync::CancellationToken;

use super::address::Address;
use super::broker_state::{BrokerState, ExcusedLoss};
use super::change_batches::BatchBuilder;
use super::comparison::{DailyComparison, serve_calls};
use super::held_rows::OpenReconcile;
use super::ingest::{TopicIngester, Topics, time_text};
use super::mapping_change::{digest, test_beginnings};
use super::partition_merge::{PartitionMerge, now};
use super::position::TopicsPosition;
use super::tables::{Tables, stored_columns};
use super::transactions::Transactions;
use crate::cluster_api::ConnectorApi;
use crate::error::ConnectorError;
use crate::events::{ConnectorEvent, EventListener};
use crate::health::Duty;
use crate::ingest::SweepProgress;
use crate::mapping::Mapping;
use crate::mapping_change::with_other_mapping;
use crate::relation_effects::RelationEffects;
use crate::retry::{AttemptProgress, Connector, follow_with_retries};
use crate::source_lease::SourceClaim;
use crate::source_registration::{Registration, reason_text};

#[derive(Debug, Clone)]
pub struct KafkaConnector {
    pub address: Address,
    pub mapping: Arc<Mapping>,
    /// The claim of the process that follows them.
    pub claim: SourceClaim,
    /// Read all messages again, whatever is stored.
    pub reconcile: bool,
    /// Stop once everything is stored that existed at the start.
    pub once: bool,
    /// Read the topics, even if their beginning is missing at the start, or expires after it was read.
    pub is_full: bool,
    /// Compare all topics with the cluster once a day.
    pub compares: bool,
}

/// A connector, and what lasts from one of its attempts to the next.
struct Attempts {
    job: KafkaConnector,
    excused: OnceLock<ExcusedLoss>,
}

impl KafkaConnector {
    /// Follows the topics until `stop`. Returns an error if somebody must change something before it can begin.
    pub async fn follow<C: ConnectorApi>(
        self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let reload_reason = self.reconcile.then(|| "--reconcile was given".to_owned());
        follow_with_retries(Attempts { job: self, excused: OnceLock::new() }, reload_reason, cluster, listener, stop)
            .await
    }
}

impl Connector for Attempts {
    fn claim(&mut self) -> &mut SourceClaim {
        &mut self.job.claim
    }

    async fn attempt<C: ConnectorApi>(
        &self,
        cluster: &C,
        listener: EventListener<'_>,
        stop: &CancellationToken,
        reload_reason: Option<&str>,
        progress: &mut AttemptProgress,
    ) -> Result<(), ConnectorError> {
        let job = &self.job;
        let registration = Registration::prepare(cluster, &job.mapping, &mut progress.is_registered).await?;
        let mut tables = Tables::new(&job.mapping, &job.address.prefix);
        let mut found = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            found = BrokerState::read(&job.address, &tables) => found?,
        };
        let excused = self.excused.get_or_init(|| if job.is_full { found.excuse() } else { ExcusedLoss::default() });
        // A new client alone does not prove that a partition can be fetched again.
        let health = progress.health.clone();
        health.retain(|duty| matches!(duty, Duty::Fetch(topic, at) if found.first.contains_key(&(topic.clone(), *at))));
        found.broker.health = health.clone();
        // The position has the identities of the topics.
        let lineage = format!("kafka {}", job.address.prefix);
        let digest = digest(&job.mapping);
        if !job.is_full && with_other_mapping(&registration.sources, job.mapping.source(), &digest).is_some() {
            test_beginnings(&found)?;
        }
        let (lease, opened) = registration.open(cluster, &job.claim, digest, lineage, &mut progress.has_opened).await?;
        let stored = TopicsPosition::read(&opened.position);
        let phase = opened.phase();
        let mut position = stored.clone().unwrap_or_default();
        position.reconcile.restore();
        if phase == wire::ReconcilePhase::None {
            position.reconcile = OpenReconcile::default();
        }
        if Mutant::HoldsForceReloads.is_on() {
            position.reconcile.unseen_below = None;
        }
        let resumes = position.reconcile.unseen_below.is_some() && phase != wire::ReconcilePhase::Due;
        let truncations = found.compare_ends(&position).await?;
        let reason = match (stored, phase) {
            (_, wire::ReconcilePhase::Due | wire::ReconcilePhase::Sending) if !resumes => {
                Some(opened.reasons().next().map_or("the previous read was not finished", reason_text).to_owned())
            }
            (None, _) => Some("the cluster has no position for it".to_owned()),
            (Some(_), _) => reload_reason
                .map(str::to_owned)
                .or_else(|| found.reason_to_reload(&position, &truncations))
                .or_else(|| found.missed_deletions(&position)),
        };
        let effects = RelationEffects::new(&job.mapping, &opened.effects);
        let topics = Topics::new(job.mapping.source(), &tables, health.clone(), effects, &position);
        let mut ingester = TopicIngester::new(lease, position.clone(), topics, listener, false);
        tables.learn(&stored_columns(cluster, job.mapping.source()).await?);
        ingester.source.bound.extend(tables.bound());
        let reloads = reason.is_some();
        let mut builder = if let Some(reason) = reason {
            // A reload learns the columns from the messages.
            let tables = Tables::new(&job.mapping, &job.address.prefix);
            ingester.source.losses = found.losses(&tables.topics(), &position, &truncations, ingester.row_count() > 0);
            match found.validate(excused, job.is_full.then_some(&ingester.position)) {
                Err(_) if resumes && Mutant::HoldsExcuseLosses.is_on() => {}
                validated => validated?,
            }
            listener(ConnectorEvent::Reading { reason });
            let Some((mut reload, builder)) =
                super::initial_load::read(&found, &truncations, tables, &mut ingester, stop).await?
            else {
                ingester.lease.release().await;
                return Ok(());
            };
            // Nothing is removed if a topic has lost messages during the read.
            let mut after = BrokerState::read(&job.address, &builder.tables).await?;
            let truncations = after.compare_ends(&builder.position).await?;
            after.reason_to_reload(&builder.position, &truncations).map(ConnectorError::Altered).map_or(Ok(()), Err)?;
            // With another mapping, for example, rows differ without having been wrong.
            if phase != wire::ReconcilePhase::None {
                reload.repaired = 0;
            }
            ingester.finish_reload(reload, builder.position.clone()).await?;
            progress.has_all = true;
            builder
        } else {
            ingester.note_interruption();
            if resumes {
                tables.store_again();
                ingester.resume_reconcile().await?;
            } else {
                ingester.learn().await?;
                ingester.sweeping = (phase == wire::ReconcilePhase::Sweeping).then(SweepProgress::default);
            }
            BatchBuilder::for_stream(tables, position, found.partitioned())
        };
        for (name, topic) in &found.topics {
            builder.position.topics.entry(name.clone()).or_default().0.clone_from(&topic.id);
        }
        let position = builder.position.clone();
        if position.to_bytes().len() > limits::SOURCE_POSITION_BYTES {
            let message = "the topics have more partitions than one source can follow: divide the mapping into several";
            return Err(ConnectorError::Setup(message.to_owned()));
        }
        ingester.source.is_whole = true;
        if reloads {
            ingester.end_job().await?
        } else {
            ingester.resume().await?
        }
        listener(ConnectorEvent::Following { from: time_text(&position) });
        progress.follows = true;
        let next = found.next(&position);
        let reader =
            PartitionMerge::new(&found.broker, &job.address.prefix, found.topics.clone(), &next, &position).await?;
        let (comparison, calls) = DailyComparison::new(&job.address, &job.mapping, ingester.lease.findings.compared_at);
        let ended = tokio::select! {
            ended = job.tail((&found, &opened), reader, builder, ingester, comparison, stop) => ended,
            never = serve_calls(cluster, calls) => match never {},
            never = health.log_trouble(listener) => match never {},
            () = health.watch_address(|| found.is_at(&job.address), listener) => {
                Err(ConnectorError::Later(format!("{} has other topics now; connecting again", job.address)))
            }
        };
        match ended {
            Err(ConnectorError::Stuck(message)) if !job.is_full && !found.has_all_rows().await? => {
                Err(ConnectorError::Later(format!(
                    "{message}. If the source stays here, have Debezium read the tables again, and start once with --full"
                )))
            }
            ended => ended,
        }
    }
}

impl KafkaConnector {
    /// Follows new messages. Reads the next batch while one is stored.
    async fn tail<C: ConnectorApi>(
        &self,
        (found, opened): (&BrokerState, &wire::SourceOpened),
        mut reader: PartitionMerge<'_>,
        mut builder: BatchBuilder,
        mut ingester: TopicIngester<'_, C>,
        mut comparison: DailyComparison,
        stop: &CancellationToken,
    ) -> Result<(), ConnectorError> {
        let since = now();
        let mut had_news = false;
        let mut has_same_relations = opened.reasons.is_empty();
        while !stop.is_cancelled() {
            let has_removals = ingester.sweeping.is_some() || ingester.source.late.are_expected();
            if self.once && ingester.position.complete_to >= since && !has_removals && !ingester.lease.has_job() {
                break;
            }
            let (batch, reached_at) = (builder.take(), reader.reached_at());
            // A client that waits for a point in time should not have to wait for the next heartbeat.
            let is_awaited = self.once || std::mem::replace(&mut had_news, batch.messages > 0);
            ingester.source.behind = reader.behind();
            let is_read = CancellationToken::new();
            let storing = async {
                ingester.work(batch, is_awaited).await?;
                has_same_relations |= ingester.sweeping.is_none();
                ingester.report_current(reached_at, has_same_relations).await?;
                // Sends heartbeats during long reads, so that no other connector takes over.
                while is_read.run_until_cancelled(tokio::time::sleep(ingester.lease.heartbeat())).await.is_some() {
                    ingester.send_heartbeat().await?;
                }
                Ok::<_, ConnectorError>(())
            };
            let reading = async {
                let read = reader.fill(&mut builder).await;
                is_read.cancel();
                read
            };
            let (stored, read) = tokio::join!(storing, reading);
            stored?;
            read?;
            // The messages are stored as complete up to that time, so there must not be another topic or partition.
            self.validate_topics(found, &mut reader, &builder).await?;
            if self.compares && !self.once {
                comparison.advance(&mut ingester)?;
            }
        }
        ingester.lease.release().await;
        Ok(())
    }

    /// Checks that no topic or partition was added or replaced.
    async fn validate_topics(
        &self,
        found: &BrokerState,
        reader: &mut PartitionMerge<'_>,
        builder: &BatchBuilder,
    ) -> Result<(), ConnectorError> {
        let topics = found.broker.topics(&builder.tables.topics()).await?;
        for (name, known) in reader.topics() {
            if topics.get(name).is_none_or(|topic| topic.id != known.id) {
                return Err(ConnectorError::Altered(format!("topic {name} was deleted or replaced")));
            }
        }
        if let Some((name, _)) = topics.iter().find(|(name, topic)| reader.topics().get(*name) != Some(*topic)) {
            let news = if reader.topics().contains_key(name) { "has more partitions" } else { "was created" };
            return Err(ConnectorError::Later(format!("topic {name} {news}")));
        }
        if reader.has_new_transaction_topic(&self.address.prefix).await {
            let name = Transactions::topic(&self.address.prefix);
            return Err(ConnectorError::Later(format!("topic {name} was created")));
        }
        found.missed_deletions(&builder.position).map_or(Ok(()), |message| Err(ConnectorError::Altered(message)))
    }
}
