//! The flags of a point-in-time query: `--at` names the time, and `--backup` queries a backup instead of a cluster.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::LocalBoxFuture;
use quorate_core::model::TimestampMs;
use quorate_validation::text_format::relationship_syntax::parse_time;

use crate::connection::{ConnectionArgs, PastQuery};
use crate::duration::parse_ago;
use crate::failure::Failure;

/// What a backup must contain.
#[derive(Debug, Clone, Copy)]
pub enum BackupChoice<'a> {
    /// The state at this time.
    Time(TimestampMs),
    /// The state of this zookie.
    Zookie(&'a str),
}

/// A backup that this process serves to itself.
#[derive(Debug)]
pub struct ServedBackup {
    /// Where it answers.
    pub endpoint: String,
    /// The key that it accepts.
    pub key: String,
    /// It answers as long as this lives.
    pub _server: Box<dyn Debug + Send + Sync>,
}

/// Serves a backup from a directory or a bucket, with the private keys in a file if it is encrypted. That takes a node's code,
/// which the commands do without: the program hands it in.
pub type BackupOpener =
    for<'a> fn(&'a Path, Option<&'a Path>, BackupChoice<'a>) -> LocalBoxFuture<'a, Result<ServedBackup, Failure>>;

/// The time that a command asks about, and where it is looked up.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PastArgs {
    /// Query the state at this time: 2026-12-01T10:00:00Z (UTC if it has no zone), or 30m, 2h, 7d ago. Types with a minimum
    /// consistency level need a key of the scope audit
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, help_heading = "Point-in-time queries")]
    at: Option<TimestampMs>,
    /// Query the first backup after that time in this backup location (directory or bucket), instead of a cluster
    #[arg(long, value_name = "LOCATION", help_heading = "Point-in-time queries")]
    backup: Option<PathBuf>,
    /// File with the private key, if that backup is encrypted
    #[arg(
        long,
        env = "QUORATE_DECRYPT_WITH",
        hide_env_values = true,
        value_name = "FILE",
        help_heading = "Point-in-time queries"
    )]
    decrypt_with: Option<PathBuf>,
}

/// Parses the time of `--at`: a timestamp, or how long ago.
pub fn parse_past_time(text: &str) -> Result<TimestampMs, &'static str> {
    let ago = || u64::try_from(parse_ago(text.trim())?.as_millisecond()).ok().map(TimestampMs);
    let time = parse_time(text.trim()).ok().or_else(ago);
    time.ok_or("expected an RFC 3339 time such as 2026-12-01T10:00:00Z, not before 1970; or how long ago: 30m, 2h, 7d")
}

impl PastArgs {
    /// The flags of a query to a cluster about this time.
    pub fn at(time: TimestampMs) -> Self {
        Self { at: Some(time), ..Self::default() }
    }

    /// Whether a backup is asked.
    pub fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Prepares `connection` for the query. `zookie` names its state, if it is declared to be about the past by that.
    pub async fn ask(&self, connection: &ConnectionArgs, zookie: Option<&str>) -> Result<ConnectionArgs, Failure> {
        let choice = match (self.at, zookie) {
            (Some(time), _) => BackupChoice::Time(time),
            (None, Some(zookie)) => BackupChoice::Zookie(zookie),
            (None, None) if self.has_backup() => return Err(Failure::usage("--backup needs the time: add --at")),
            (None, None) => return Ok(connection.clone()),
        };
        let backup = match (&self.backup, connection.backup_opener) {
            (Some(location), Some(open)) => Some(open(location, self.decrypt_with.as_deref(), choice).await?),
            (Some(_), None) => return Err(Failure::usage("this command cannot ask a backup: leave out --backup")),
            (None, _) => None,
        };
        let connection = match &backup {
            Some(backup) => connection.redirected(backup.endpoint.clone(), backup.key.clone()),
            None => connection.clone(),
        };
        Ok(connection.about_past(Arc::new(PastQuery::new(self.at, backup))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_past_time_is_a_timestamp_or_how_long_ago() {
        assert_eq!(parse_past_time("1970-01-01T00:00:01Z"), Ok(TimestampMs(1000)));
        let hour_ago = || TimestampMs(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap() - 3_600_000);
        let (before, parsed, after) = (hour_ago(), parse_past_time("1h").unwrap(), hour_ago());
        assert!(before.0 <= parsed.0 && parsed.0 <= after.0, "{parsed:?}");
        for wrong in ["last tuesday", "10:00:00", "-1h", "60", "1969-12-31T00:00:00Z", "99999d", ""] {
            assert!(parse_past_time(wrong).unwrap_err().starts_with("expected an RFC 3339 time"), "{wrong}");
        }
    }
}
