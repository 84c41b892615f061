//! Declares the tests of membership changes that involve several modules.

mod interruption;
