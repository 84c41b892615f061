//! `--max-silence`: the bound on the age of a copy of data, which is a source, an output of permission tables or a read-only store.
//!
//! A bound trades availability for safety, so there is no default: whoever starts a copy chooses.

use std::str::FromStr;
use std::time::Duration;

use quorate_core::model::{limits, millis};

use crate::duration::parse_duration;
use crate::failure::Failure;

/// How long a copy may go without being known to be current, before queries that depend on the copy fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaxSilence {
    /// Queries are answered from data of any age.
    Off,
    /// A time within [`limits::MAX_SILENCE_MS`].
    Limit(Duration),
}

impl MaxSilence {
    /// `None` for `off`.
    pub fn limit(self) -> Option<Duration> {
        match self {
            Self::Off => None,
            Self::Limit(limit) => Some(limit),
        }
    }

    /// The limit as the API takes it: 0 for `off`.
    pub fn millis(self) -> u64 {
        self.limit().map_or(0, millis)
    }

    /// The refusal to start without a choice. `what` is the copy, such as `the source crm`.
    pub fn missing(what: &str) -> Failure {
        Failure::usage(format!(
            "choose how long {what} may be out of date before queries on it fail: add --max-silence 15m, or set \
             QUORATE_MAX_SILENCE. With --max-silence off, queries never fail for that reason, and revoked access lasts as long as \
             an outage does"
        ))
    }
}

impl FromStr for MaxSilence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self::Off);
        }
        let limit = parse_duration(text).filter(|limit| limits::MAX_SILENCE_MS.contains(&millis(*limit)));
        limit.map(Self::Limit).ok_or_else(|| "use 5s to 24h, such as 15m, or off".to_owned())
    }
}

/// The flag of a command that starts a copy.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct MaxSilenceArgs {
    /// Fail queries once the data has not been current for this long: 5s to 24h, or off
    #[arg(long, env = "QUORATE_MAX_SILENCE", value_name = "DURATION|off")]
    max_silence: Option<MaxSilence>,
}

impl MaxSilenceArgs {
    pub fn chosen(self) -> Option<MaxSilence> {
        self.max_silence
    }

    /// The choice, or else [`MaxSilence::missing`].
    pub fn required(self, what: &str) -> Result<MaxSilence, Failure> {
        self.max_silence.ok_or_else(|| MaxSilence::missing(what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_off_or_a_limit_that_the_cluster_takes() {
        for (text, milliseconds) in [("off", 0), ("5s", 5_000), ("15m", 900_000), ("24h", 86_400_000)] {
            assert_eq!(text.parse().map(MaxSilence::millis), Ok(milliseconds), "{text}");
        }
        for refused in ["", "0", "0s", "4999ms", "25h", "15", "false", "-1m"] {
            assert!(refused.parse::<MaxSilence>().is_err(), "{refused}");
        }
    }
}
