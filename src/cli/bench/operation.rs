//! One operation of `quorate bench` (the gRPC method, the encoded request and the expected answer), and the functions
//! that verify a response against the expected answer.

use std::sync::Arc;

use prost::Message;
use prost::bytes::Bytes;
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use tonic::Status;

use super::messages::{
    BulkCheckResponse, CheckResponse, HealthResponse, ImportResponse, LookupResponse, OpenfgaCheckResponse,
    RangeResponse,
};

/// `SERVING` of the health protocol.
const SERVING: i32 = 1;

/// The call that an operation makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Health,
    Check,
    OpenfgaCheck,
    BulkCheck,
    LookupResources,
    LookupSubjects,
    Write,
    Import,
    EtcdPut,
    EtcdTransaction,
    EtcdRange,
}

impl Call {
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Health => "/grpc.health.v1.Health/Check",
            Self::Check => "/authzed.api.v1.PermissionsService/CheckPermission",
            Self::OpenfgaCheck => "/openfga.v1.OpenFGAService/Check",
            Self::BulkCheck => "/authzed.api.v1.PermissionsService/CheckBulkPermissions",
            Self::LookupResources => "/authzed.api.v1.PermissionsService/LookupResources",
            Self::LookupSubjects => "/authzed.api.v1.PermissionsService/LookupSubjects",
            Self::Write => "/authzed.api.v1.PermissionsService/WriteRelationships",
            Self::Import => "/authzed.api.v1.PermissionsService/ImportBulkRelationships",
            Self::EtcdPut => "/etcdserverpb.KV/Put",
            Self::EtcdTransaction => "/etcdserverpb.KV/Txn",
            Self::EtcdRange => "/etcdserverpb.KV/Range",
        }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Expected {
    /// That the server serves.
    Serving,
    /// Allowed, or denied.
    Decision(bool),
    /// The same for each item, in order.
    Decisions(Arc<[bool]>),
    /// Each of these ids once, in any order: `prefix` and a number below `count`.
    Ids { prefix: Arc<str>, count: u64 },
    /// That it was written.
    Done,
    /// That so many were loaded.
    Loaded(u64),
    /// One key with this value.
    Value(Bytes),
}

/// One operation. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub(super) call: Call,
    pub(super) body: Bytes,
    pub(super) expected: Expected,
    /// Checks, relationships or results in it.
    pub(super) items: u64,
}

impl Operation {
    pub(super) fn new(call: Call, request: &impl Message, expected: Expected, items: u64) -> Self {
        Self { call, body: request.encode_to_vec().into(), expected, items }
    }
}

/// Whether a permissionship is an allow; a conditional one is no answer to a query without conditions.
fn decision(permissionship: i32) -> Option<bool> {
    match Permissionship::try_from(permissionship) {
        Ok(Permissionship::HasPermission) => Some(true),
        Ok(Permissionship::NoPermission) => Some(false),
        Ok(Permissionship::ConditionalPermission | Permissionship::Unspecified) | Err(_) => None,
    }
}

/// What is wrong with the answer about the server's health, if anything.
pub(super) fn verify_health(answer: &HealthResponse) -> Result<(), String> {
    if answer.status == SERVING { Ok(()) } else { Err(format!("the server has status {}", answer.status)) }
}

/// What is wrong with the answer to a check, if anything.
pub(super) fn verify_check(expected: &Expected, answer: &CheckResponse) -> Result<(), String> {
    let Expected::Decision(allowed) = expected else { return Err("unexpected decision".to_owned()) };
    match decision(answer.permissionship) {
        Some(actual) if actual == *allowed => Ok(()),
        actual => Err(format!("wrong answer: {}", words(actual))),
    }
}

/// What is wrong with the answer to a check in OpenFGA's protocol, if anything.
pub(super) fn verify_openfga_check(expected: &Expected, answer: &OpenfgaCheckResponse) -> Result<(), String> {
    let Expected::Decision(allowed) = expected else { return Err("unexpected decision".to_owned()) };
    if answer.allowed == *allowed { Ok(()) } else { Err(format!("wrong answer: {}", words(Some(answer.allowed)))) }
}

/// What is wrong with the answer to a bulk check, if anything. Unless a decision is wrong, the error of an item fails the call.
pub(super) fn verify_bulk(expected: &Expected, answer: &BulkCheckResponse) -> Result<Result<(), String>, Status> {
    let Expected::Decisions(allowed) = expected else { return Ok(Err("unexpected decisions".to_owned())) };
    if answer.pairs.len() != allowed.len() {
        return Ok(Err(format!("answered {} of {} items", answer.pairs.len(), allowed.len())));
    }
    for (at, (pair, allowed)) in answer.pairs.iter().zip(allowed.iter()).enumerate() {
        let actual = pair.item.as_ref().and_then(|item| decision(item.permissionship));
        if actual != Some(*allowed) && pair.error.is_none() {
            return Ok(Err(format!("wrong answer to item {at}: {}", words(actual))));
        }
    }
    let error = answer.pairs.iter().find_map(|pair| pair.error.as_ref());
    error.map_or(Ok(Ok(())), |error| Err(Status::new(error.code.into(), &error.message)))
}

fn words(actual: Option<bool>) -> &'static str {
    match actual {
        Some(true) => "allowed",
        Some(false) => "denied",
        None => "neither allowed nor denied",
    }
}

