//! The metadata that Quorate adds to requests and answers, since the protocols of SpiceDB and OpenFGA have no fields for
//! them. Each file handles one feature.

mod contextual_tuples;
mod enforcement;
mod history;
mod idempotency;
mod names;
mod raised_floor;

pub(crate) use contextual_tuples::contextual_tuples;
pub(crate) use enforcement::{add_zookie, awaits};
pub(crate) use history::{
    author, ensure_operation, is_about_past, needed_scope, parse_operation, past, refuse_past, with_past, with_undo,
};
pub(crate) use idempotency::{answer, has_idempotency_key, idempotency_key, is_single_use, may_shorten};
pub(crate) use names::{NAMES, Treatment, is_read, refuse_malformed_freshness, refuse_unsupported_names};
pub(crate) use quorate_convert::bearer;
pub(crate) use raised_floor::respond;

/// The items of a header that is a list: HTTP lets a sender or a proxy join the values of one name with commas. An empty value has none.
fn list_items(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    (!value.is_empty()).then(|| value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)).into_iter().flatten()
}
