//! The gRPC handlers of `quorate.v1.EdgeService`, which feeds, lists and waits for enforcement points. A *point* is a
//! process, such as an edge (Quorate's sidecar), that answers checks from its own partial replica.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::Extensions;
use quorate_audit::AdminRequest;
use quorate_convert::{
    Zookie, from_suspension_update, from_tuple, require_supported_point, to_predecessor, to_questions,
};
use quorate_core::model::{
    EnforcementMode, EnforcementModes, Error, ErrorCode, Floor, Floors, PointName, Revision, RolloutBy, RolloutShare,
    SilenceLimit, TypeEnforcementMode, TypeName, TypeRelation,
};
use quorate_io::detach_stream;
use quorate_runtime::request_attributes::note_request;
use quorate_service::{
    Follow, FollowedSchema, FollowedSilences, Lineage, NewPoint, PointEvent, PointLimits, PointMessage, PointPosition,
    Services,
};
use quorate_wire::CallMessage;
use quorate_wire::metadata;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::edge_service_server::EdgeService;
use quorate_wire::quorate::v1::follow_request::Message as RequestMessage;
use quorate_wire::quorate::v1::follow_response::Message;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::Handlers;
use super::consistency::from_floor;
use crate::authzed::{call, from_update};
use crate::call_info::CallInfo;
use crate::headers::awaits;
use crate::key_binding::binding;
use crate::to_status;

/// The maximum number of missing points named in one answer.
const NAMES: usize = 100;

/// Serves enforcement points, and clients that wait for them.
impl EdgeService for Handlers {
    type FollowStream = BoxStream<'static, Result<wire::FollowResponse, Status>>;

    async fn follow(
        &self,
        request: Request<Streaming<wire::FollowRequest>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        const FIRST: &str = "the first message of an enforcement point must be its scope";
        let call = call(&self.services, &request).await?;
        let bounds = point_limits(request.extensions())?;
        let keeps_to_scope = keeps_to_scope(request.metadata())?;
        let (headers, _, mut requests) = request.into_parts();
        let Some(RequestMessage::Scope(scope)) = requests.message().await?.and_then(|first| first.message) else {
            return Err(to_status(Error::new(ErrorCode::InvalidArgument, FIRST)));
        };
        require_supported_point(&headers, &scope).map_err(to_status)?;
        let questions = to_questions(call.language, scope.questions).map_err(to_status)?;
        let held = scope.held.map(|held| PointPosition {
            lineage: Lineage(held.lineage),
            index: Revision::new(held.index),
            history_hash: held.history_hash,
        });
        let follow = Follow { questions, held, bounds, keeps_to_scope, knows_additions: scope.knows_additions };
        // A point that disconnects in the middle has made no error.
        let requests = requests.take_while(|request| std::future::ready(request.is_ok()));
        let requests = requests.filter_map(|request| std::future::ready(request.ok())).map(to_point_message).boxed();
        let events = self.services.enforcement.follow(call, follow, requests).await.map_err(to_status)?;
        let services = Arc::clone(&self.services);
        let responses = events.map(move |event| from_event(&services, event?));
        let responses = responses.map(|response| response.map_err(to_status));
        Ok(detach_stream(Response::new(responses.boxed()), CallMessage::into_bytes))
    }