/// What is wrong with the answer to an import, if anything.
pub(super) fn verify_import(expected: &Expected, answer: &ImportResponse) -> Result<(), String> {
    let Expected::Loaded(count) = expected else { return Err("unexpected count".to_owned()) };
    if answer.count == *count { Ok(()) } else { Err(format!("loaded {} of {count}", answer.count)) }
}

/// What is wrong with the answer of etcd, if anything.
pub(super) fn verify_range(expected: &Expected, answer: &RangeResponse) -> Result<(), String> {
    let Expected::Value(value) = expected else { return Err("unexpected value".to_owned()) };
    match answer.found.as_slice() {
        [one] if one.value == value => Ok(()),
        found => Err(format!("expected one value, and found {} or another one", found.len())),
    }
}

/// Ticks off the ids of a listing as they come in.
pub(super) struct Listing<'a> {
    prefix: &'a str,
    seen: Vec<bool>,
    found: u64,
}

impl<'a> Listing<'a> {
    /// For an operation that expects ids.
    pub(super) fn new(expected: &'a Expected) -> Result<Self, String> {
        let Expected::Ids { prefix, count } = expected else { return Err("unexpected ids".to_owned()) };
        let count = usize::try_from(*count).map_err(|_| "more ids than there can be".to_owned())?;
        Ok(Self { prefix, seen: vec![false; count], found: 0 })
    }

    pub(super) fn add(&mut self, found: &LookupResponse) -> Result<(), String> {
        let id = found.subject.as_ref().map_or(found.resource.as_str(), |subject| subject.id.as_str());
        let number = id.strip_prefix(self.prefix).and_then(|number| number.parse::<usize>().ok());
        match number.and_then(|number| self.seen.get_mut(number)) {
            None => Err(format!("found {id:?}, which should not be there")),
            Some(seen) if *seen => Err(format!("found {id:?} twice")),
            Some(seen) => {
                *seen = true;
                self.found += 1;
                Ok(())
            }
        }
    }

    pub(super) fn finish(self) -> Result<(), String> {
        let all = self.seen.len() as u64;
        if self.found == all { Ok(()) } else { Err(format!("found {} of {all}", self.found)) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::messages::{BulkCheckItem, BulkCheckPair, KeyValue, LookupSubjectsResponse};
    use super::*;

    #[test]
    fn verification_reports_a_wrong_decision() {
        for (actual, allowed, is_right) in [
            (2, true, true),
            (1, false, true),
            (2, false, false),
            (1, true, false),
            (3, true, false),
            (0, false, false),
        ] {
            let verified = verify_check(&Expected::Decision(allowed), &CheckResponse { permissionship: actual });
            assert_eq!(verified.is_ok(), is_right, "{actual} {allowed}");
            let verified = verify_openfga_check(
                &Expected::Decision(allowed),
                &OpenfgaCheckResponse { allowed: is_right == allowed },
            );
            assert_eq!(verified.is_ok(), is_right, "{actual} {allowed}");
            let pairs = vec![BulkCheckPair { item: Some(BulkCheckItem { permissionship: actual }), error: None }];
            let verified = verify_bulk(&Expected::Decisions([allowed].into()), &BulkCheckResponse { pairs }).unwrap();
            assert_eq!(verified.is_ok(), is_right, "{actual} {allowed}");
        }
        let missing = BulkCheckResponse { pairs: vec![BulkCheckPair::default()] };
        let error = Some(crate::messages::ItemError { code: 4, message: "late".to_owned() });
        let allowed = BulkCheckPair { item: Some(BulkCheckItem { permissionship: 2 }), error: None };
        let late = BulkCheckResponse { pairs: vec![BulkCheckPair { item: None, error }, allowed] };
        let failed = verify_bulk(&Expected::Decisions([true, true].into()), &late).unwrap_err();
        assert_eq!(failed.code(), tonic::Code::DeadlineExceeded);
        verify_bulk(&Expected::Decisions([true, false].into()), &late).unwrap().unwrap_err();
        verify_bulk(&Expected::Decisions([false].into()), &missing).unwrap().unwrap_err();
        verify_bulk(&Expected::Decisions([false, true].into()), &missing).unwrap().unwrap_err();
        verify_import(&Expected::Loaded(2), &ImportResponse { count: 1 }).unwrap_err();
        verify_range(&Expected::Value("v".into()), &RangeResponse { found: vec![] }).unwrap_err();
        verify_range(&Expected::Value("v".into()), &RangeResponse { found: vec![KeyValue { value: "w".into() }] })
            .unwrap_err();
        verify_range(&Expected::Value("v".into()), &RangeResponse { found: vec![KeyValue { value: "v".into() }] })
            .unwrap();
    }

    #[test]
    fn a_listing_must_be_whole_and_hold_nothing_else() {
        let expected = Expected::Ids { prefix: "d-".into(), count: 2 };
        let list = |ids: &[&str]| {
            let mut listing = Listing::new(&expected).unwrap();
            for id in ids {
                listing.add(&LookupResponse { resource: (*id).to_owned(), subject: None })?;
            }
            listing.finish()
        };
        list(&["d-1", "d-0"]).unwrap();
        for wrong in [&["d-0"][..], &["d-0", "d-0"], &["d-0", "d-2"], &["d-0", "e-1"], &["d-0", "d-1", "x"]] {
            list(wrong).unwrap_err();
        }
        let mut listing = Listing::new(&expected).unwrap();
        let subject = Some(LookupSubjectsResponse { id: "d-1".to_owned() });
        listing.add(&LookupResponse { resource: String::new(), subject }).unwrap();
    }
}
