//! Macros that log under the module paths of the library `quorate`: `quorate::raft::propose`, not `quorate_raft::propose`.
//!
//! Operators' filters and searches name these targets, so they must not follow the division into crates. The crates of a node
//! log with these macros in place of those of `tracing`; `tests/tidy.rs` checks that.

/// Crates whose modules, and not they themselves, are modules of the library `quorate`.
const GROUPING_CRATES: [&str; 2] = ["quorate_runtime::", "quorate_storage::"];

const LIBRARY: &[u8] = b"quorate::";

/// The part of a module path that follows `quorate::` in its target.
const fn below_library(module_path: &str) -> &[u8] {
    let path = module_path.as_bytes();
    let mut at = 0;
    while at < GROUPING_CRATES.len() {
        if let Some(rest) = strip_prefix(path, GROUPING_CRATES[at].as_bytes()) {
            return rest;
        }
        at += 1;
    }
    match strip_prefix(path, b"quorate_") {
        Some(rest) => rest,
        None => strip_prefix(path, LIBRARY).expect("the module belongs to a node"),
    }
}

const fn strip_prefix<'a>(bytes: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let Some((head, rest)) = bytes.split_at_checked(prefix.len()) else { return None };
    let mut at = 0;
    while at < prefix.len() {
        if head[at] != prefix[at] {
            return None;
        }
        at += 1;
    }
    Some(rest)
}

/// The length of the target of a module.
pub const fn length(module_path: &str) -> usize {
    LIBRARY.len() + below_library(module_path).len()
}

/// The target of a module; `LENGTH` is its [`length`].
pub const fn bytes<const LENGTH: usize>(module_path: &str) -> [u8; LENGTH] {
    let mut target = [0; LENGTH];
    let (library, rest) = target.split_at_mut(LIBRARY.len());
    library.copy_from_slice(LIBRARY);
    rest.copy_from_slice(below_library(module_path));
    target
}

/// The target of the calling module, as a constant.
#[macro_export]
macro_rules! log_target {
    () => {{
        const BYTES: [u8; $crate::telemetry::log_target::length(module_path!())] =
            $crate::telemetry::log_target::bytes(module_path!());
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => panic!("a module path is text"),
        };
        TARGET
    }};
}

/// Like `tracing::debug!`, with the target of [`log_target!`].
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { tracing::event!(target: $crate::log_target!(), tracing::Level::DEBUG, $($event)+) };
}

/// Like `tracing::info!`, with the target of [`log_target!`].
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { tracing::event!(target: $crate::log_target!(), tracing::Level::INFO, $($event)+) };
}

/// Like `tracing::warn!`, with the target of [`log_target!`].
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { tracing::event!(target: $crate::log_target!(), tracing::Level::WARN, $($event)+) };
}

/// Like `tracing::error!`, with the target of [`log_target!`].
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { tracing::event!(target: $crate::log_target!(), tracing::Level::ERROR, $($event)+) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_the_path_in_the_library_quorate() {
        assert_eq!(log_target!(), "quorate::telemetry::log_target::tests");
        for (module_path, below) in [
            ("quorate_raft::network::peers", "raft::network::peers"),
            ("quorate_api", "api"),
            ("quorate_storage::store::rocks::gc", "store::rocks::gc"),
            ("quorate_storage::graph::backfill", "graph::backfill"),
            ("quorate::node::serve", "node::serve"),
        ] {
            assert_eq!(below_library(module_path), below.as_bytes());
        }
    }
}
