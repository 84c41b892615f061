//! Conversion between the messages of `authzed.api.v1` and the types of the product. Messages that violate the
//! protocol's own rules are refused here; the services check what needs a schema or a limit.

mod checks;
mod filters;
mod lookups;
mod reflection;
mod relationships;
mod watch;

pub(crate) use checks::{from_answered, from_content_change};
pub(super) use checks::{from_bulk_check, from_check};
pub(crate) use filters::{to_filter, to_preconditions};
pub(super) use lookups::{from_expand, to_expand, to_lookup_resources, to_lookup_subjects};
pub(crate) use quorate_convert::to_consistency;
pub(super) use reflection::{from_computable, from_dependent, from_diff, from_reflection, to_reflection_filters};
pub(super) use relationships::{
    from_count, from_delete, from_export, from_read, from_write, to_counter, to_counter_name, to_delete, to_export,
    to_import, to_read, to_write,
};
pub(crate) use relationships::{to_updates, to_zed_token};
pub(crate) use watch::from_update;
pub(super) use watch::{WatchMessage, from_watch, to_watch};
