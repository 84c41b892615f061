//! The protocol of OpenFGA, `openfga.v1`, over the services, so that its clients work unchanged.
//!
//! `rules` has the rules for the fields of requests, and `validation` applies them. `names`, `convert` and `models` convert
//! types. `number` has the error numbers, and `error_codes` selects them. `request_context` finds the store, and reads the
//! metadata of a request. The JSON form is in the JSON gateway.

mod convert;
mod error_codes;
mod models;
mod names;
mod number;
mod queries;
mod request_context;
mod rules;
mod service;
mod stores;
mod tuples;
mod validation;

pub(super) use error_codes::{from_error, is_unread, number_instead_of_code, number_of};
pub(super) use number::{ErrorNumber, HttpError};
pub(super) use request_context::{MODEL, STORE, with_model};
pub(super) use service::Openfga;
pub(super) use stores::new_store_id;
