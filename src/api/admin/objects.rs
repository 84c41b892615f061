//! The gRPC handler of `quorate.v1.ObjectService`: deletes all relationships that have an object as resource or
//! subject.

use quorate_audit::{AnswerSummary, RequestSummary};
use quorate_convert::to_resource;
use quorate_runtime::request_attributes::{note_answer, note_request};
use quorate_service::DeletedObject;
use quorate_wire::quorate::v1::object_service_server::ObjectService;
use quorate_wire::quorate::v1::{DeleteObjectRequest, DeleteObjectResponse, LiftedRestriction};
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::authzed::call;
use crate::headers::{answer, awaits, idempotency_key};
use crate::to_status;

impl ObjectService for Handlers {
    async fn delete_object(
        &self,
        request: Request<DeleteObjectRequest>,
    ) -> Result<Response<DeleteObjectResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let key = idempotency_key(request.metadata())?;
        let awaits = awaits(request.metadata())?;
        let DeleteObjectRequest { object, dry_run } = request.into_inner();
        let object = to_resource(call.language, object).map_err(to_status)?;
        note_request(|| RequestSummary::DeleteObject {
            delete_object: object.to_string(),
            dry_run,
            idempotency_key: key.as_ref().map(|key| key.as_str().to_owned()),
        });
        let DeletedObject { receipt, count, restrictions } =
            self.services.tuples.delete_object(call, object, key, dry_run).await.map_err(to_status)?;
        note_answer(|| AnswerSummary::Deleted { deleted: count, partial: false });
        let restrictions_unknown = restrictions.is_none();
        let lifted = restrictions.into_iter().flatten().map(|(relation, count)| LiftedRestriction { relation, count });
        let message = DeleteObjectResponse {
            zookie: receipt.zookie.encode(),
            deleted: count,
            lifted_restrictions: lifted.collect(),
            restrictions_unknown,
        };
        awaits.wait_and_answer(&self.services, call, receipt.zookie, answer(message, receipt.replayed)).await
    }
}