    async fn list_points(
        &self,
        request: Request<wire::ListPointsRequest>,
    ) -> Result<Response<wire::ListPointsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let list = self.services.enforcement.list_points(call).await.map_err(to_status)?;
        let modes = from_modes(&list.modes).modes;
        Ok(Response::new(wire::ListPointsResponse { points: list.points, index: list.index.index(), modes }))
    }

    async fn set_point_mode(
        &self,
        request: Request<wire::SetPointModeRequest>,
    ) -> Result<Response<wire::SetPointModeResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let binding = binding(&request)?;
        let request = request.into_inner();
        let resource_type = TypeName::of(call.language, &request.resource_type);
        let resource_type = resource_type.map_err(|error| to_status(error.into()))?;
        let setting = to_setting(request.mode(), request.share).map_err(to_status)?;
        note_request(|| {
            let mode = setting.map_or_else(|| "default".to_owned(), |it| format!("{} for {}", it.mode, it.share));
            AdminRequest::PointMode { r#type: resource_type.as_str().to_owned(), mode }
        });
        binding.require(&resource_type).map_err(to_status)?;
        let zookie = self.services.enforcement.set_point_mode(call, resource_type, setting).await.map_err(to_status)?;
        let response = Response::new(wire::SetPointModeResponse { zookie: zookie.encode() });
        awaits.wait_and_answer(&self.services, call, zookie, response).await
    }

    async fn remove_point(
        &self,
        request: Request<wire::RemovePointRequest>,
    ) -> Result<Response<wire::RemovePointResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let instance = request.into_inner().instance;
        note_request(|| AdminRequest::RemovePoint { point: format!("{instance:016x}") });
        self.services.enforcement.remove_point(call, instance).await.map_err(to_status)?;
        Ok(Response::new(wire::RemovePointResponse {}))
    }

    async fn wait_enforced(
        &self,
        request: Request<wire::WaitEnforcedRequest>,
    ) -> Result<Response<wire::WaitEnforcedResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let zookie = Zookie::decode(&request.into_inner().zookie).map_err(|error| to_status(error.into()))?;
        let found = self.services.enforcement.enforced_afterwards(call, zookie).await.map_err(to_status)?;
        Ok(Response::new(wire::WaitEnforcedResponse {
            enforced: found.enforced,
            missing_count: u32::try_from(found.missing.len()).unwrap_or(u32::MAX),
            missing: found.missing.iter().take(NAMES).map(ToString::to_string).collect(),
            unawaited_count: u32::try_from(found.unawaited.len()).unwrap_or(u32::MAX),
            unawaited: found.unawaited.iter().take(NAMES).map(ToString::to_string).collect(),
            missing_nodes: found.missing_nodes.iter().map(|id| id.0).collect(),
            max_node_wait_ms: millis(found.max_node_wait),
        }))
    }

    async fn digest_scope(
        &self,
        request: Request<wire::DigestScopeRequest>,
    ) -> Result<Response<wire::DigestScopeResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let bounds = point_limits(request.extensions())?;
        let wire::DigestScopeRequest { questions, index } = request.into_inner();
        let questions = to_questions(call.language, questions).map_err(to_status)?;
        let digest = self.services.enforcement.digest_scope(call, questions, Revision::new(index), &bounds).await;
        let digest = digest.map_err(to_status)?;
        let sum = digest.to_bytes().to_vec();
        let relationships = digest.relationships();
        Ok(Response::new(wire::DigestScopeResponse { digest: sum, relationships }))
    }
}

/// The bounds that a request's key sets for its enforcement points.
fn point_limits(extensions: &Extensions) -> Result<PointLimits, Status> {
    let called = CallInfo::from_extensions(extensions).map_err(to_status)?;
    let of_key = called.points.as_ref().clone();
    let key = called.key.as_deref().unwrap_or_default().into();
    Ok(PointLimits { key, types: of_key.types, most: of_key.max_points })
}

/// Whether a point declares with its stream that it keeps to its scope.
fn keeps_to_scope(metadata: &MetadataMap) -> Result<bool, Status> {
    const MESSAGE: &str = "quorate-keeps-to-scope has one value: true";
    match metadata.get(metadata::KEEPS_TO_SCOPE).map(|value| value.as_bytes()) {
        None => Ok(false),
        Some(b"true") => Ok(true),
        Some(_) => Err(to_status(Error::new(ErrorCode::InvalidArgument, MESSAGE))),
    }
}

fn to_setting(mode: wire::PointMode, share: u32) -> Result<Option<TypeEnforcementMode>, Error> {
    let mode = match mode {
        wire::PointMode::Unspecified => return Ok(None),
        wire::PointMode::Off => EnforcementMode::Off,
        wire::PointMode::Shadow => EnforcementMode::Shadow,
        wire::PointMode::Enforce => EnforcementMode::Enforce,
    };
    let share = RolloutShare::new(share).ok_or_else(|| {
        let message = format!("the share is {share} hundredths of a percent, but the limit is 10000");
        Error::new(ErrorCode::InvalidArgument, message)
    })?;
    Ok(Some(TypeEnforcementMode { mode, share }))
}

