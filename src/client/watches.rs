//! The request and the results of [`Client::watch`]: every change of relationships, once and in order.

use std::fmt;

use futures::StreamExt as _;
use futures::future::ready;
use futures::stream::BoxStream;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{RelationshipUpdate, WatchKind, WatchRequest, ZedToken};
use tonic::Code;

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::internal::{WatchError, WatchEvent, WatchOptions, resuming_watch};
use crate::relationships::Relationship;
use crate::watch_streams::{WatchStreams, current_zookie};

/// The request of [`Client::watch`]: where the watch begins, and what it is about.
#[derive(Debug, Clone)]
pub struct Watch {
    start: Start,
    types: Vec<String>,
}

#[derive(Debug, Clone)]
enum Start {
    Existing,
    After(String),
    Now,
}

impl Watch {
    /// Begins with all existing relationships, as touches. These changes have no zookie; a checkpoint after them has the first.
    #[must_use]
    pub fn existing() -> Self {
        Self { start: Start::Existing, types: Vec::new() }
    }

    /// Begins after the state of a zookie, such as that of a [`Change`] or of a write.
    #[must_use]
    pub fn after(zookie: impl Into<String>) -> Self {
        Self { start: Start::After(zookie.into()), types: Vec::new() }
    }

    /// Begins with a checkpoint of the state in which [`Client::watch`] was called.
    #[must_use]
    pub fn from_now() -> Self {
        Self { start: Start::Now, types: Vec::new() }
    }

    /// Only the relationships whose resources have one of these types. Without any, all relationships.
    #[must_use]
    pub fn types(mut self, types: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.types.extend(types.into_iter().map(Into::into));
        self
    }
}

/// One transaction, a part of the existing relationships, or a checkpoint without updates.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Change {
    /// What has changed.
    pub updates: Vec<Update>,
    /// Where to [resume](Watch::after) after this change. `None` for a part of the existing relationships.
    pub zookie: Option<String>,
}

/// The change of one relationship.
#[derive(Debug, Clone, PartialEq)]
pub enum Update {
    /// The relationship exists now, with this caveat and this expiration.
    Touch(Relationship),
    /// The relationship no longer exists.
    Delete(Relationship),
}

/// A running watch. Dropping it ends the watch.
pub struct Changes(BoxStream<'static, Result<Change, Error>>);

impl Changes {
    /// Waits for the next change, and resumes at any node after a failure. No change is lost if the future is dropped, as in
    /// `tokio::select!`.
    ///
    /// # Errors
    /// After each of these errors, the next call tries again from the same zookie:
    /// - No node has served the watch within the [time limit](crate::ClientBuilder::wait_timeout).
    /// - A node refuses the watch, for example because the cluster no longer has the history after the zookie.
    /// - Two streams in a row have timed out without a message, as they do if a change is too large for a slow link.
    ///
    /// If the existing relationships break off, every call fails with the [code](Error::code) [`Code::Aborted`]: discard them, and
    /// begin a new watch.
    pub async fn next(&mut self) -> Result<Change, Error> {
        self.0.next().await.expect("the stream of a watch has no end")
    }

    /// The results of [`Self::next`] as a `Stream`. The stream never ends, also not after an error.
    ///
    /// ```no_run
    /// use futures::TryStreamExt as _;
    /// use quorate_client::watches::Watch;
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let mut changes = client.watch(&Watch::from_now()).await?.into_stream();
    /// while let Some(change) = changes.try_next().await? {
    ///     println!("{:?}", change.updates);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn into_stream(self) -> BoxStream<'static, Result<Change, Error>> {
        self.0
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl Client {
    /// Begins a watch. It reports relationships only, and no suspensions.
    ///
    /// ```no_run
    /// use std::collections::HashMap;
    ///
    /// use quorate_client::watches::{Update, Watch};
    ///
    /// # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let mut copy = HashMap::new();
    /// let mut changes = client.watch(&Watch::existing()).await?;
    /// loop {
    ///     for update in changes.next().await?.updates {
    ///         match update {
    ///             Update::Touch(relationship) => copy.insert(relationship.key(), relationship),
    ///             Update::Delete(relationship) => copy.remove(&relationship.key()),
    ///         };
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the zookie or a type is empty, or for [`Watch::from_now`] if no node answers. [`Changes::next`] reports all else.
    pub async fn watch(&self, watch: &Watch) -> Result<Changes, Error> {
        if watch.types.iter().any(String::is_empty) || matches!(&watch.start, Start::After(it) if it.is_empty()) {
            return Err(Error::new(ErrorKind::InvalidInput, "the watch has an empty zookie or type"));
        }
        let (after, checkpoint) = match &watch.start {
            Start::Existing => (None, None),
            Start::After(zookie) => (Some(zookie.clone()), None),
            // Without a zookie, a watch that broke before its first message would resume with a gap.
            Start::Now => {
                let zookie = Some(current_zookie(self).await?);
                (zookie.clone(), Some(Ok(Change { updates: Vec::new(), zookie })))
            }
        };
        let request = WatchRequest {
            optional_object_types: watch.types.clone(),
            optional_start_cursor: after.map(|token| ZedToken { token }),
            optional_update_kinds: vec![
                WatchKind::IncludeRelationshipUpdates.into(),
                WatchKind::IncludeCheckpoints.into(),
            ],
            ..Default::default()
        };
        let streams = WatchStreams::new(self);
        let options = WatchOptions { patience: self.wait_timeout, ..WatchOptions::new(request) };
        let events = resuming_watch(options, move |attempt| Box::pin(streams.clone().open(attempt)));
        let changes = events.filter_map(|event| ready(to_change(event)));
        Ok(Changes(futures::stream::iter(checkpoint).chain(changes).boxed()))
    }
}

/// What the application sees of an event.
fn to_change(event: WatchEvent) -> Option<Result<Change, Error>> {
    let unavailable = |error: WatchError, code| Error::new(ErrorKind::Unavailable, error).with_code(code);
    match event {
        WatchEvent::Opened => None,
        WatchEvent::Interrupted(error) => {
            tracing::info!(cause = %error, "a watch is interrupted");
            None
        }
        WatchEvent::Message(message) => {
            let zookie = message.changes_through.map(|zookie| zookie.token);
            Some(Ok(Change { updates: message.updates.into_iter().map(to_update).collect(), zookie }))
        }
        WatchEvent::Failed(WatchError::Call(error)) => Some(Err(Error::from_call(error))),
        WatchEvent::Failed(error @ WatchError::BrokenSnapshot) => Some(Err(unavailable(error, Code::Aborted))),
        WatchEvent::Failed(error @ WatchError::ChangeTooLarge) => Some(Err(unavailable(error, Code::DeadlineExceeded))),
    }
}

fn to_update(update: RelationshipUpdate) -> Update {
    let is_deleted = update.operation() == Operation::Delete;
    let relationship = Relationship::stored(update.relationship.unwrap_or_default());
    if is_deleted { Update::Delete(relationship) } else { Update::Touch(relationship) }
}
