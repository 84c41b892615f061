//! Declares the tests that cover several modules of the engine at once.

mod attribute;
mod attribute_property;
mod dependency_property;
mod filter;
mod filter_cost;
mod filter_property;
mod language;
mod property;
mod time_bounds;
