//! The client, its queries and its writes, and how every call is sent.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_convert::to_decision;
use quorate_core::model::{Decision, IdempotencyKey};
use quorate_wire::authzed::v1::check_bulk_permissions_pair::Response as ItemResponse;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::permissions_service_client::PermissionsServiceClient;
use quorate_wire::authzed::v1::schema_service_client::SchemaServiceClient;
use quorate_wire::authzed::v1::{PartialCaveatInfo, ReadRelationshipsRequest, WriteSchemaRequest};
use quorate_wire::metadata;
use quorate_wire::quorate::v1::filter_service_client::FilterServiceClient;
use quorate_wire::quorate::v1::relation_service_client::RelationServiceClient;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status, Streaming};

use crate::error::{Error, ErrorKind};
use crate::filters::{Condition, Filter};
use crate::internal::{
    Attempt, CallError, CallKind, NodeChannel, ask_to_await_revocations, random_idempotency_key, to_metadata,
};
use crate::lookups::{ResourceLookup, Resources, SubjectLookup, Subjects};
use crate::nodes::Nodes;
use crate::query::{append_contextual, fully_consistent};
use crate::relationships::{Pattern, Relationship};
use crate::requests::{Check, Write, bulk_request};

/// The longest message that is read. A filter, a bulk check or a wildcard's exclusions can exceed tonic's 4 MiB.
pub(crate) const MAX_RESPONSE_BYTES: usize = 256 << 20;
const PAGE_SIZE: u32 = 1_000;
/// With one of these, the application has chosen the state that a read is about.
const FRESHNESS_HEADERS: [&str; 5] =
    [metadata::AT, metadata::CONSISTENCY, metadata::MAX_LAG, metadata::MAX_STALENESS, metadata::ZOOKIE];

/// A client of one cluster. It connects when it is first used, and its clones share the connections.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) nodes: Arc<Nodes>,
    /// The key, the store, and what the application has added.
    pub(crate) metadata: MetadataMap,
    pub(crate) timeout: Duration,
    pub(crate) wait_timeout: Duration,
    /// Whether a write waits, unless the write itself says so.
    pub(crate) wait: Wait,
}

/// Whether a write waits until every node and edge enforces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Never,
    IfRevoking,
    Always,
}

/// What all attempts of a call share.
pub(crate) struct Call {
    pub(crate) kind: CallKind,
    pub(crate) metadata: MetadataMap,
    pub(crate) timeout: Duration,
}

impl Call {
    pub(crate) fn error(&self, error: CallError) -> Error {
        let key = self.metadata.get(metadata::IDEMPOTENCY_KEY).filter(|_| self.kind == CallKind::KeyedWrite);
        Error::from_call(error).with_idempotency_key(key.and_then(|key| key.to_str().ok()))
    }
}

impl Client {
    /// Asks a node, and the others in turn if that one is unavailable. Only [`Decision::Allowed`] grants access.
    ///
    /// ```no_run
    /// use quorate_client::{Check, Decision, Object};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (plan, emil) = (Object::new("document", "plan"), Object::new("user", "emil"));
    /// let decision = client.check(&Check::new(&plan, "view", &emil)).await?;
    /// let may_view = decision == Decision::Allowed;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the check, or none answers it in time.
    pub async fn check(&self, check: &Check) -> Result<Decision, Error> {
        check.validity.require()?;
        let send = |channel: NodeChannel| {
            let request = check.request.clone();
            async move { permissions(channel).check_permission(request).await }
        };
        let answer = self.read(&check.contextual, send).await?;
        decision(answer.permissionship(), answer.partial_caveat_info.as_ref())
    }

    /// Like [`Self::check`], but succeeds only if the subject has the permission.
    ///
    /// ```no_run
    /// use quorate_client::{Check, Object};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (plan, emil) = (Object::new("document", "plan"), Object::new("user", "emil"));
    /// client.authorize(&Check::new(&plan, "edit", &emil)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Denied`] if the check is denied or conditional, and the errors of [`Self::check`].
    pub async fn authorize(&self, check: &Check) -> Result<(), Error> {
        match self.check(check).await? {
            Decision::Allowed => Ok(()),
            Decision::Denied => Err(check.denied(Vec::new())),
            Decision::Conditional { missing } => Err(check.denied(missing)),
        }
    }

