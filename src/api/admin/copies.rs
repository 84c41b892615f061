//! The calls of `quorate.v1.StoreService` between a primary, its read-only copy in another cluster, and their migration.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_audit::RequestSummary;
use quorate_convert::to_stored_tuple;
use quorate_core::model::{Error, ErrorCode, TupleUpdate, UpdateKind};
use quorate_io::detach_stream;
use quorate_runtime::request_attributes::note_request;
use quorate_service::{CopySummary, Services, Watch, WatchKinds, WatchStart, WriteTuples};
use quorate_wire::CallMessage;
use quorate_wire::authzed::v1::RelationshipUpdate;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::copy_step::Content;
use quorate_wire::quorate::v1::write_copy_request::Action;
use tonic::{Request, Response, Status};

use crate::audit::summary;
use crate::authzed::call;
use crate::call_info::CallInfo;
use crate::problems::ProblemKind;
use crate::to_status;

/// The most copies that the status names as problems, and the most that it names in notices.
const NAMED_COPIES: usize = 20;

pub(super) type StoreChanges = BoxStream<'static, Result<wire::WatchStoreResponse, Status>>;

fn may_copy_suspensions<T>(request: &Request<T>) -> bool {
    request.extensions().get::<CallInfo>().is_some_and(|called| called.may_copy_suspensions)
}

pub(super) async fn watch_store(
    services: &Services,
    request: Request<wire::WatchStoreRequest>,
) -> Result<Response<StoreChanges>, Status> {
    let call = call(services, &request).await?;
    let may_list = may_copy_suspensions(&request);
    let request = request.into_inner();
    note_request(|| {
        let start = request.after.as_ref().map_or(WatchStart::Now, |after| WatchStart::After(after.zookie.clone()));
        let kinds = WatchKinds { schema: true, checkpoints: true };
        summary::watch(&Watch { start, object_types: Vec::new(), filters: Vec::new(), kinds })
    });
    let events = services.stores.watch_store(call, request, may_list).await.map_err(to_status)?;
    let responses = events.map(|event| event.map_err(to_status));
    Ok(detach_stream(Response::new(responses.boxed()), CallMessage::into_bytes))
}

pub(super) async fn write_copy(
    services: &Services,
    request: Request<wire::WriteCopyRequest>,
) -> Result<Response<wire::WriteCopyResponse>, Status> {
    const SUSPENSIONS: &str = "the step changes suspensions, and the key lacks the scope `suspend`";
    let call = call(services, &request).await?;
    let may_suspend = may_copy_suspensions(&request);
    let mut request = request.into_inner();
    if let Some(Action::Step(step)) = &mut request.action {
        match &mut step.content {
            Some(Content::Suspensions(_)) if !may_suspend => {
                return Err(to_status(Error::new(ErrorCode::ScopeMissing, SUSPENSIONS)));
            }
            Some(Content::Complete(mark)) if !may_suspend => mark.clear(),
            Some(Content::Schema(text)) => note_request(|| summary::schema(text, None)),
            Some(Content::Relationships(relationships)) => note_request(|| as_write(relationships)),
            _ => {}
        }
    }
    services.stores.write_copy(call, request).await.map(Response::new).map_err(to_status)
}

pub(super) async fn report_copy(
    services: &Services,
    request: Request<wire::ReportCopyRequest>,
) -> Result<Response<wire::ReportCopyResponse>, Status> {
    const CONTENT: &str = "a report has no content; call WriteCopy";
    let call = call(services, &request).await?;
    let wire::ReportCopyRequest { step, current_at_ms } = request.into_inner();
    if step.as_ref().is_some_and(|step| step.content.is_some()) {
        return Err(to_status(Error::new(ErrorCode::InvalidArgument, CONTENT)));
    }
    let action = Some(step.map_or(Action::CurrentAtMs(current_at_ms), Action::Step));
    let written = services.stores.write_copy(call, wire::WriteCopyRequest { action }).await.map_err(to_status)?;
    Ok(Response::new(wire::ReportCopyResponse { zookie: written.zookie, time_ms: written.time_ms }))
}

/// The audit log has a step's relationships in the form of a write.
fn as_write(relationships: &wire::CopiedRelationships) -> RequestSummary {
    let to_update = |update: &RelationshipUpdate| {
        let kind = if update.operation() == Operation::Delete { UpdateKind::Delete } else { UpdateKind::Touch };
        Some(TupleUpdate { kind, tuple: to_stored_tuple(update.relationship.clone()?).ok()? })
    };
    let updates = relationships.updates.iter().filter_map(to_update).collect();
    summary::write(&WriteTuples { updates, ..WriteTuples::default() })
}

/// The problems of the copies that do not follow their sources, and a notice for each of the others.
pub(super) fn findings(copies: &[CopySummary]) -> (Vec<wire::Problem>, Vec<wire::Problem>) {
    let finding = |CopySummary { store, position, age_ms, is_being_filled, is_stalled }: &CopySummary| {
        let position = position.map(|index| format!(" is at index {index} of its primary, and")).unwrap_or_default();
        let age = match age_ms {
            _ if *is_being_filled => "answers no query until it is filled".to_owned(),
            Some(age) => format!("was current {} s ago", age / 1000),
            None => "is not known to be current".to_owned(),
        };
        let message = format!("the read-only store {}{position} {age}", store.name);
        if *is_stalled {
            ProblemKind::CopyStalled.about_cluster(message + ": is its migration running, and is its source up?")
        } else {
            ProblemKind::CopyFollows.about_cluster(message)
        }
    };
    let named =
        |is_stalled| copies.iter().filter(|it| it.is_stalled == is_stalled).take(NAMED_COPIES).map(finding).collect();
    (named(true), named(false))
}
