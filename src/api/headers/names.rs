//! Lists the names of Quorate's own request metadata, and decides whether a call obeys, ignores or refuses each name,
//! by the call's row in `methods/table.rs`.
//!
//! Invariant: a name is ignored only by a call to which it cannot matter. Otherwise the answer would be older, of another
//! store or less enforced than the client has asked for, and the client would not know. So misspelled names are refused, too.

use http::HeaderMap;
use quorate_convert::RequiredFreshness;
use quorate_core::model::{Error, ErrorCode};
use quorate_wire::metadata;
use tonic::metadata::MetadataMap;

use crate::methods::{CallKind, Method, Property};

/// What a call does with a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    Obeyed,
    /// It cannot matter to the call, so clients may send it with all their calls.
    Harmless,
    /// With what to do instead.
    Refused(&'static str),
}

/// A name without the prefix, and what a call does with it.
type Name = (&'static str, fn(&Method) -> Treatment);

pub(crate) const NAMES: [Name; 21] = [
    ("actor", |_| Treatment::Obeyed),
    // For edges, and clients may send it to both.
    ("key", |_| Treatment::Harmless),
    ("store", |call| obeyed_if(call.is_of_one_store())),
    ("consistency", of_reads),
    ("zookie", of_reads),
    ("max-staleness", of_reads),
    ("max-lag", of_reads),
    ("local-only", of_reads),
    ("at", of_the_past),
    ("past", of_the_past),
    ("schema-version", |call| of_queries(call, Property::Version)),
    ("relationship-bin", |call| of_queries(call, Property::Contextual)),
    ("reason", |call| obeyed_if(call.changes())),
    ("operation", |call| obeyed_if(call.changes())),
    ("await", awaited),
    ("idempotency-key", keyed),
    ("may-shorten", |call| of_writes(call, call.has(Property::MayShorten), "omit it")),
    ("new-id", |call| of_writes(call, call.has(Property::NewId), "omit it")),
    ("write-times", |call| of_writes(call, call.has(Property::WriteTimes), "omit it")),
    ("watch-snapshot", with_snapshot),
    ("keeps-to-scope", |call| obeyed_if(call.kind == CallKind::Follow)),
];

fn obeyed_if(obeys: bool) -> Treatment {
    if obeys { Treatment::Obeyed } else { Treatment::Harmless }
}

/// Whether a call obeys the headers about freshness. A write is applied to the latest state anyway.
pub(crate) fn is_read(call: &Method) -> bool {
    (call.is_of_one_store() || call.name == "ListStores") && !call.changes()
}

fn of_reads(call: &Method) -> Treatment {
    obeyed_if(is_read(call))
}

fn of_the_past(call: &Method) -> Treatment {
    const ADVICE: &str = "ask about the past with the authzed API's reads";
    if call.takes_past() { Treatment::Obeyed } else { Treatment::Refused(ADVICE) }
}

fn of_queries(call: &Method, property: Property) -> Treatment {
    let can_matter = call.is_of_one_store() && !call.has(Property::NoSchema);
    if can_matter && !call.has(property) { Treatment::Refused("omit it") } else { obeyed_if(can_matter) }
}

fn of_writes(call: &Method, obeys: bool, advice: &'static str) -> Treatment {
    if call.is_write() && !obeys { Treatment::Refused(advice) } else { obeyed_if(obeys) }
}

fn awaited(call: &Method) -> Treatment {
    const LATER: &str = "send it with a later write to the store, which then also waits for this one";
    const BEFORE: &str = "omit it; to wait for a store's edges, revoke in the store before it is deleted";
    let obeys = call.has(Property::Await) || call.has(Property::DecidesNothing);
    of_writes(call, obeys, if call.is_of_one_store() { LATER } else { BEFORE })
}

fn keyed(call: &Method) -> Treatment {
    const IMPORT: &str = "an import can take several transactions: write portions with WriteRelationships, each with its \
                          own key, or continue after the relationships that the import's error reports as loaded";
    const OTHER: &str = "the call is not safe to retry: send it once without the key, and after an unknown outcome read \
                         the state before you repeat the call";
    let obeys = call.has(Property::Idempotency) || call.has(Property::Repeatable);
    of_writes(call, obeys, if call.kind == CallKind::Import { IMPORT } else { OTHER })
}

fn with_snapshot(call: &Method) -> Treatment {
    const ADVICE: &str = "read the relationships first, or use Watch";
    if call.has(Property::NoSnapshot) { Treatment::Refused(ADVICE) } else { obeyed_if(call.kind == CallKind::Watch) }
}

/// Refuses a read whose headers about freshness are malformed, before its message is read.
pub(crate) fn refuse_malformed_freshness(headers: &mut HeaderMap, call: &Method) -> Result<(), Error> {
    if !is_read(call) {
        return Ok(());
    }
    let metadata = MetadataMap::from_headers(std::mem::take(headers));
    let checked = RequiredFreshness::of_metadata(&metadata).map(drop);
    *headers = metadata.into_headers();
    checked
}

/// Refuses metadata with the prefix that `call` would ignore although it can matter, or that no call knows.
pub(crate) fn refuse_unsupported_names(headers: &HeaderMap, call: &Method) -> Result<(), Error> {
    for (name, value) in headers {
        let Some(short) = name.as_str().strip_prefix(metadata::PREFIX) else { continue };
        let message = match NAMES.iter().find(|(known, _)| *known == short).map(|(_, treatment)| treatment(call)) {
            Some(Treatment::Obeyed | Treatment::Harmless) => continue,
            // It asks for what every call does.
            Some(Treatment::Refused(_)) if matches!(short, "past" | "watch-snapshot") && value == "false" => continue,
            Some(Treatment::Refused(advice)) => format!("{name} is not supported by {}; {advice}", call.name),
            None => format!("no call knows the metadata `{name}`; check its spelling, or omit it"),
        };
        return Err(Error::new(ErrorCode::InvalidArgument, message).with("metadata", name));
    }
    Ok(())
}
