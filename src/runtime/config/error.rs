//! Errors in a configuration. Every message names the key or the line, and a remedy.

use std::io;
use std::path::PathBuf;

/// A configuration that a node cannot start with.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file is not TOML, or has a key that does not exist or a value of another type.
    #[error("configuration file {}{}: {problem}", path.display(), line.map(|n| format!(", line {n}")).unwrap_or_default())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line number, counted from 1.
        line: Option<usize>,
        /// The problem.
        problem: String,
    },
    /// A value that is invalid by itself or in combination with others.
    #[error("configuration: {key} {problem}")]
    Invalid {
        /// The key as in the file: `raft.heartbeat_ms`.
        key: String,
        /// The problem, and what to use instead.
        problem: String,
    },
}

/// A text that is not a valid value of a setting. The message says how to write one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(pub(super) String);

/// Creates a [`ConfigError::Invalid`].
pub(super) fn invalid(key: &str, problem: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { key: key.to_owned(), problem: problem.into() }
}
