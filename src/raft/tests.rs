//! Declares the tests of this crate that involve several modules.

mod storage;