fn from_modes(modes: &EnforcementModes) -> wire::PointModes {
    let mode = |(resource_type, setting): (&TypeName, &TypeEnforcementMode)| {
        let mode = match setting.mode {
            EnforcementMode::Off => wire::PointMode::Off,
            EnforcementMode::Shadow => wire::PointMode::Shadow,
            EnforcementMode::Enforce => wire::PointMode::Enforce,
        };
        let share = setting.share.hundredths().into();
        wire::TypeMode { resource_type: resource_type.to_string(), mode: mode.into(), share }
    };
    wire::PointModes { index: modes.since.index(), modes: modes.by_type.iter().map(mode).collect() }
}

fn to_point_message(request: wire::FollowRequest) -> Result<PointMessage, Error> {
    const SECOND: &str = "an enforcement point can send its scope only once; start a new stream to change it";
    const EMPTY: &str = "a message of the enforcement point is empty, or from a newer version";
    match request.message {
        Some(RequestMessage::Register(point)) => Ok(PointMessage::Register(NewPoint {
            instance: point.instance,
            name: PointName::new(&point.name)?,
            successor_of: to_predecessor(&point),
            version: point.version,
            is_in_shadow_mode: point.shadow,
            max_staleness: NonZeroU64::new(point.max_staleness_ms).map(|age| Duration::from_millis(age.get())),
        })),
        Some(RequestMessage::Renew(wire::RenewLease { number, confirmed, clock_jump_ms })) => {
            Ok(PointMessage::Renew { number, confirmed, clock_jump_ms })
        }
        Some(RequestMessage::Confirm(confirm)) => Ok(PointMessage::Confirm(confirm.confirmed)),
        Some(RequestMessage::Leave(wire::LeavePoints {})) => Ok(PointMessage::Leave),
        Some(RequestMessage::Received(received)) => Ok(PointMessage::Received(received.batches)),
        Some(RequestMessage::Scope(_)) => Err(Error::new(ErrorCode::InvalidArgument, SECOND)),
        None => Err(Error::new(ErrorCode::InvalidArgument, EMPTY)),
    }
}

fn from_event(services: &Services, event: PointEvent) -> Result<wire::FollowResponse, Error> {
    let hash = |index| services.watches.history_hash(index);
    let message = match event {
        PointEvent::Following { lineage, store, continues } => {
            Message::Following(wire::Following { lineage: lineage.0, store: store.get(), continues })
        }
        PointEvent::Schema(schema) => Message::Schema(from_schema(hash(schema.index)?, schema)),
        PointEvent::Relationships(rows) => Message::Relationships(wire::FollowedRelationships {
            relationships: rows.iter().map(|row| from_tuple(&row.tuple)).collect(),
            written_at: rows.iter().map(|row| row.written_at.index()).collect(),
        }),
        PointEvent::Loaded { index, time } => {
            Message::Loaded(wire::Loaded { index: index.index(), time_ms: time.0, history_hash: hash(index)? })
        }
        PointEvent::Changes { index, updates } => {
            let updates = updates.iter().map(from_update).collect();
            Message::Changes(wire::FollowedChanges { index: index.index(), updates, history_hash: hash(index)? })
        }
        PointEvent::Progress { index, time } => {
            Message::Progress(wire::Progress { index: index.index(), time_ms: time.0, history_hash: hash(index)? })
        }
        PointEvent::Registered { instance, at, lease, max_staleness } => {
            let lease_ms = u32::try_from(lease.as_millis()).unwrap_or(u32::MAX);
            let max_staleness_ms = max_staleness.map_or(0, millis);
            Message::Registered(wire::Registered { instance, registered_at: at.index(), lease_ms, max_staleness_ms })
        }
        PointEvent::Granted { number, fresh, ceiling, clock } => {
            let (fresh_index, age_ms) = fresh.map_or((0, 0), |(index, age)| (index.index(), millis(age) + 1));
            let ceiling_ms = ceiling.map_or(0, millis);
            let clock_ms = clock.map_or(0, |time| time.0);
            Message::Granted(wire::LeaseGranted { number, lease_ms: 0, fresh_index, age_ms, ceiling_ms, clock_ms })
        }
        PointEvent::Modes(modes) => Message::Modes(from_modes(&modes)),
        PointEvent::Floors(floors, silences) => Message::Floors(from_floors(&floors, &silences)),
        PointEvent::Suspensions(update) => Message::Suspensions(wire::PointSuspensions {
            history_hash: hash(update.index)?,
            ..from_suspension_update(&update)
        }),
        PointEvent::Evicted { reason, discard } => Message::Fenced(wire::Fenced { reason, discard }),
    };
    Ok(wire::FollowResponse { message: Some(message) })
}

