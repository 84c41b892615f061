//! Warns an import or a connector that writes an id with `=`, which gateways and AuthZEN may spell differently.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::caveat::ValueType;
use quorate_core::model::{Language, ObjectRef, spelling_warning};
use quorate_wire::authzed::v1::Relationship;

use crate::connection::ConnectionArgs;
use crate::output::note;
use crate::store_schema;

static HAS_WARNED: AtomicBool = AtomicBool::new(false);

/// The warning about the first such id of `relationships`, unless this process has had one.
pub fn first_warning<'r>(relationships: impl Iterator<Item = &'r Relationship>) -> Option<String> {
    if HAS_WARNED.load(Ordering::Relaxed) {
        return None;
    }
    let objects =
        relationships.flat_map(|it| [it.resource.as_ref(), it.subject.as_ref().and_then(|it| it.object.as_ref())]);
    let warning = objects
        .flatten()
        .filter(|it| it.object_id.contains('=') && ValueType::of_name(&it.object_type).is_none())
        .find_map(|it| spelling_warning(&ObjectRef::new(&it.object_type, &it.object_id).ok()?))?;
    (!HAS_WARNED.swap(true, Ordering::Relaxed)).then_some(warning)
}

/// Prints the `warning`, unless the store has OpenFGA's models, whose ids are never escaped.
pub async fn warn(connection: &ConnectionArgs, warning: Option<String>) {
    if let Some(warning) = warning
        && !matches!(store_schema::read(connection).await, Ok((Language::Openfga, _)))
    {
        note(format_args!("warning: {warning}"));
    }
}
