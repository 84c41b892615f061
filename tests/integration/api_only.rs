//! The tests of `api/` as a binary of their own, so that `make test` does not compile the other integration tests.

mod api;
#[allow(dead_code, unused_imports, reason = "the other integration tests use the rest")]
mod harness;
