//! The gRPC handlers of `quorate.v1.SchemaShadowService`: start, stop and report a *shadow* test, which evaluates live
//! checks again under a second schema without affecting clients.

use std::sync::Arc;

use quorate_audit::{AdminRequest, AnswerSummary};
use quorate_convert::{ExplanationForm, ExplanationRecipient, to_check_items};
use quorate_core::model::{Error, ErrorCode};
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{
    ClusterAdmin, DecisionChange, Difference, DifferenceCount, OtherSchema, RolloutShare, Services, ShadowReport,
    ShadowSchema,
};
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::other_schema::Schema;
use quorate_wire::quorate::v1::schema_shadow_service_server::SchemaShadowService;
use tonic::{Request, Response, Status};

use crate::authzed::{call, from_answered, read_call, to_consistency};
use crate::key_binding::{binding, require_checks};
use crate::to_status;

/// Serves shadow schemas, with which checks are tried.
pub(crate) struct Shadows {
    services: Arc<Services>,
    cluster: Arc<dyn ClusterAdmin>,
}

impl Shadows {
    pub(crate) fn new(services: Arc<Services>, cluster: Arc<dyn ClusterAdmin>) -> Self {
        Self { services, cluster }
    }
}

impl SchemaShadowService for Shadows {
    async fn start_shadow(
        &self,
        request: Request<wire::StartShadowRequest>,
    ) -> Result<Response<wire::StartShadowResponse>, Status> {
        const SHARE: &str = "share is in hundredths of a percent: use 1 to 10000";
        let call = call(&self.services, &request).await?;
        let wire::StartShadowRequest { schema, share } = request.into_inner();
        let other = to_other(schema).map_err(to_status)?;
        let share = RolloutShare::new(share).filter(|share| *share != RolloutShare::NONE);
        let share = share.ok_or_else(|| to_status(Error::new(ErrorCode::InvalidArgument, SHARE)))?;
        note_request(|| AdminRequest::Shadow { shadow: name_of(&other), share: share.to_string() });
        let tried = self.services.shadows.start_shadow(call, other, share).await.map_err(to_status)?;
        Ok(Response::new(wire::StartShadowResponse { shadow: Some(from_tried(tried)) }))
    }

    async fn stop_shadow(
        &self,
        request: Request<wire::StopShadowRequest>,
    ) -> Result<Response<wire::StopShadowResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let stopped = self.services.shadows.stop_shadow(call).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::ShadowStopped { stopped: stopped.as_ref().map(|tried| tried.name.clone()) });
        Ok(Response::new(wire::StopShadowResponse { shadow: stopped.map(from_tried) }))
    }

    async fn get_shadow(
        &self,
        request: Request<wire::GetShadowRequest>,
    ) -> Result<Response<wire::GetShadowResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let ShadowReport { tried, compared, dropped, differences } =
            self.services.shadows.shadow_report(call).await.map_err(to_status)?;
        let status = self.cluster.status().await.map_err(to_status)?;
        let node =
            |member: wire::Member| wire::ShadowNode { node_id: member.node_id, client_address: member.client_address };
        Ok(Response::new(wire::GetShadowResponse {
            shadow: tried.map(from_tried),
            node_id: status.node_id,
            nodes: status.members.into_iter().map(node).collect(),
            compared,
            dropped,
            differences: differences.into_iter().map(from_count).collect(),
        }))
    }

    async fn list_shadow_differences(
        &self,
        request: Request<wire::ListShadowDifferencesRequest>,
    ) -> Result<Response<wire::ListShadowDifferencesResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let recipient =
            ExplanationRecipient { binding: &binding, form: ExplanationForm::from_metadata(request.metadata()) };
        let differences = self.services.shadows.shadow_differences(call).await.map_err(to_status)?;
        let differences = differences.into_iter().map(|difference| from_difference(0, difference, recipient)).collect();
        Ok(Response::new(wire::ListShadowDifferencesResponse { differences }))
    }

    async fn check_under_schema(
        &self,
        request: Request<wire::CheckUnderSchemaRequest>,
    ) -> Result<Response<wire::CheckUnderSchemaResponse>, Status> {
        let (call, request) = read_call(&self.services, request, |message| &mut message.consistency).await?;
        let binding = binding(&request)?;
        let recipient =
            ExplanationRecipient { binding: &binding, form: ExplanationForm::from_metadata(request.metadata()) };
        let wire::CheckUnderSchemaRequest { schema, consistency, items } = request.into_inner();
        let other = to_other(schema).map_err(to_status)?;
        let consistency = to_consistency(consistency).map_err(to_status)?;
        let items = to_check_items(call.language, &items).map_err(to_status)?;
        require_checks(&binding, &items).map_err(to_status)?;
        let compared =
            self.services.shadows.compare_checks(call, &consistency, other, items).await.map_err(to_status)?;
        let differences =
            compared.differences.into_iter().map(|(at, difference)| from_difference(at, difference, recipient));
        Ok(Response::new(wire::CheckUnderSchemaResponse {
            differences: differences.collect(),
            unanswered: u32::try_from(compared.unanswered).unwrap_or(u32::MAX),
            zookie: compared.zookie.encode(),
        }))
    }
}

fn to_other(other: Option<wire::OtherSchema>) -> Result<OtherSchema, Error> {
    const WHICH: &str = "choose a schema: give the id of a version, or the text of a schema";
    let wire::OtherSchema { schema, name } = other.unwrap_or_default();
    match schema {
        Some(Schema::Version(id)) => Ok(OtherSchema::Version(id.parse()?)),
        Some(Schema::Text(text)) => Ok(OtherSchema::Text { name, text }),
        None => Err(Error::new(ErrorCode::InvalidArgument, WHICH)),
    }
}

fn name_of(other: &OtherSchema) -> String {
    match other {
        OtherSchema::Version(id) => id.to_string(),
        OtherSchema::Text { name, .. } => name.chars().take(200).collect(),
    }
}

fn from_tried(ShadowSchema { name, share, since }: ShadowSchema) -> wire::Shadow {
    wire::Shadow { name, share: share.hundredths().into(), since: since.index() }
}

fn from_would(would: DecisionChange) -> wire::Would {
    match would {
        DecisionChange::Allow => wire::Would::Allow,
        DecisionChange::Deny => wire::Would::Deny,
        DecisionChange::Depend => wire::Would::BeConditional,
        DecisionChange::Fail => wire::Would::Fail,
    }
}

fn from_count(DifferenceCount { object_type, permission, would, checks }: DifferenceCount) -> wire::ShadowCount {
    let object_type = object_type.to_string();
    let permission = permission.to_string();
    wire::ShadowCount { object_type, permission, would: from_would(would).into(), checks }
}

fn from_difference(
    position: usize,
    difference: Difference,
    recipient: ExplanationRecipient<'_>,
) -> wire::SchemaDifference {
    let Difference { would, item, answered, tried, zookie } = difference;
    wire::SchemaDifference {
        would: from_would(would).into(),
        answered: Some(from_answered(&item, answered, recipient)),
        tried: Some(from_answered(&item, tried, recipient)),
        zookie: zookie.encode(),
        position: u32::try_from(position).unwrap_or(u32::MAX),
    }
}
