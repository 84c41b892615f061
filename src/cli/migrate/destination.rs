//! The destination of a migration: checks whether it can accept the data, and writes it.

use std::sync::Arc;
use std::time::Duration;

use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, NodeClient};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::idempotency_key::WriteKey;
use quorate_cli_common::job::{Job, LoadJobs, StoreOrder, delete_in_order, has_jobs};
use quorate_cli_common::output::progress;
use quorate_convert::{Zookie, to_json_text};
use quorate_core::model::{Author, limits};
use quorate_core::schema::spicedb;
use quorate_wire::authzed::v1::delete_relationships_response::DeletionProgress;
use quorate_wire::authzed::v1::{
    DeleteRelationshipsRequest, RelationshipFilter, WriteRelationshipsRequest, WriteSchemaRequest,
};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::{GetStoreRequest, PlanSchemaRequest, PlanSchemaResponse, StoreState};
use tonic::{Response, Status};

use super::retry_budget::{RetryBudget, retry};
use super::source::Source;

/// The time limit for a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for a stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) struct Destination {
    cluster: Arc<Connection>,
    reader: Source,
    retry_timeout: Duration,
    is_of_move: bool,
}

/// The reason with which a node refuses a schema that would orphan relationships.
const SCHEMA_IN_USE: &str = "SCHEMA_TYPE_ERROR";

/// Whether a move has failed because a schema and relationships do not fit each other.
pub(super) fn is_schema_conflict(failure: &Failure) -> bool {
    const REASONS: [&str; 9] = [
        SCHEMA_IN_USE,
        "UNKNOWN_DEFINITION",
        "UNKNOWN_RELATION_OR_PERMISSION",
        "CANNOT_UPDATE_PERMISSION",
        "INVALID_SUBJECT_TYPE",
        "UNKNOWN_CAVEAT",
        "CAVEAT_PARAMETER_TYPE_ERROR",
        // These two are about the values of an attribute whose type has changed.
        "INVALID_ARGUMENT",
        "UPDATES_ON_SAME_RELATIONSHIP",
    ];
    failure.reason().is_some_and(|reason| REASONS.contains(&reason))
}

/// The object types of a schema.
pub(super) fn types_of(schema: &str) -> Result<Vec<String>, Failure> {
    let schema = spicedb::parse(schema).map_err(|error| not_usable(&error.to_string()))?;
    Ok(schema.definitions.keys().map(ToString::to_string).collect())
}

/// The same flags, with writes that say that they are copies. An undo of one then warns that it has no traces.
pub(super) fn marked_as_move(connection: &ConnectionArgs) -> ConnectionArgs {
    connection.with_metadata(metadata::OPERATION, &format!("{:016x}", Author::MOVE))
}

fn not_usable(problem: &str) -> Failure {
    Failure::new(format!("the schema cannot be used here as it is: {problem}")).hint(
        "nothing was written; docs/reference/spicedb.md lists the differences; `quorate schema diff` checks a schema",
    )
}

impl Destination {
    pub(super) fn open(connection: &ConnectionArgs, retry_timeout: Duration) -> Result<Self, Failure> {
        let cluster = Arc::new(marked_as_move(connection).open(CALL_TIMEOUT)?);
        let reader = Source::from_connections(Arc::clone(&cluster), Arc::new(connection.open(STREAM_TIMEOUT)?));
        Ok(Self { cluster, reader, retry_timeout, is_of_move: false })
    }

    /// The same as the target of a move, whose conflicts with a schema [`is_schema_conflict`] recognizes.
    pub(super) fn of_move(self) -> Self {
        Self { is_of_move: true, ..self }
    }

    /// The same cluster as a source, for reading.
    pub(super) fn reader(&self) -> &Source {
        &self.reader
    }

    /// Plans the change to `schema`, without writing anything. Fails if the cluster cannot use the schema, or if
    /// existing relationships conflict with it.
    pub(super) async fn plan(&self, schema: &str) -> Result<PlanSchemaResponse, Failure> {
        // Check the schema here first: this needs no cluster.
        spicedb::parse(schema).map_err(|error| not_usable(&error.to_string()))?;
        let request = PlanSchemaRequest { schema: schema.to_owned() };
        let call = retry(&self.cluster, self.retry_timeout, async |node| {
            node.schema_plans().plan_schema(request.clone()).await
        });
        let plan = match call.await {
            Err(error) if error.reason().is_some_and(|reason| reason.starts_with("SCHEMA_")) => {
                return Err(not_usable(error.message()));
            }
            plan => plan?,
        };
        let Some(obstacle) = plan.obstacles.first() else { return Ok(plan) };
        let examples = obstacle.examples.first().map(|example| format!(", for example {example}")).unwrap_or_default();
        let conflict =
            Failure::new(format!("existing relationships conflict with the schema: {}{examples}", obstacle.reason))
                .hint("nothing was written; use an empty cluster, or --replace to delete existing relationships first");
        Err(if self.is_of_move { conflict.because(SCHEMA_IN_USE) } else { conflict })
    }

    /// The cluster's lineage, from a plan.
    pub(super) fn lineage(plan: &PlanSchemaResponse) -> Result<String, Failure> {
        let zookie =
            Zookie::decode(&plan.zookie).map_err(|_| Failure::new("the destination is not a node of Quorate"))?;
        Ok(zookie.lineage.to_string())
    }

    /// Writes `schema`, which must have been planned before.
    pub(super) async fn write_schema(&self, schema: &str) -> Result<(), Failure> {
        let key = WriteKey::random();
        let request = WriteSchemaRequest { schema: schema.to_owned() };
        self.retry_write(&key, async |node| node.schema().write_schema(request.clone()).await).await?;
        Ok(())
    }

