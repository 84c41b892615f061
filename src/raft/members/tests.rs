//! Tests that span the files of this directory, by subject.

mod interruption;
