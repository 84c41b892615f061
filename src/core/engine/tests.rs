//! Tests that span the files of this folder, by subject.

mod attribute;
mod attribute_property;
mod dependency_property;
mod filter;
mod filter_cost;
mod filter_property;
mod language;
mod property;
mod time_bounds;