    /// Writes `request` under `key`, with as many retries as necessary, and returns the zookie. Adds the number of
    /// retries to `retries`.
    pub(super) async fn write(
        &self,
        key: &WriteKey,
        request: &WriteRelationshipsRequest,
        retries: &mut u64,
    ) -> Result<String, CallError> {
        let call = self.retry_write(key, async |node| node.permissions().write_relationships(request.clone()).await);
        let (answer, failed_attempts) = call.await?;
        *retries += failed_attempts;
        Ok(answer.written_at.unwrap_or_default().token)
    }

    /// Writes the `parts` of one transaction, each with its key. Several are one job, if the cluster has jobs and the store answers
    /// queries. Returns the zookie, which is empty without a part.
    pub(super) async fn write_transaction(
        &self,
        parts: &[(WriteKey, WriteRelationshipsRequest)],
        retries: &mut u64,
    ) -> Result<String, CallError> {
        if parts.len() > 1 && self.is_open().await? && has_jobs(&self.cluster, self.retry_timeout).await? {
            // Metadata that JSON cannot express would be refused, and must not hold up revocations.
            let metadata_json = to_json_text(parts[0].1.optional_transaction_metadata.as_ref()).unwrap_or_default();
            let job = self.job().with_metadata(metadata_json);
            if let Err(error) = job.stage(parts.iter().flat_map(|(_, part)| part.updates.clone()).collect()).await {
                job.abandon().await;
                return Err(error);
            }
            return Ok(job.publish(&progress(None)).await?.map(|published| published.zookie).unwrap_or_default());
        }
        let mut zookie = String::new();
        for (key, part) in parts {
            zookie = self.write(key, part, retries).await?;
        }
        Ok(zookie)
    }

    fn job(&self) -> Job {
        Job::new(&self.cluster, self.retry_timeout)
    }

    pub(super) fn load_jobs(&self) -> LoadJobs {
        LoadJobs::new(&self.cluster, self.retry_timeout)
    }

    /// Whether the store answers queries while it is written, or may.
    async fn is_open(&self) -> Result<bool, CallError> {
        if self.is_of_move {
            return Ok(false);
        }
        match retry(&self.cluster, self.retry_timeout, async |node| node.stores().get_store(GetStoreRequest {}).await)
            .await
        {
            Ok(found) => Ok(found.store.is_none_or(|store| store.state() != StoreState::Receiving)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(true),
        }
    }

    /// The order that writes to the store need; `None` if any will do, or the cluster has no jobs.
    pub(super) async fn needed_order(&self) -> Result<Option<StoreOrder>, CallError> {
        if !self.is_open().await? {
            return Ok(None);
        }
        StoreOrder::if_needed(&self.cluster, self.retry_timeout).await
    }

    /// The types of the existing schema, and one existing relationship, if there is any.
    pub(super) async fn content(&self) -> Result<(Vec<String>, Option<String>), Failure> {
        let Some(head) = self.reader.head().await? else { return Ok((Vec::new(), None)) };
        let types = types_of(&head.schema)?;
        let mut pages = self.reader.export(&head.token, &types, None).or_later();
        let page = pages.next().await?;
        let first = page.and_then(|page| page.relationships.into_iter().next());
        Ok((
            types,
            first.map(|relationship| {
                quorate_validation::text_format::relationship_syntax::RelationshipText::from_wire(relationship)
                    .to_string()
            }),
        ))
    }

    /// Deletes all relationships of `types`, and returns their number.
    pub(super) async fn clear(&self, types: &[String]) -> Result<u64, Failure> {
        let of_type =
            |name: &String| RelationshipFilter { resource_type: name.clone(), ..RelationshipFilter::default() };
        let filters: Vec<RelationshipFilter> = types.iter().map(of_type).collect();
        let mut deleted = 0;
        if self.is_open().await? {
            let job = self.job().revoking_early();
            let ordered = delete_in_order(&self.cluster, &job, &filters, self.retry_timeout, &progress(None)).await;
            if ordered.is_err() {
                job.abandon().await;
            }
            deleted = ordered?.map_or(0, |ordered| ordered.count);
        }
        for filter in filters {
            let request = DeleteRelationshipsRequest {
                relationship_filter: Some(filter),
                optional_limit: u32::try_from(limits::READ_LIMIT).expect("a thousand"),
                optional_allow_partial_deletions: true,
                ..DeleteRelationshipsRequest::default()
            };
            loop {
                let (progress, count) = self.delete(&request).await?;
                deleted += count;
                if progress != i32::from(DeletionProgress::Partial) {
                    break;
                }
            }
        }
        Ok(deleted)
    }

    async fn delete(&self, request: &DeleteRelationshipsRequest) -> Result<(i32, u64), Failure> {
        let key = WriteKey::random();
        let call = self.retry_write(&key, async |node| node.permissions().delete_relationships(request.clone()).await);
        let (answer, _) = call.await?;
        Ok((answer.deletion_progress, answer.relationships_deleted_count))
    }

    /// Repeats a write under `key` after transient errors. Also returns the number of retries.
    async fn retry_write<T, F, Answer>(&self, key: &WriteKey, call: F) -> Result<(T, u64), CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut budget = RetryBudget::new(self.retry_timeout);
        loop {
            match self.cluster.write_once(key, &call).await {
                Ok(answer) => return Ok((answer, budget.retries)),
                Err(error) => budget.wait(error).await?,
            }
        }
    }
}
