//! Schemas, their versions and proofs, attributes, and list filters.

pub(crate) mod attributes;
mod filter_verification;
mod filters;
mod schema_proofs;
mod schema_versions;
mod shadow;
