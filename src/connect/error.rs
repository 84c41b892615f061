//! The errors that stop a connector from following its source (the database, topics or file that it reads), classified
//! by whether a retry helps.

use std::time::Duration;

use crate::cluster_api::{ChangeStreamError, ClusterError};
use crate::postgres::PostgresError;

/// Why a connector stopped following its source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectorError {
    /// Another connector follows the source. That is normal: this one takes over when the other ends.
    #[error("{holder} holds the source")]
    Held {
        /// The name of the other connector.
        holder: String,
        /// When the holder's lease lapses, unless the holder renews it.
        lapses_in: Duration,
    },
    /// Another connector has taken the source over.
    #[error("{0} has taken over the source")]
    Lost(String),
    /// Another connector with the same name has taken over the source: either this one still runs by mistake, or both
    /// would take the source from each other forever.
    #[error("another connector with the name {0:?} has taken over; give each connector its own name")]
    Replaced(String),
    /// The source cannot be followed from the last position: all rows must be read again.
    #[error("{0}")]
    Altered(String),
    /// The source's next change cannot be stored, and its correction would lie behind it. Reading all rows again gets past
    /// it, once the rows are right.
    #[error("{0}; the connector reads all rows again until it gets past this")]
    Stuck(String),
    /// A retry may succeed later.
    #[error("{0}")]
    Later(String),
    /// Somebody has to change something. The message says what.
    #[error("{0}")]
    Setup(String),
}

impl ConnectorError {
    /// Another process has the lock of an output's target.
    pub(crate) fn target_locked() -> Self {
        Self::Held { holder: "another process".to_owned(), lapses_in: Duration::ZERO }
    }
}

impl From<ClusterError> for ConnectorError {
    fn from(error: ClusterError) -> Self {
        if error.is_transient { Self::Later(error.message) } else { Self::Setup(error.message) }
    }
}

impl From<PostgresError> for ConnectorError {
    fn from(error: PostgresError) -> Self {
        match error {
            PostgresError::Altered(message) => Self::Altered(message),
            PostgresError::Superseded => Self::target_locked(),
            _ if error.is_transient() => Self::Later(error.to_string()),
            _ => Self::Setup(error.to_string()),
        }
    }
}

impl From<ChangeStreamError> for ConnectorError {
    fn from(ended: ChangeStreamError) -> Self {
        match ended {
            ChangeStreamError::Lost(why) => Self::Later(why),
            ChangeStreamError::Failed(error) => error.into(),
        }
    }
}
