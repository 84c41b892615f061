//! Ids for free text. In SpiceDB's schema language, an id has only letters, digits and `/ _ | - = +`.

use quorate_core::model::IdEscaping;

/// The id for any text: `ann=40example=2Ecom` for `ann@example.com`. Connectors, and the packages for Python and Node.js, escape
/// in the same way. The id is never the wildcard: `*` becomes `=2A`.
#[must_use]
pub fn escape_id(text: &str) -> String {
    IdEscaping::Full.escape(text)
}

/// The text of which [`escape_id`] makes `id`, if there is one.
#[must_use]
pub fn unescape_id(id: &str) -> Option<String> {
    IdEscaping::Full.unescape(id)
}
