//! One side of a migration, accessed through `openfga.v1`. Retries after transient errors.

use std::time::Duration;

use prost_types::Timestamp;
use quorate_cli_common::call_error::{CallError, CallKind};
use quorate_cli_common::connection::{Connection, ConnectionArgs, OpenfgaClient, with_grpc_code};
use quorate_cli_common::failure::Failure;
use quorate_convert::Zookie;
use quorate_core::model::{Lineage, limits};
use quorate_wire::metadata;
use quorate_wire::openfga::v1::{
    Assertion, AuthorizationModel, ConsistencyPreference, CreateStoreRequest, ListStoresRequest, ReadAssertionsRequest,
    ReadAuthorizationModelsRequest, ReadChangesRequest, ReadChangesResponse, ReadRequest, ReadRequestTupleKey,
    ReadResponse, Store, TupleKey, WriteAssertionsRequest, WriteAuthorizationModelRequest, WriteRequest,
};
use quorate_wire::quorate::v1::GetStoreRequest;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Code, Request, Response, Status};

use crate::openfga::TargetArgs;
use crate::retry_budget::{RetryBudget, retry};
use crate::source::SourceArgs;
use crate::store_state::latest_zookie;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum page size of the protocol.
pub(super) const PAGE: i32 = 100;
/// The number of models on a page, which is one message. OpenFGA allows models of 256 KiB by default, and operators can
/// allow more.
const MODELS: i32 = 10;
const _: () = assert!(MODELS as usize * (1 << 20) <= limits::MESSAGE_BYTES);

#[derive(Clone)]
pub(super) struct OpenfgaEndpoint {
    calls: Connection,
    role: EndpointRole,
    retry_timeout: Duration,
}

/// The role of a side, which decides how errors are explained, and whether it accepts ids.
#[derive(Clone)]
enum EndpointRole {
    /// The cluster that the command connects to; its errors are explained as in every command.
    Cluster,
    /// The server at this address from which stores are copied.
    Source(String),
    /// The server at this address to which stores are copied.
    Target(String),
}

impl OpenfgaEndpoint {
    pub(super) fn source(args: &SourceArgs, retry_timeout: Duration) -> Result<Self, Failure> {
        Ok(Self { calls: args.connect(CALL_TIMEOUT)?, role: EndpointRole::Source(args.from.clone()), retry_timeout })
    }

    pub(super) fn target(args: &TargetArgs, retry_timeout: Duration) -> Result<Self, Failure> {
        Ok(Self { calls: args.connect(CALL_TIMEOUT)?, role: EndpointRole::Target(args.to.clone()), retry_timeout })
    }

    pub(super) fn cluster(connection: &ConnectionArgs, retry_timeout: Duration) -> Result<Self, Failure> {
        Ok(Self {
            calls: crate::destination::marked_as_move(connection).without_store().open(CALL_TIMEOUT)?,
            role: EndpointRole::Cluster,
            retry_timeout,
        })
    }

    /// The same server, whose calls are retried for as long as it is away.
    pub(super) fn never_giving_up(&self) -> Self {
        Self { retry_timeout: Duration::MAX, ..self.clone() }
    }

    /// Whether this is the cluster that the command connects to.
    pub(super) fn is_cluster(&self) -> bool {
        matches!(self.role, EndpointRole::Cluster)
    }

    /// The connection, for the calls about one store that only Quorate has.
    pub(super) fn in_store(&self, store: &str) -> Connection {
        self.calls.in_store(store)
    }

    /// For a cluster: its lineage, and whether only a migration can change `store`.
    pub(super) async fn lineage_and_is_read_only(&self, store: &str) -> Result<(Lineage, bool), Failure> {
        let calls = self.in_store(store);
        let zookie = Zookie::decode(&latest_zookie(&calls).await?);
        let zookie = zookie.map_err(|_| Failure::new("the destination is not a node of Quorate"))?;
        let found = retry(&calls, self.retry_timeout, async |node| node.stores().get_store(GetStoreRequest {}).await);
        Ok((zookie.lineage, found.await?.store.is_some_and(|store| store.only_writer.is_some())))
    }

    /// Whether a store has tuples, or had some as far back as its changes are known.
    pub(super) async fn is_in_use(&self, store: &str) -> Result<bool, Failure> {
        if !self.read(store, String::new()).await?.tuples.is_empty() {
            return Ok(true);
        }
        Ok(!self.changes(store, String::new(), None).await?.changes.is_empty())
    }

