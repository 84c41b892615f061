//! Environment variables. One that is set but empty counts as not set: container and CI files often contain such variables.

use std::ffi::OsString;

/// The value of an environment variable; `None` if it is empty or not set.
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