/// The substitutes come last: of two floors for one type, a point keeps the later one.
fn from_floors(floors: &Floors, silences: &FollowedSilences) -> wire::PointFloors {
    let relation = |owned: &TypeRelation| wire::FollowedRelation {
        resource_type: owned.object_type.to_string(),
        relation: owned.relation.to_string(),
    };
    let limit = |limit: &SilenceLimit| wire::PointSilenceLimit {
        source: limit.source.to_string(),
        relations: limit.relations.iter().map(relation).collect(),
        max_silence_ms: limit.max_silence_ms,
        counted_from_ms: limit.counted_from.0,
        resumed_at: limit.resumed_at.index(),
    };
    let substitutes = silences.substituted_types.iter().map(|name| from_floor(name, Floor::FullyConsistent));
    wire::PointFloors {
        index: floors.version.index(),
        floors: floors.by_type.iter().map(|(name, floor)| from_floor(name, *floor)).chain(substitutes).collect(),
        silence_limits: silences.limits.iter().map(limit).collect(),
        substitute_floors: u32::try_from(silences.substituted_types.len()).unwrap_or(u32::MAX),
        lost_zookies: silences.lost_zookies.clone(),
    }
}

/// Converts a duration to milliseconds, rounded down.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX - 1)
}

fn from_schema(history_hash: u64, schema: FollowedSchema) -> wire::FollowedSchema {
    let rollout = schema.rollout.map(|(rollout, text)| wire::FollowedRollout {
        version: rollout.version.to_string(),
        by_resource: rollout.by == RolloutBy::Resource,
        share: rollout.share.hundredths().into(),
        started_at: rollout.started_at.index(),
        schema: text.as_ref().to_owned(),
    });
    let relations = schema.relations.into_iter().map(|(resource_type, relation)| wire::FollowedRelation {
        resource_type: resource_type.to_string(),
        relation: relation.to_string(),
    });
    wire::FollowedSchema {
        index: schema.index.index(),
        written_at: schema.written_at.index(),
        schema: schema.text.as_ref().to_owned(),
        language: schema.language.name().to_owned(),
        rollout,
        reloads: schema.reloads,
        adds: schema.adds,
        relations: relations.collect(),
        history_hash,
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Language, StoreName};
    use quorate_service::testing::{self, TestNode};
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn a_mode_is_for_a_type_as_the_language_of_its_store_has_it() {
        let (_, services) = TestNode::start();
        let name = StoreName::new("wiki").expect("valid");
        services.stores.create_store(testing::call(), name, Language::Openfga).await.expect("a new name");
        let edge = Handlers { services };
        for (store, resource_type, expected) in [
            ("default", "document", Ok(())),
            ("default", "Document", Err(Code::InvalidArgument)),
            ("wiki", "Document", Ok(())),
            ("wiki", "a b", Err(Code::InvalidArgument)),
        ] {
            let mut request = Request::new(wire::SetPointModeRequest {
                resource_type: resource_type.to_owned(),
                mode: wire::PointMode::Shadow.into(),
                share: 10_000,
            });
            request.metadata_mut().insert("quorate-store", store.parse().expect("plain text"));
            request.extensions_mut().insert(CallInfo::unlimited());
            let set = edge.set_point_mode(request).await;
            assert_eq!(set.map(drop).map_err(|status| status.code()), expected, "{resource_type} in {store}");
        }
    }
}