    /// Makes the first call. If nobody answers it, the address is more likely wrong than the server away, so this does not
    /// wait for it.
    pub(super) async fn probe(&self) -> Result<(), Failure> {
        let request = ListStoresRequest { page_size: Some(1), ..ListStoresRequest::default() };
        let met = self.calls.call(CallKind::Read, async |node| node.openfga().list_stores(request.clone()).await);
        match met.await {
            Err(error) if error.reached_no_server() => Err(self.explain(error)),
            // The next call repeats or explains what else may fail.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Reads something, with retries after transient errors.
    async fn ask<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(OpenfgaClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.ask_with(CallKind::Read, call).await
    }

    /// Makes a change that may be repeated, with retries after transient errors.
    async fn change<T, F, Answer>(&self, call: F) -> Result<T, CallError>
    where
        F: Fn(OpenfgaClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        self.ask_with(CallKind::KeyedWrite, call).await
    }

    async fn ask_with<T, F, Answer>(&self, kind: CallKind, call: F) -> Result<T, CallError>
    where
        F: Fn(OpenfgaClient) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        let mut budget = RetryBudget::new(self.retry_timeout);
        loop {
            let answer = self.calls.call(kind, async |node| call(node.openfga()).await.map_err(with_grpc_code));
            match answer.await {
                Ok(answer) => return Ok(answer),
                Err(error) if kind == CallKind::Write && error.outcome_unknown() => return Err(error),
                // Existing data conflicts with the call, so a retry would fail too.
                Err(error) if error.code() == Code::Aborted => return Err(error),
                Err(error) => budget.wait(error).await?,
            }
        }
    }

    /// Explains an error. The hints about Quorate would mislead where the other side is another product.
    pub(super) fn explain(&self, error: CallError) -> Failure {
        let (side, address, flag, variable) = match &self.role {
            EndpointRole::Cluster => return error.into(),
            EndpointRole::Source(address) => ("source", address, "--from", "QUORATE_FROM_KEY"),
            EndpointRole::Target(address) => ("target", address, "--to", "QUORATE_TO_KEY"),
        };
        let hint = if error.reached_no_server() {
            format!(
                "is it running, and is this its gRPC address, not the one for HTTP? with TLS write {flag} https://HOST:PORT, \
                 and {flag}-ca for a CA of your own"
            )
        } else if matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied) {
            format!("give the {side}'s preshared key with {flag}-key or {variable}")
        } else if error.code() == Code::Unimplemented {
            "is this the gRPC address of an OpenFGA server?".to_owned()
        } else {
            "repeat the command to continue".to_owned()
        };
        Failure::from(error).at(format_args!("the {side} at {address}")).hint(hint)
    }

    /// Creates the request for a new store or model. It includes the id if the destination accepts ids.
    fn creation_request<T>(&self, message: T, id: &str) -> Request<T> {
        let mut request = Request::new(message);
        // No server assigns an id that cannot be sent in a header.
        if let (EndpointRole::Cluster, Ok(id)) = (&self.role, id.parse()) {
            request.metadata_mut().insert(metadata::NEW_ID, id);
        }
        request
    }

    pub(super) async fn stores(&self) -> Result<Vec<Store>, Failure> {
        let mut stores = Vec::new();
        let mut token = String::new();
        loop {
            let request = ListStoresRequest { page_size: Some(PAGE), continuation_token: token, name: String::new() };
            let request = &request;
            let page = self.ask(|mut it| async move { it.list_stores(request.clone()).await }).await;
            let page = page.map_err(|error| self.explain(error))?;
            stores.extend(page.stores);
            token = page.continuation_token;
            if token.is_empty() {
                return Ok(stores);
            }
        }
    }

    /// Creates a copy of the store, and returns its id.
    pub(super) async fn create_store(&self, store: &Store) -> Result<String, Failure> {
        let request = || self.creation_request(CreateStoreRequest { name: store.name.clone() }, &store.id);
        // If the server assigns the id, a retry would create a second store.
        let kind = if let EndpointRole::Target(_) = self.role { CallKind::Write } else { CallKind::KeyedWrite };
        let created = self.ask_with(kind, |mut it| async move { it.create_store(request()).await }).await;
        created.map(|created| created.id).map_err(|error| self.explain(error))
    }

    /// Returns the models, newest first.
    pub(super) async fn models(&self, store: &str) -> Result<Vec<AuthorizationModel>, Failure> {
        let mut models = Vec::new();
        let mut token = String::new();
        loop {
            let request = ReadAuthorizationModelsRequest {
                store_id: store.to_owned(),
                page_size: Some(MODELS),
                continuation_token: token,
            };
            let request = &request;
            let page = self.ask(|mut it| async move { it.read_authorization_models(request.clone()).await }).await;
            let page = page.map_err(|error| self.explain(error))?;
            models.extend(page.authorization_models);
            token = page.continuation_token;
            if token.is_empty() {
                return Ok(models);
            }
        }
    }

