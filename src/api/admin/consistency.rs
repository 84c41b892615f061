//! `quorate.v1.ConsistencyService`: the check before content changes, and the minimum consistency of each type (its *floor*).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_convert::to_check_item;
use quorate_core::model::{Error, ErrorCode, Floor, Language, Revision, TypeName};
use quorate_runtime::request_attributes::note_request;
use quorate_wire::quorate::v1 as wire;
use quorate_wire::quorate::v1::consistency_service_server::ConsistencyService;
use quorate_wire::quorate::v1::floor::Least;
use tonic::{Request, Response, Status};

use super::Handlers;
use crate::audit::summary;
use crate::authzed::{call, from_content_change, to_zed_token};
use crate::headers::awaits;
use crate::key_binding::binding;
use crate::to_status;

/// Serves the consistency calls that the authzed API lacks.
impl ConsistencyService for Handlers {
    async fn content_change_check(
        &self,
        request: Request<wire::ContentChangeCheckRequest>,
    ) -> Result<Response<wire::ContentChangeCheckResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let binding = binding(&request)?;
        let wire::ContentChangeCheckRequest { resource, permission, subject, context } = request.into_inner();
        let item = to_check_item(call.language, resource, &permission, subject, context.as_ref()).map_err(to_status)?;
        note_request(|| summary::check(&item));
        binding.require(&item.resource.object_type).map_err(to_status)?;
        let answer = self.services.checks.check_content_change(call, item).await.map_err(to_status)?;
        Ok(Response::new(from_content_change(&answer)))
    }

    async fn get_floors(
        &self,
        request: Request<wire::GetFloorsRequest>,
    ) -> Result<Response<wire::GetFloorsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let answer = self.services.floors.read_floors(call).await.map_err(to_status)?;
        Ok(Response::new(wire::GetFloorsResponse {
            version: answer.floors.version.index(),
            floors: answer.floors.by_type.iter().map(|(name, floor)| from_floor(name, *floor)).collect(),
            read_at: Some(to_zed_token(answer.zookie)),
            has_suspensions: Some(answer.has_suspensions),
            max_staleness_ms: u64::try_from(answer.ceiling.as_millis()).ok(),
        }))
    }

    async fn set_floors(
        &self,
        request: Request<wire::SetFloorsRequest>,
    ) -> Result<Response<wire::SetFloorsResponse>, Status> {
        let call = call(&self.services, &request).await?;
        let awaits = awaits(request.metadata())?;
        let wire::SetFloorsRequest { expected_version, floors } = request.into_inner();
        let floors = to_floors(call.language, floors).map_err(to_status)?;
        note_request(|| summary::floors(floors.iter()));
        let set =
            self.services.floors.set_floors(call, Revision::new(expected_version), floors).await.map_err(to_status)?;
        let message = wire::SetFloorsResponse { version: set.revision.index(), set_at: Some(to_zed_token(set)) };
        awaits.wait_and_answer(&self.services, call, set, Response::new(message)).await
    }
}

/// Converts a floor to its message.
pub(super) fn from_floor(name: &TypeName, floor: Floor) -> wire::Floor {
    let least = match floor {
        Floor::FullyConsistent => Least::FullyConsistent(true),
        Floor::MaxStaleness(bound) => Least::MaxStaleness(prost_types::Duration {
            seconds: i64::try_from(bound.as_secs()).unwrap_or(i64::MAX),
            nanos: i32::try_from(bound.subsec_nanos()).expect("below a thousand million"),
        }),
    };
    wire::Floor { object_type: name.to_string(), least: Some(least) }
}

/// Reads the floors in a message, for a store of this language.
fn to_floors(language: Language, floors: Vec<wire::Floor>) -> Result<BTreeMap<TypeName, Floor>, Error> {
    let mut by_type = BTreeMap::new();
    for wire::Floor { object_type, least } in floors {
        let name = TypeName::of(language, &object_type)?;
        let floor = to_floor(&name, least)?;
        if by_type.insert(name, floor).is_some() {
            let message = format!("`{object_type}` has two floors; set only one");
            return Err(Error::new(ErrorCode::InvalidArgument, message));
        }
    }
    Ok(by_type)
}

/// Converts the minimum consistency level that a request sets for the type `name`.
fn to_floor(name: &TypeName, least: Option<Least>) -> Result<Floor, Error> {
    let bound = match least {
        Some(Least::FullyConsistent(true)) => return Ok(Floor::FullyConsistent),
        Some(Least::MaxStaleness(bound)) => Duration::try_from(bound).ok(),
        Some(Least::FullyConsistent(false)) | None => None,
    };
    // Comparisons would lose a fraction of a millisecond.
    match bound.filter(|bound| bound.subsec_nanos().is_multiple_of(1_000_000)) {
        Some(bound) => Ok(Floor::MaxStaleness(bound)),
        None => {
            let message = format!(
                "the floor of `{name}` is empty; set fully_consistent to true, or max_staleness to a number of whole \
                 milliseconds"
            );
            Err(Error::new(ErrorCode::InvalidArgument, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floors_survive_the_way_there_and_back() {
        let within = |ms| Floor::MaxStaleness(Duration::from_millis(ms));
        let floors = [("aaa", Floor::FullyConsistent), ("bbb", within(5000)), ("ccc", within(1))];
        let floors: BTreeMap<_, _> = floors.map(|(name, floor)| (TypeName::new(name).expect("valid"), floor)).into();
        let messages: Vec<_> = floors.iter().map(|(name, floor)| from_floor(name, *floor)).collect();
        for language in Language::ALL {
            assert_eq!(to_floors(language, messages.clone()), Ok(floors.clone()));
        }
    }

    #[test]
    fn the_language_of_the_store_says_which_types_can_have_a_floor() {
        let floor = || wire::Floor { object_type: "Document".to_owned(), least: Some(Least::FullyConsistent(true)) };
        let refused = to_floors(Language::Spicedb, vec![floor()]).expect_err("not in this language");
        assert!(refused.message.contains("object type \"Document\" is not valid"), "{refused:?}");
        let floors = to_floors(Language::Openfga, vec![floor()]).expect("a model can have this type");
        assert!(floors.contains_key("Document"), "{floors:?}");
    }

    #[test]
    fn a_floor_says_one_thing_about_one_type() {
        let floor = |name: &str, least| wire::Floor { object_type: name.to_owned(), least };
        let lasting = |seconds, nanos| Some(Least::MaxStaleness(prost_types::Duration { seconds, nanos }));
        let full = Some(Least::FullyConsistent(true));
        let refused = [
            vec![floor("", full)],
            vec![floor("A b", full)],
            vec![floor("aaa", None)],
            vec![floor("aaa", Some(Least::FullyConsistent(false)))],
            vec![floor("aaa", lasting(-1, 0))],
            vec![floor("aaa", lasting(0, 1))],
            vec![floor("aaa", full), floor("aaa", lasting(1, 0))],
        ];
        for floors in refused {
            let text = format!("{floors:?}");
            for language in Language::ALL {
                let refused = to_floors(language, floors.clone()).expect_err(&text);
                assert_eq!(refused.code, ErrorCode::InvalidArgument);
            }
        }
    }
}
