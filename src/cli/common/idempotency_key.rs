//! The idempotency key of a write: with it, the write takes effect once, however often it is sent.

pub use quorate_client::internal::random_idempotency_key;
use quorate_client::internal::to_metadata;
use quorate_core::model::{Effect, IdempotencyKey};
use tonic::metadata::{Ascii, MetadataValue};

use crate::call_error::CallError;
use crate::failure::{Exit, Failure};

/// The flag of commands that write.
#[derive(Debug, Clone, clap::Args)]
pub struct IdempotencyKeyArgs {
    /// Idempotency key: with the same key, a repeated write takes effect only once [default: a new one]
    #[arg(long, value_name = "KEY", value_parser = IdempotencyKey::new)]
    idempotency_key: Option<IdempotencyKey>,
}

impl IdempotencyKeyArgs {
    /// The key that was given, or a new one.
    pub fn key(&self) -> WriteKey {
        self.idempotency_key.clone().map_or_else(WriteKey::random, |key| WriteKey { key, is_repeated: true })
    }
}

/// How the message begins for a write that certainly had no effect.
pub const NOTHING_WRITTEN: &str = "nothing was written: ";
/// The same for one attempt of a write with an idempotency key.
pub const NOTHING_WRITTEN_NOW: &str = "nothing was written by this attempt: ";

/// What the idempotency key of a suspension or a resumption is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// The command retries the call. A `Suspend` then shortens no suspension.
    Retries,
    /// The command retries a `Suspend` that may shorten suspensions.
    RetriesThatMayShorten,
}

/// The failure of a write whose idempotency key no earlier command can have sent.
pub fn explain_new_write(error: CallError) -> Failure {
    let wrote_nothing = error.effect() == Effect::None;
    let failure = Failure::from(error);
    if wrote_nothing { failure.replace_prefix(NOTHING_WRITTEN_NOW, NOTHING_WRITTEN) } else { failure }
}

/// The idempotency key of one write.
#[derive(Debug, Clone)]
pub struct WriteKey {
    key: IdempotencyKey,
    /// Whether an earlier command may have sent the write.
    is_repeated: bool,
}

impl WriteKey {
    /// Creates a new random key.
    pub fn random() -> Self {
        Self { key: random_idempotency_key(), is_repeated: false }
    }

    /// Derives the key from `parts`, in this order: the same parts always give the same key.
    pub fn from_parts(parts: &[&[u8]]) -> Self {
        let mut hasher = blake3::Hasher::new();
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let key = IdempotencyKey::new(&hasher.finalize().to_hex()).expect("hexadecimal digits are printable");
        Self { key, is_repeated: true }
    }

    /// Derives the key for one part of a command that needs several writes.
    pub fn part(&self, number: u64) -> Self {
        match number {
            0 => self.clone(),
            _ => Self {
                is_repeated: self.is_repeated,
                ..Self::from_parts(&[self.key.as_str().as_bytes(), &number.to_be_bytes()])
            },
        }
    }

    /// The key as request metadata.
    pub fn to_metadata(&self) -> MetadataValue<Ascii> {
        to_metadata(&self.key)
    }

    /// Explains why the write failed: that nothing was written if that is certain, and how to continue if its outcome is
    /// unknown.
    pub fn explain(&self, error: CallError) -> Failure {
        // A node cannot know that there was no earlier attempt.
        let wrote_nothing = error.was_not_served() && !self.is_repeated;
        let is_stated = error.stated_effect().is_some();
        let failure = Failure::from(error);
        if wrote_nothing && is_stated {
            return failure.replace_prefix(NOTHING_WRITTEN_NOW, NOTHING_WRITTEN);
        }
        if wrote_nothing {
            return failure.at(NOTHING_WRITTEN.trim_end_matches(": "));
        }
        if failure.exit() == Exit::Unknown {
            let key = &self.key;
            failure.hint(format!("repeat the command with --idempotency-key '{key}': the write takes effect only once"))
        } else {
            failure
        }
    }
}