    /// Returns the id of the newest model; empty if there is none.
    pub(super) async fn latest_model(&self, store: &str) -> Result<String, Failure> {
        let request = &ReadAuthorizationModelsRequest {
            store_id: store.to_owned(),
            page_size: Some(1),
            continuation_token: String::new(),
        };
        let page = self.ask(|mut it| async move { it.read_authorization_models(request.clone()).await }).await;
        let newest = page.map_err(|error| self.explain(error))?.authorization_models.into_iter().next();
        Ok(newest.map(|model| model.id).unwrap_or_default())
    }

    /// Writes a copy of the model, and returns its id.
    pub(super) async fn write_model(&self, store: &str, model: &AuthorizationModel) -> Result<String, Failure> {
        let request = || {
            let AuthorizationModel { id, schema_version, type_definitions, conditions } = model.clone();
            let store_id = store.to_owned();
            let request = WriteAuthorizationModelRequest { store_id, type_definitions, schema_version, conditions };
            self.creation_request(request, &id)
        };
        let written = self.change(|mut it| async move { it.write_authorization_model(request()).await }).await;
        let at = format!("model {} of store {store}", model.id);
        let written = written.map_err(|error| self.explain(error).at(format_args!("{at}")))?;
        Ok(written.authorization_model_id)
    }

    pub(super) async fn assertions(&self, store: &str, model: &str) -> Result<Vec<Assertion>, Failure> {
        let request = &ReadAssertionsRequest { store_id: store.to_owned(), authorization_model_id: model.to_owned() };
        let read = self.ask(|mut it| async move { it.read_assertions(request.clone()).await }).await;
        Ok(read.map_err(|error| self.explain(error))?.assertions)
    }

    pub(super) async fn write_assertions(
        &self,
        store: &str,
        model: &str,
        assertions: Vec<Assertion>,
    ) -> Result<(), Failure> {
        let store_id = store.to_owned();
        let authorization_model_id = model.to_owned();
        let request = &WriteAssertionsRequest { store_id, authorization_model_id, assertions };
        let written = self.change(|mut it| async move { it.write_assertions(request.clone()).await }).await;
        written.map(drop).map_err(|error| self.explain(error))
    }

    /// Reads a page of tuples, from `token` on.
    pub(super) async fn read(&self, store: &str, token: String) -> Result<ReadResponse, Failure> {
        self.read_matching(store, None, token).await
    }

    /// The stored tuple with the user, the relation and the object of `tuple`.
    pub(super) async fn read_one(&self, store: &str, tuple: &TupleKey) -> Result<Option<TupleKey>, Failure> {
        let TupleKey { user, relation, object, condition: _ } = tuple.clone();
        let page =
            self.read_matching(store, Some(ReadRequestTupleKey { user, relation, object }), String::new()).await?;
        Ok(page.tuples.into_iter().find_map(|tuple| tuple.key))
    }

    async fn read_matching(
        &self,
        store: &str,
        tuple_key: Option<ReadRequestTupleKey>,
        token: String,
    ) -> Result<ReadResponse, Failure> {
        let request = &ReadRequest {
            store_id: store.to_owned(),
            page_size: Some(PAGE),
            continuation_token: token,
            consistency: ConsistencyPreference::HigherConsistency.into(),
            tuple_key,
        };
        let read = self.ask(|mut it| async move { it.read(request.clone()).await }).await;
        read.map_err(|error| self.explain(error))
    }

    /// Reads a page of changes, from `token` on, or from `start` on if the token is empty.
    pub(super) async fn changes(
        &self,
        store: &str,
        token: String,
        start: Option<Timestamp>,
    ) -> Result<ReadChangesResponse, Failure> {
        let request = &ReadChangesRequest {
            store_id: store.to_owned(),
            page_size: Some(PAGE),
            start_time: start.filter(|_| token.is_empty()),
            continuation_token: token,
            r#type: String::new(),
        };
        let read = self.ask(|mut it| async move { it.read_changes(request.clone()).await }).await;
        read.map_err(|error| self.explain(error))
    }