    /// Makes up to 10,000 checks in one state, and returns their results in the same order. The state is as fresh as each
    /// check requires: it is fully consistent if one of them needs that, or if they name different zookies. All checks must have the same
    /// [contextual relationships](Check::relationships), in the same order.
    ///
    /// ```no_run
    /// use quorate_client::{Check, Decision, Object};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (plan, emil) = (Object::new("document", "plan"), Object::new("user", "emil"));
    /// let permissions = ["view", "edit", "delete"];
    /// let checks = permissions.map(|permission| Check::new(&plan, permission, &emil));
    /// for (permission, decision) in permissions.iter().zip(client.check_bulk(&checks).await?) {
    ///     println!("{permission}: {}", decision? == Decision::Allowed);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the whole call, or none answers it in time. A check that fails alone has its error in the list.
    pub async fn check_bulk(&self, checks: &[Check]) -> Result<Vec<Result<Decision, Error>>, Error> {
        let Some(first) = checks.first() else { return Ok(Vec::new()) };
        checks.iter().try_for_each(|check| check.validity.require())?;
        if let Some(at) = checks.iter().position(|check| check.contextual != first.contextual) {
            let message = format!(
                "check {at} has other contextual relationships than check 0; give all checks the same, or make several calls"
            );
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let (request, is_full) = bulk_request(checks, !self.has_freshness());
        let client = if is_full { &self.with_metadata(metadata::CONSISTENCY, "full")? } else { self };
        let send = |channel: NodeChannel| {
            let request = request.clone();
            async move { permissions(channel).check_bulk_permissions(request).await }
        };
        let pairs = client.read(&first.contextual, send).await?.pairs;
        if pairs.len() != checks.len() {
            return Err(Error::new(ErrorKind::Internal, "the answer has another number of results than checks"));
        }
        let results = pairs.into_iter().map(|pair| match pair.response {
            Some(ItemResponse::Item(item)) => decision(item.permissionship(), item.partial_caveat_info.as_ref()),
            Some(ItemResponse::Error(status)) => Err(Error::from_item(&status)),
            None => decision(Permissionship::Unspecified, None),
        });
        Ok(results.collect())
    }

    /// Returns the whole list, or the whole [page](ResourceLookup::page). If a node fails meanwhile, the next starts again.
    ///
    /// ```no_run
    /// use quorate_client::{Object, ResourceLookup};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let lookup = ResourceLookup::new("document", "view", &Object::new("user", "emil"));
    /// let documents = client.lookup_resources(&lookup).await?.ids;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the lookup, or none finishes it in time.
    pub async fn lookup_resources(&self, lookup: &ResourceLookup) -> Result<Resources, Error> {
        lookup.validity.require()?;
        let send = |channel: NodeChannel| {
            let request = lookup.request.clone();
            async move {
                let response = permissions(channel).lookup_resources(request).await?;
                read_to_end(response.into_inner()).await
            }
        };
        Ok(Resources::new(lookup, self.read(&lookup.contextual, send).await?))
    }

    /// Returns the whole list. If a node fails meanwhile, the next starts again.
    ///
    /// ```no_run
    /// use quorate_client::{Object, SubjectLookup};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let lookup = SubjectLookup::new(&Object::new("document", "plan"), "view", "user");
    /// let viewers = client.lookup_subjects(&lookup).await?;
    /// println!("{:?}, and everyone except {:?}", viewers.ids, viewers.everyone_except);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the lookup, or none finishes it in time.
    pub async fn lookup_subjects(&self, lookup: &SubjectLookup) -> Result<Subjects, Error> {
        lookup.validity.require()?;
        let send = |channel: NodeChannel| {
            let request = lookup.request.clone();
            async move {
                let response = permissions(channel).lookup_subjects(request).await?;
                read_to_end(response.into_inner()).await
            }
        };
        Ok(Subjects::new(self.read(&lookup.contextual, send).await?))
    }

    /// Returns a condition for your own database. Ask for a new one for each query.
    ///
    /// ```no_run
    /// use quorate_client::{Column, ColumnType, Dialect, Filter, Object};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (emil, id) = (Object::new("user", "emil"), Column::new("d.id", ColumnType::Text));
    /// let condition = client.filter(&Filter::new("document", "view", &emil, Dialect::Postgresql, id)).await?;
    /// // Bind each of `condition.parameters` as a string.
    /// let query = format!("SELECT title FROM (SELECT * FROM documents d WHERE {}) AS d", condition.text);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a node refuses the filter, none answers in time, or no row is left because a caveat lacks a value. Never run the query
    /// without its condition.
    pub async fn filter(&self, filter: &Filter) -> Result<Condition, Error> {
        filter.validity.require()?;
        let send = |channel: NodeChannel| {
            let mut node = FilterServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
            let request = filter.request.clone();
            async move { node.filter_resources(request).await }
        };
        Condition::new(self.read(&filter.contextual, send).await?)
    }

    /// Returns all stored relationships that match, from one state. That state is fully consistent, unless
    /// [metadata](Self::with_metadata) such as `quorate-zookie` asks for another. The timeout is for each 1,000 relationships.
    ///
    /// ```no_run
    /// use quorate_client::{Object, Pattern};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// for relationship in client.relationships(&Pattern::resource(&Object::new("document", "plan"))).await? {
    ///     println!("{relationship}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the pattern has an empty part, a node refuses the read, or none answers in time.
    pub async fn relationships(&self, pattern: &Pattern) -> Result<Vec<Relationship>, Error> {
        let mut request = ReadRelationshipsRequest {
            consistency: (!self.has_freshness()).then(fully_consistent),
            relationship_filter: Some(pattern.to_filter()?),
            optional_limit: PAGE_SIZE,
            optional_cursor: None,
        };
        let mut all = Vec::new();
        loop {
            let send = |channel: NodeChannel| {
                let request = request.clone();
                async move {
                    let response = permissions(channel).read_relationships(request).await?;
                    read_to_end(response.into_inner()).await
                }
            };
            let mut page = self.read(&[], send).await?;
            all.extend(page.iter_mut().filter_map(|found| found.relationship.take()).map(Relationship::stored));
            if page.len() < PAGE_SIZE as usize {
                return Ok(all);
            }
            let cursor = page.pop().and_then(|last| last.after_result_cursor);
            let cursor = cursor.ok_or_else(|| Error::new(ErrorKind::Internal, "a full page has no cursor"))?;
            request.optional_cursor = Some(cursor);
        }
    }

    /// Makes the changes, and returns the zookie of the state that has them. While their outcome is unknown, they are sent
    /// again, to any node, until the timeout. If the future is dropped, they may or may not take effect. Changes that can take
    /// access away then [wait](crate::ClientBuilder::wait_timeout) until they are enforced.
    ///
    /// ```no_run
    /// use quorate_client::{Check, Object, Write};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let (plan, emil) = (Object::new("document", "plan"), Object::new("user", "emil"));
    /// let zookie = client.write(&Write::new().touch(&plan, "viewer", &emil)).await?;
    /// client.authorize(&Check::new(&plan, "view", &emil).at_least_as_fresh(zookie)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the write has succeeded before, a node refuses it, or none confirms it in time. See [`Error::effect`].
    pub async fn write(&self, write: &Write) -> Result<String, Error> {
        write.validity.require()?;
        if write.has_succeeded.load(Ordering::Relaxed) {
            let message =
                "this `Write` has succeeded before, and a repetition would change nothing; build a new `Write`";
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        if self.metadata.contains_key(metadata::IDEMPOTENCY_KEY) {
            let message = "a write has its own idempotency key: set it with `Write::idempotency_key`, not as metadata";
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        let key =
            IdempotencyKey::new(&write.idempotency_key).map_err(|error| Error::new(ErrorKind::InvalidInput, error))?;
        let mut call = self.keyed_write(write.wait.unwrap_or(self.wait));
        call.metadata.insert(metadata::IDEMPOTENCY_KEY, to_metadata(&key));
        let zookie = if let Some(replaced) = &write.replaced {
            let request = crate::relations::to_set_request(&write.request, replaced)?;
            let send = |channel: NodeChannel| {
                let request = request.clone();
                async move { RelationServiceClient::new(channel).set_relation(request).await }
            };
            self.store_and_wait(call, send).await?.into_inner().zookie
        } else {
            let send = |channel: NodeChannel| {
                let request = write.request.clone();
                async move { permissions(channel).write_relationships(request).await }
            };
            self.store_and_wait(call, send).await?.into_inner().written_at.unwrap_or_default().token
        };
        write.has_succeeded.store(true, Ordering::Relaxed);
        Ok(zookie)
    }

    /// Replaces the schema of the store, and returns the zookie of the first state under it, once that is enforced.
    ///
    /// # Errors
    /// If a node refuses the schema, or none confirms it in time. See [`Error::effect`].
    pub async fn write_schema(&self, schema: &str) -> Result<String, Error> {
        let call = self.keyed_write(self.wait);
        let send = |channel: NodeChannel| {
            let request = WriteSchemaRequest { schema: schema.to_owned() };
            async move { SchemaServiceClient::new(channel).write_schema(request).await }
        };
        let answer = self.store_and_wait(call, send).await?;
        Ok(answer.into_inner().written_at.unwrap_or_default().token)
    }

    /// Whether the client's metadata names a consistency.
    fn has_freshness(&self) -> bool {
        FRESHNESS_HEADERS.into_iter().any(|name| self.metadata.contains_key(name))
    }

    /// Gives a write the ordinary time limit to be stored, and the longer one to be enforced.
    async fn store_and_wait<T, Answer>(
        &self,
        mut call: Call,
        send: impl Fn(NodeChannel) -> Answer,
    ) -> Result<Response<T>, Error>
    where
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let begun = Instant::now();
        call.timeout = self.timeout;
        let error = match self.send(&call, &send).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if !error.is_not_enforced() || self.wait_timeout <= self.timeout {
            return Err(call.error(error));
        }
        call.timeout = self.wait_timeout.saturating_sub(begun.elapsed());
        // The first error says that the write is stored.
        self.send(&call, &send).await.map_err(|later| call.error(if later.is_not_enforced() { later } else { error }))
    }

    /// A write with the client's idempotency key, or else a new one.
    pub(crate) fn keyed_write(&self, wait: Wait) -> Call {
        let mut metadata = self.metadata.clone();
        if !metadata.contains_key(metadata::IDEMPOTENCY_KEY) {
            metadata.insert(metadata::IDEMPOTENCY_KEY, to_metadata(&random_idempotency_key()));
        }
        match wait {
            Wait::Always => _ = metadata.insert(metadata::AWAIT, to_metadata(&"required")),
            Wait::IfRevoking if !metadata.contains_key(metadata::AWAIT) => ask_to_await_revocations(&mut metadata),
            Wait::IfRevoking | Wait::Never => {}
        }
        let timeout = if metadata.contains_key(metadata::AWAIT) { self.wait_timeout } else { self.timeout };
        Call { kind: CallKind::KeyedWrite, metadata, timeout }
    }

    pub(crate) async fn read<T, Answer>(
        &self,
        contextual: &[Relationship],
        send: impl Fn(NodeChannel) -> Answer,
    ) -> Result<T, Error>
    where
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut call = Call { kind: CallKind::Read, metadata: self.metadata.clone(), timeout: self.timeout };
        append_contextual(&mut call.metadata, contextual)?;
        Ok(self.send(&call, send).await.map_err(Error::from_call)?.into_inner())
    }

    pub(crate) async fn send<T, Answer>(
        &self,
        call: &Call,
        send: impl Fn(NodeChannel) -> Answer,
    ) -> Result<Response<T>, CallError>
    where
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.nodes.call(call.kind, call.timeout, |attempt: Attempt| send(attempt.channel(call.metadata.clone()))).await
    }
}

/// The edges that an awaited write has not waited for. The metadata has their number and their names: `2: shop-1,shop-7`.
pub(crate) fn unawaited_edges<T>(response: &Response<T>) -> Vec<String> {
    let listed = response.metadata().get(metadata::UNAWAITED_POINTS).and_then(|value| value.to_str().ok());
    let names = listed.and_then(|listed| listed.split_once(": ")).map(|(_, names)| names.split(','));
    names.into_iter().flatten().map(str::to_owned).collect()
}

pub(crate) fn permissions(channel: NodeChannel) -> PermissionsServiceClient<NodeChannel> {
    PermissionsServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

pub(crate) fn decision(found: Permissionship, missing: Option<&PartialCaveatInfo>) -> Result<Decision, Error> {
    to_decision(found, missing)
        .ok_or_else(|| Error::new(ErrorKind::Internal, "the answer has no decision that this client knows"))
}

/// Reads a list within its attempt: so a list that breaks off is retried, and no unread list holds up the connection.
async fn read_to_end<T>(mut list: Streaming<T>) -> Result<Response<Vec<T>>, Status> {
    let mut all = Vec::new();
    while let Some(message) = list.message().await? {
        all.push(message);
    }
    Ok(Response::new(all))
}
