//! The gRPC handlers of `quorate.v1.ConnectorService`, through which connectors send the rows of their *sources*
//! (databases, topics or files whose rows become relationships), and operators manage the sources.
//!
//! Invariant: with the calls for connectors, an API key that is bound (restricted) to sources can access no others. A
//! key that is bound to types can access only sources whose relations are all of these types.

mod convert;

use std::sync::Arc;

use quorate_audit::{AnswerSummary, RequestSummary, SourceRequest};
use quorate_core::model::{Error, ErrorCode, SourceName, TimestampMs, TypeName};
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{Call, IngestResult, ListedSource, RowRemainder, Services, SweepAnswer, WaitForSource};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::connector_service_server::ConnectorService;
use tonic::{Request, Response, Status};

use crate::authzed::call;
use crate::call_info::CallInfo;
use crate::key_binding::binding;
use crate::process_versions::note_connector;
use crate::to_status;

/// Serves the calls for sources.
pub(crate) struct Connectors {
    services: Arc<Services>,
}

impl Connectors {
    pub(crate) fn new(services: Arc<Services>) -> Self {
        Self { services }
    }

    /// The call of a request and the source that it names, if its key may access that source.
    async fn reach<T: Sync>(&self, request: &Request<T>, name: &str) -> Result<(Call, SourceName), Status> {
        let source = named(request, name)?;
        let binding = binding(request)?;
        let call = call(&self.services, request).await?;
        if binding.types().is_some() {
            match self.services.sources.list_sources(call, Some(source.clone())).await {
                Ok(found) => binding.require_all(found.iter().flat_map(owned_types)).map_err(to_status)?,
                // The call itself creates it, or fails.
                Err(error) if error.code == ErrorCode::UnknownSource => {}
                Err(error) => return Err(to_status(error)),
            }
        }
        Ok((call, source))
    }
}

/// The types of the relations that a source owns.
fn owned_types(source: &ListedSource) -> impl Iterator<Item = &TypeName> {
    source.state.relations.iter().map(|owned| &owned.relation.object_type)
}

/// The source that a request names, unless its key is bound to other sources.
fn named<T>(request: &Request<T>, name: &str) -> Result<SourceName, Status> {
    let source = SourceName::new(name).map_err(|error| to_status(error.into()))?;
    let bound = CallInfo::from_extensions(request.extensions()).map_err(to_status)?.sources.as_deref();
    if bound.is_some_and(|bound| !bound.contains(&source)) {
        let message = format!("the key is not bound to the source {source}");
        return Err(to_status(Error::new(ErrorCode::ScopeMissing, message)));
    }
    Ok(source)
}

