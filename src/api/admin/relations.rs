//! The gRPC handlers of `quorate.v1.RelationService`: sets the subjects of a relation, and moves a relation.

use quorate_audit::{AnswerSummary, FilterSummary, RequestSummary};
use quorate_convert::{from_tuple, to_json_text, to_resource, to_tuple};
use quorate_core::model::{
    Error, ErrorCode, IdempotencyKey, Language, RelationName, TupleFilter, TupleUpdate, TypeName, UpdateKind,
};
use quorate_core::schema::RelationMove;
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::{MoveRelation, MovedPage, SetRelation, WriteTuples};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1::relation_service_server::RelationService;
use quorate_wire::quorate::v1::{
    MoveRelationRequest, MoveRelationResponse, RelationSubject, SetRelationRequest, SetRelationResponse,
    UnmovedRelationship,
};
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::audit::summary;
use crate::authzed::{call, to_preconditions};
use crate::headers::{answer, awaits, idempotency_key};
use crate::key_binding::binding;
use crate::to_status;

impl RelationService for Handlers {
    async fn set_relation(
        &self,
        request: Request<SetRelationRequest>,
    ) -> Result<Response<SetRelationResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let set = to_set(call.language, request.into_inner(), key).map_err(to_status)?;
        note_request(|| summary::set(&set));
        binding.require_relation(&set.resource.object_type, &set.relation).map_err(to_status)?;
        binding.require_preconditions(&set.write.preconditions).map_err(to_status)?;
        let receipt = self.services.tuples.set_relation(call, set).await.map_err(to_status)?;
        let response = answer(SetRelationResponse { zookie: receipt.zookie.encode() }, receipt.replayed);
        awaits.wait_and_answer(&self.services, call, receipt.zookie, response).await
    }

    async fn move_relation(
        &self,
        request: Request<MoveRelationRequest>,
    ) -> Result<Response<MoveRelationResponse>, Status> {
        let call = call(&self.services, &request).await?;
        idempotency_key(request.metadata())?;
        let asked = to_move(call.language, request.into_inner()).map_err(to_status)?;
        note_request(|| move_summary(&asked));
        let MovedPage { moved, deferred, unmoved, cursor, zookie } =
            self.services.tuples.move_relation(call, asked).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::Deleted { deleted: moved, partial: cursor.is_some() });
        let unmoved = unmoved
            .into_iter()
            .map(|(tuple, reason)| UnmovedRelationship { relationship: Some(from_tuple(&tuple)), reason });
        Ok(Response::new(MoveRelationResponse {
            moved,
            deferred,
            unmoved: unmoved.collect(),
            cursor: cursor.unwrap_or_default(),
            zookie: zookie.encode(),
        }))
    }
}

fn to_set(language: Language, request: SetRelationRequest, key: Option<IdempotencyKey>) -> Result<SetRelation, Error> {
    let SetRelationRequest { resource, relation, subjects, clear, preconditions, transaction_metadata } = request;
    if clear != subjects.is_empty() {
        const MESSAGE: &str = "nothing was written: give either subjects, or `clear` to delete all subjects";
        return Err(Error::new(ErrorCode::InvalidArgument, MESSAGE));
    }
    let touch = |(position, RelationSubject { subject, caveat, expires_at })| {
        let relationship = Relationship {
            resource: resource.clone(),
            relation: relation.clone(),
            subject,
            optional_caveat: caveat,
            optional_expires_at: expires_at,
        };
        match to_tuple(language, Some(relationship)) {
            Ok(tuple) => Ok(TupleUpdate { kind: UpdateKind::Touch, tuple }),
            Err(error) => Err(Error { message: format!("subjects[{position}]: {}", error.message), ..error }),
        }
    };
    Ok(SetRelation {
        resource: to_resource(language, resource.clone())?,
        relation: RelationName::of(language, &relation)?,
        write: WriteTuples {
            updates: subjects.into_iter().enumerate().map(touch).collect::<Result<_, _>>()?,
            preconditions: to_preconditions(language, preconditions)?,
            metadata_json: to_json_text(transaction_metadata.as_ref())?,
            key,
        },
    })
}

fn to_move(language: Language, request: MoveRelationRequest) -> Result<MoveRelation, Error> {
    let MoveRelationRequest { resource_type, relation, targets, cursor, dry_run } = request;
    let relations = RelationMove {
        object_type: TypeName::of(language, &resource_type)?,
        source: RelationName::of(language, &relation)?,
        targets: targets.iter().map(|target| RelationName::of(language, target)).collect::<Result<_, _>>()?,
    };
    Ok(MoveRelation { relations, cursor: Some(cursor).filter(|cursor| !cursor.is_empty()), dry_run })
}

fn move_summary(MoveRelation { relations, dry_run, .. }: &MoveRelation) -> RequestSummary {
    let (resource_type, relation) = (Some(relations.object_type.clone()), Some(relations.source.clone()));
    RequestSummary::MoveRelation {
        move_relation: FilterSummary::from(&TupleFilter { resource_type, relation, ..TupleFilter::default() }),
        to: relations.targets.iter().map(ToString::to_string).collect(),
        dry_run: *dry_run,
    }
}
