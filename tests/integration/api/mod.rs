//! The tests of the API and the command line that `make test` runs.

mod api_errors;
mod api_keys;
mod authzen;
mod conformance;
mod delete_by_filter;
mod drop_in;
mod first_steps;
mod openfga;
mod openfga_command;
mod read_after_write;
mod rust_client;
pub(crate) mod serve_testing;
mod validate;
mod zookies;
