//! Tests that span the files of this folder, by subject.

mod storage;