impl ConnectorService for Connectors {
    async fn register_source(
        &self,
        request: Request<wire::RegisterSourceRequest>,
    ) -> Result<Response<wire::RegisterSourceResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let binding = binding(&request)?;
        let relations = convert::to_relations(call.language, request.into_inner().relations).map_err(to_status)?;
        note_request(|| {
            let relations: Vec<String> = relations.iter().map(ToString::to_string).collect();
            RequestSummary::source(source.as_str(), SourceRequest::Register { relations })
        });
        binding.require_all(relations.iter().map(|relation| &relation.object_type)).map_err(to_status)?;
        let done = self.services.sources.register_source(call, source, relations).await.map_err(to_status)?;
        Ok(Response::new(wire::RegisterSourceResponse { created: done.created, changed: done.changed }))
    }

    async fn remove_source(
        &self,
        request: Request<wire::RemoveSourceRequest>,
    ) -> Result<Response<wire::RemoveSourceResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let keep = request.into_inner().keep_relationships;
        note_request(|| RequestSummary::source(source.as_str(), SourceRequest::Remove { keep_relationships: keep }));
        let removed = self.services.sources.remove_source(call, source, keep).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::SourceRemoved { rows: removed.rows, done: removed.done });
        let done = removed.done;
        let removed_rows = removed.rows;
        let zookie = removed.zookie.encode();
        Ok(Response::new(wire::RemoveSourceResponse { done, removed_rows, zookie }))
    }

    async fn list_sources(
        &self,
        request: Request<wire::ListSourcesRequest>,
    ) -> Result<Response<wire::ListSourcesResponse>, Status> {
        let only = match request.get_ref().source.as_str() {
            "" => None,
            name => Some(SourceName::new(name).map_err(|error| to_status(error.into()))?),
        };
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let is_named = only.is_some();
        let mut sources = self.services.sources.list_sources(call, only).await.map_err(to_status)?;
        if is_named {
            binding.require_all(sources.iter().flat_map(owned_types)).map_err(to_status)?;
        }
        // What a source reports can name its rows.
        sources.retain(|source| owned_types(source).all(|owned| binding.covers(owned.as_str())));
        let sources = sources.into_iter().map(convert::from_source).collect();
        Ok(Response::new(wire::ListSourcesResponse { sources }))
    }

    async fn wait_for_source(
        &self,
        request: Request<wire::WaitForSourceRequest>,
    ) -> Result<Response<wire::WaitForSourceResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let wire::WaitForSourceRequest { source, version, position_only } = request.into_inner();
        let source = SourceName::new(&source).map_err(|error| to_status(error.into()))?;
        let wait = WaitForSource { source, version, position_only };
        let zookie = self.services.sources.wait_for_source(call, wait).await.map_err(to_status)?;
        Ok(Response::new(wire::WaitForSourceResponse { zookie: zookie.encode() }))
    }

    async fn set_max_silence(
        &self,
        request: Request<wire::SetMaxSilenceRequest>,
    ) -> Result<Response<wire::SetMaxSilenceResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let wire::SetMaxSilenceRequest { source: _, max_silence_ms, clear } = request.into_inner();
        note_request(|| RequestSummary::source(source.as_str(), SourceRequest::MaxSilence { max_silence_ms, clear }));
        if clear && max_silence_ms > 0 {
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, "set either max_silence_ms or clear")));
        }
        let setting = (!clear).then_some(max_silence_ms);
        let max_silence_ms = self.services.sources.set_max_silence(call, source, setting).await.map_err(to_status)?;
        Ok(Response::new(wire::SetMaxSilenceResponse { max_silence_ms }))
    }

    async fn open_source(
        &self,
        request: Request<wire::OpenSourceRequest>,
    ) -> Result<Response<wire::OpenSourceResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        note_connector(&request, source.as_str(), &request.get_ref().holder);
        let open = convert::to_open(call.language, source, request.into_inner()).map_err(to_status)?;
        note_request(|| {
            let request = SourceRequest::Open { holder: open.holder.clone(), take_over: open.take_over };
            RequestSummary::source(open.source.as_str(), request)
        });
        let source = open.source.clone();
        let opened = self.services.sources.open_source(call, open).await.map_err(to_status)?;
        let job = self.services.jobs.of_source(call.store, &source).map_err(to_status)?;
        Ok(Response::new(convert::from_opened(opened, self.services.jobs.is_available(), job)))
    }

    async fn release_source(
        &self,
        request: Request<wire::ReleaseSourceRequest>,
    ) -> Result<Response<wire::ReleaseSourceResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let wire::ReleaseSourceRequest { source: _, epoch, holder } = request.into_inner();
        note_request(|| RequestSummary::source(source.as_str(), SourceRequest::Session { holder: holder.clone() }));
        let session = convert::to_session(epoch, holder);
        let released = self.services.sources.release_source(call, source, session).await.map_err(to_status)?;
        Ok(Response::new(wire::ReleaseSourceResponse { released }))
    }

    async fn ingest(&self, request: Request<wire::IngestRequest>) -> Result<Response<wire::IngestResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let binding = binding(&request)?;
        note_connector(&request, source.as_str(), &request.get_ref().holder);
        let &wire::IngestRequest { max_silence_ms, no_grant_is_missing, .. } = request.get_ref();
        let current_at = Some(request.get_ref().current_at_ms).filter(|time| *time > 0).map(TimestampMs);
        let mark = convert::to_mark(request.get_ref().job).map_err(to_status)?;
        let (ingest, remainders) = convert::to_ingest(call, source.clone(), request.into_inner()).map_err(to_status)?;
        let session = ingest.session.clone();
        note_request(|| {
            RequestSummary::source(ingest.source.as_str(), SourceRequest::Ingest { rows: ingest.changes.len() })
        });
        // The source may have got further relations since it was looked up.
        let given = ingest.changes.iter().flat_map(|change| change.state.tuples());
        let given = given.chain(remainders.values().flat_map(RowRemainder::tuples));
        binding.require_all(given.map(|tuple| &tuple.key.resource.object_type)).map_err(to_status)?;
        let is_choice_accepted = match max_silence_ms {
            Some(chosen) => {
                let choosing = self.services.sources.choose_max_silence(call, source.clone(), session.clone(), chosen);
                choosing.await.map_err(to_status)?
            }
            None => false,
        };
        let ingested =
            self.services.sources.ingest_with_remainders(call, ingest, remainders, mark).await.map_err(to_status)?;
        let cluster_time = if matches!(ingested, IngestResult::Stored { .. }) {
            self.services.sources.report_current(call, source, session, current_at, no_grant_is_missing).await
        } else {
            None
        };
        Ok(Response::new(convert::from_ingested(
            ingested,
            cluster_time,
            is_choice_accepted,
            self.services.jobs.is_available(),
        )))
    }

    async fn begin_reconcile(
        &self,
        request: Request<wire::BeginReconcileRequest>,
    ) -> Result<Response<wire::BeginReconcileResponse>, Status> {
        use wire::begin_reconcile_response::Result as Answer;
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let wire::BeginReconcileRequest { source: _, epoch, holder, position } = request.into_inner();
        note_request(|| RequestSummary::source(source.as_str(), SourceRequest::Session { holder: holder.clone() }));
        let session = convert::to_session(epoch, holder);
        let begun = self.services.sources.begin_reconcile(call, source, session, position).await.map_err(to_status)?;
        let result = match begun {
            Ok(rows) => Answer::Begun(wire::ReconcileBegun { rows }),
            Err(session) => Answer::Lost(convert::from_session(session)),
        };
        Ok(Response::new(wire::BeginReconcileResponse { result: Some(result) }))
    }

    async fn sweep(&self, request: Request<wire::SweepRequest>) -> Result<Response<wire::SweepResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let sweep = convert::to_sweep(source, request.into_inner());
        note_request(|| {
            let request = SourceRequest::Sweep { share: sweep.share, confirmed: sweep.confirmed };
            RequestSummary::source(sweep.source.as_str(), request)
        });
        let answer = self.services.sources.sweep(call, sweep).await.map_err(to_status)?;
        if let SweepAnswer::Swept(swept) = &answer {
            note_answer(|| AnswerSummary::Swept {
                rows: swept.removed_rows,
                relationships: swept.removed_relationships,
                done: swept.done,
            });
        }
        Ok(Response::new(convert::from_sweep(answer)))
    }

    async fn confirm_sweep(
        &self,
        request: Request<wire::ConfirmSweepRequest>,
    ) -> Result<Response<wire::ConfirmSweepResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        note_request(|| RequestSummary::source(source.as_str(), None));
        let confirmed = self.services.sources.confirm_sweep(call, source).await.map_err(to_status)?;
        Ok(Response::new(wire::ConfirmSweepResponse { confirmed }))
    }

    async fn read_source_rows(
        &self,
        request: Request<wire::ReadSourceRowsRequest>,
    ) -> Result<Response<wire::ReadSourceRowsResponse>, Status> {
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let read = convert::to_read(source, request.into_inner()).map_err(to_status)?;
        let is_by_keys = !read.named.is_empty();
        let page = self.services.sources.read_source_rows(call, read).await.map_err(to_status)?;
        Ok(Response::new(convert::from_page(page, is_by_keys)))
    }

    async fn retry_rows(
        &self,
        request: Request<wire::RetryRowsRequest>,
    ) -> Result<Response<wire::RetryRowsResponse>, Status> {
        const TABLE: &str = "a row's key needs its table; name the table, too";
        let (call, source) = self.reach(&request, &request.get_ref().source).await?;
        let wire::RetryRowsRequest { source: _, table, key } = request.into_inner();
        if table.is_empty() && !key.is_empty() {
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, TABLE)));
        }
        note_request(|| RequestSummary::source(source.as_str(), SourceRequest::Retry { table: table.clone() }));
        let given = |text: String| if text.is_empty() { None } else { Some(text) };
        let retried =
            self.services.sources.retry_rows(call, source, given(table), given(key)).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::RowsRetried { applied: retried.applied, handed_back: retried.handed_back });
        let applied = retried.applied;
        let handed_back = retried.handed_back;
        Ok(Response::new(wire::RetryRowsResponse { applied, handed_back }))
    }
}
