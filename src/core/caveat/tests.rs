//! Declares the tests that cover several caveat modules at once.

mod property;
