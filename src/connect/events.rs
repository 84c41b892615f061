//! The progress and problem events that a connector reports to a terminal or a log. A *source* is the external system
//! whose rows the connector reads.

use std::fmt;

use quorate_core::model::StoreRef;
use quorate_core::text_encoding::ShellCommand;

/// Receives events. It must not block.
pub type EventListener<'t> = &'t (dyn Fn(ConnectorEvent) + Sync);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectorEvent {
    /// Information about the source that does not stop the connector.
    Note(String),
    /// All rows are being read, since the cluster has none, or different ones.
    Reading { reason: String },
    /// Rows of a table were read.
    Read { table: String, rows: u64 },
    /// All rows were read. Changes follow.
    Following {
        /// The position where it starts, in the source's notation.
        from: String,
    },
    Stored {
        /// The new position, in the source's notation.
        position: String,
        rows: usize,
        /// How far the stored position is behind the source, in bytes of its log.
        behind: u64,
    },
    /// A job has staged this many changes of relationships, which no check sees yet.
    Staged { changes: u64 },
    /// The cluster publishes the changes of a job.
    Publishing { published: u64, fails_queries: bool },
    /// Rows are not in the source any more. Somebody must confirm their removal.
    Asks {
        source: String,
        /// The number of rows to remove, and of all rows.
        rows: (u64, u64),
        /// The number of relationships to remove that never came from a row, and of all relationships.
        relationships: (u64, u64),
        examples: Vec<String>,
    },
    /// Rows wait or failed.
    Unapplied {
        source: String,
        /// The number of rows that wait for another row.
        parked: u64,
        /// The number of rows that cannot be applied.
        dead: u64,
    },
    /// An identity provider has to send everything again.
    Incomplete { source: String },
    /// The connector cannot continue for now.
    Trouble(String),
}

impl fmt::Display for ConnectorEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, None)
    }
}

impl ConnectorEvent {
    /// The text for a person, whose commands name `store`.
    pub fn in_store<'a>(&'a self, store: Option<&'a StoreRef>) -> impl fmt::Display + 'a {
        fmt::from_fn(move |f| self.write(f, store))
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, store: Option<&StoreRef>) -> fmt::Result {
        match self {
            Self::Incomplete { source } => f.write_str(&crate::scim::incomplete(source, store)),
            Self::Note(note) => f.write_str(note),
            Self::Reading { reason } => write!(f, "reading all rows: {reason}"),
            Self::Read { table, rows } => write!(f, "{table}: {rows} rows read"),
            Self::Following { from } => write!(f, "following changes from {from} on"),
            Self::Stored { position, rows, behind } => {
                write!(f, "stored {rows} rows up to {position}")?;
                if *behind == 0 { Ok(()) } else { write!(f, ", {behind} bytes behind") }
            }
            Self::Staged { changes } => write!(f, "staged {changes} changes, which are published together"),
            Self::Publishing { published, fails_queries } => {
                write!(f, "publishing: {published} changes so far")?;
                if *fails_queries { f.write_str("; queries that depend on them fail meanwhile") } else { Ok(()) }
            }
            Self::Asks { source, rows, relationships, examples } => {
                write!(f, "{} of {} rows are not in the source any more", rows.0, rows.1)?;
                if relationships.0 > 0 {
                    write!(f, ", and {} of {} relationships did not come from it", relationships.0, relationships.1)?;
                }
                let confirm = ShellCommand::new("connect sources confirm").arg(source).store(store);
                write!(f, ", for example {}; to remove them: {confirm}", examples.join(", "))
            }
            Self::Unapplied { source, parked, dead } => {
                let rows = ShellCommand::new("connect sources rows").arg(source).store(store);
                write!(f, "{parked} rows wait, {dead} failed; see: {rows}")
            }
            Self::Trouble(message) => f.write_str(message),
        }
    }
}
