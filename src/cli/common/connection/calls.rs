//! The calls of a command: each carries the command's metadata, and goes to whichever node can serve it.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::internal::{Attempt, Failover, Timeout, authorization};
use quorate_io::GrpcEndpoint;
use quorate_wire::metadata;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use super::awaited_writes::AwaitedWrites;
use super::node_client::NodeClient;
use super::past_query::PastQuery;
use crate::call_error::{CallError, CallKind};
use crate::failure::Failure;
use crate::idempotency_key::{KeyUse, WriteKey};
use crate::tls::TlsArgs;

/// The endpoints of one cluster. Cheap to share: connections are made once and kept.
#[derive(Clone)]
pub struct Connection {
    pub(super) failover: Arc<Failover>,
    /// What every request carries, such as the key and the store.
    pub(super) metadata: MetadataMap,
    /// What all calls say about the past.
    pub(super) past: Option<Arc<PastQuery>>,
    /// `None` if no write waits for the nodes and edges.
    pub(super) awaited: Option<AwaitedWrites>,
}

impl Connection {
    /// Creates a connection to a cluster that is reachable at any of `endpoints`.
    pub fn new(endpoints: &[String], trust: &TlsArgs, key: Option<&str>, timeout: Duration) -> Result<Self, Failure> {
        let node = |name: &String| Ok((name.clone(), trust.endpoint(name, key.is_some())?));
        let nodes = endpoints.iter().map(node).collect::<Result<_, Failure>>()?;
        Self::from_endpoints(nodes, key, Timeout::PerAttempt(timeout))
    }

    pub(super) fn from_endpoints(
        nodes: Vec<(String, GrpcEndpoint)>,
        key: Option<&str>,
        timeout: Timeout,
    ) -> Result<Self, Failure> {
        let failover = Arc::new(Failover::new(nodes, timeout)?);
        let mut metadata = MetadataMap::new();
        if let Some(key) = key {
            metadata.insert("authorization", authorization(key)?);
        }
        Ok(Self { failover, metadata, past: None, awaited: None })
    }

    /// The same connection, for calls about the store with this name or id. No store of Quorate has one that metadata
    /// cannot carry.
    pub fn in_store(&self, store: &str) -> Self {
        let mut connection = self.clone();
        if let Ok(store) = MetadataValue::try_from(store) {
            connection.metadata.insert(metadata::STORE, store);
        }
        connection
    }

    /// Makes a call that only reads.
    pub async fn read<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(CallKind::Read, None, call).await
    }

    /// Like [`Connection::read`], and keeps the metadata of the answer.
    pub async fn read_response<T, F, Answer>(&self, call: F) -> Result<Response<T>, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.failover.call(CallKind::Read, |attempt| self.attempt(attempt, &self.metadata, &call)).await
    }

    pub async fn write<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(CallKind::Write, None, call).await
    }

    /// Makes a call that writes with an idempotency key.
    pub async fn write_once<T, F, Answer>(&self, key: &WriteKey, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(CallKind::KeyedWrite, Some(key), call).await
    }

    /// Like [`Connection::write_once`], for a change of suspensions.
    pub async fn write_suspensions<T, F, Answer>(
        &self,
        key: &WriteKey,
        key_use: KeyUse,
        call: F,
    ) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut keyed = self.clone();
        if key_use == KeyUse::RetriesThatMayShorten {
            keyed.metadata.insert(metadata::MAY_SHORTEN, MetadataValue::from_static("true"));
        }
        keyed.write_once(key, call).await
    }

    /// Makes a write with a new idempotency key. It is retried like a read, since the caller repairs what a late repetition does.
    pub async fn write_repeatable<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(CallKind::Read, Some(&WriteKey::random()), call).await
    }

    /// Makes a call whose `kind` decides when another node is asked.
    pub async fn call<T, F, Answer>(&self, kind: CallKind, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.send(kind, None, call).await
    }

    async fn send<T, F, Answer>(&self, kind: CallKind, key: Option<&WriteKey>, call: F) -> Result<T, CallError>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut metadata = self.metadata.clone();
        if let Some(key) = key {
            metadata.insert(metadata::IDEMPOTENCY_KEY, key.to_metadata());
        }
        let response = match self.awaited.as_ref().filter(|_| kind != CallKind::Read) {
            Some(awaited) => self.send_awaited(awaited, kind, metadata, &call).await,
            None => self.failover.call(kind, |attempt| self.attempt(attempt, &metadata, &call)).await,
        };
        Ok(response?.into_inner())
    }

    /// Makes a call on one node. An answer to a query about the past counts only if it is about the past too.
    pub(super) async fn attempt<T, F, Answer>(
        &self,
        attempt: Attempt,
        metadata: &MetadataMap,
        call: &F,
    ) -> Result<Response<T>, Status>
    where
        F: Fn(NodeClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let node = || {
            let mut metadata = metadata.clone();
            if let Some(past) = &self.past {
                past.add_to(&mut metadata);
            }
            NodeClient(attempt.channel(metadata))
        };
        let answer = call(node()).await;
        let Some(past) = &self.past else { return answer };
        let asks_again = answer.as_ref().is_err_and(|status| past.asks_again(status));
        let answer = if asks_again { call(node()).await } else { answer };
        past.confirm(answer?)
    }
}