    /// Writes and deletes tuples. `times` says when each tuple to write was written at the source; only a cluster keeps
    /// these times. Returns the raw error, on which the caller's next step depends.
    pub(super) async fn write(&self, request: &WriteRequest, times: &[Option<Timestamp>]) -> Result<(), CallError> {
        let times = match self.role {
            EndpointRole::Cluster => write_times(times),
            EndpointRole::Source(_) | EndpointRole::Target(_) => None,
        };
        let request = || {
            let mut request = Request::new(request.clone());
            times.iter().for_each(|times| drop(request.metadata_mut().insert(metadata::WRITE_TIMES, times.clone())));
            request
        };
        self.change(|mut it| async move { it.write(request()).await }).await.map(drop)
    }
}

/// The times in the form of the header; `None` if none is known.
fn write_times(times: &[Option<Timestamp>]) -> Option<MetadataValue<Ascii>> {
    let millis = |time: &Timestamp| time.seconds.checked_mul(1_000)?.checked_add(i64::from(time.nanos / 1_000_000));
    let millis = |time: &Option<Timestamp>| time.as_ref().and_then(millis).filter(|millis| *millis >= 0);
    let texts: Vec<String> =
        times.iter().map(|time| millis(time).map(|it| it.to_string()).unwrap_or_default()).collect();
    if texts.iter().all(String::is_empty) { None } else { texts.join(",").parse().ok() }
}

#[cfg(test)]
mod tests {
    use quorate_cli_common::tls::TlsArgs;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    fn source(address: &str) -> OpenfgaEndpoint {
        let address = address.to_owned();
        let calls = Connection::new(std::slice::from_ref(&address), &TlsArgs::default(), None, CALL_TIMEOUT);
        OpenfgaEndpoint {
            calls: calls.expect("an address"),
            role: EndpointRole::Source(address),
            retry_timeout: Duration::from_secs(300),
        }
    }

    #[tokio::test]
    async fn a_port_for_http_is_not_waited_for() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((mut connection, _)) = listener.accept().await {
                let _ = connection.read(&mut [0; 24]).await;
                let _ = connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
                open.push(connection);
            }
        });
        let told = source(&address).probe().await.expect_err("it does not speak gRPC").whole();
        assert!(told.contains("not the one for HTTP") && !told.contains("taken effect"), "{told}");
    }

    #[test]
    fn times_are_sent_in_the_order_of_the_tuples() {
        let time = |seconds, nanos| Some(Timestamp { seconds, nanos });
        let text = |times: &[Option<Timestamp>]| write_times(times).map(|it| it.to_str().expect("text").to_owned());
        assert_eq!(text(&[time(1, 2_000_000), None, time(0, 0)]).as_deref(), Some("1002,,0"));
        assert_eq!((text(&[]), text(&[None, time(-1, 0)])), (None, None));
    }

    /// The error of a call to a server that refuses everything with `number`: in the trailers, as OpenFGA does, or in the
    /// headers.
    async fn refusal(kind: CallKind, number: &'static str, in_trailers: bool) -> CallError {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        tokio::spawn(async move {
            let (connection, _) = listener.accept().await.expect("a client");
            let mut connection = h2::server::handshake(connection).await.expect("HTTP/2");
            while let Some(Ok((_, mut respond))) = connection.accept().await {
                let mut status = http::HeaderMap::new();
                status.insert("grpc-status", http::HeaderValue::from_static(number));
                status.insert("grpc-message", http::HeaderValue::from_static("Internal Server Error"));
                let mut head = http::Response::new(());
                if in_trailers {
                    respond.send_response(head, false).expect("it is open").send_trailers(status).expect("it is open");
                } else {
                    *head.headers_mut() = status;
                    respond.send_response(head, true).expect("it is open");
                }
            }
        });
        let endpoint = OpenfgaEndpoint { retry_timeout: Duration::ZERO, ..source(&address) };
        let call = |mut it: OpenfgaClient| async move { it.list_stores(ListStoresRequest::default()).await };
        endpoint.ask_with(kind, call).await.expect_err("it refuses")
    }

    #[tokio::test]
    async fn an_error_is_known_by_its_number_and_not_by_its_words() {
        for in_trailers in [true, false] {
            for number in ["4000", "4004", "2058"] {
                assert!(refusal(CallKind::Read, number, in_trailers).await.is_transient(), "{number}");
                // What may have been created must not be created again.
                assert!(refusal(CallKind::Write, number, in_trailers).await.outcome_unknown(), "{number}");
            }
            for (number, hint) in
                [("1010", "--from-key"), ("1500", "--from-key"), ("16", "--from-key"), ("2021", "repeat the")]
            {
                let error = refusal(CallKind::Read, number, in_trailers).await;
                assert!(!error.is_transient(), "{number}");
                let text = source("a:1").explain(error).whole();
                assert!(text.contains("the source at a:1") && text.contains(hint), "{text}");
            }
        }
    }
}
