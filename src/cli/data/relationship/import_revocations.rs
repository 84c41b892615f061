//! Finds what others have revoked since an import began, so that no line of the import brings that back. The cluster does the same
//! for a line from the moment when it is staged.

use std::collections::{HashMap, HashSet};

use futures::StreamExt as _;
use quorate_cli_common::call_error::CallError;
use quorate_cli_common::connection::{Connection, ConnectionArgs, WatchEvent, WatchOptions};
use quorate_cli_common::consistency::exactly;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::job::StoreOrder;
use quorate_convert::{Zookie, to_stored_tuple};
use quorate_core::model::{Tuple, TupleKey, TypeRelation, limits};
use quorate_io::wall_clock;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{RelationshipFilter, WatchKind, WatchRequest, ZedToken};

use super::disambiguation::{first, first_at};
use super::import_staging::PATIENCE;
use super::undo::latest_zookie;

pub(super) fn relation_of(key: &TupleKey) -> TypeRelation {
    TypeRelation { object_type: key.resource.object_type.clone(), relation: key.relation.clone() }
}

fn filter_of(TypeRelation { object_type, relation }: &TypeRelation) -> RelationshipFilter {
    let (resource_type, optional_relation) = (object_type.to_string(), relation.to_string());
    RelationshipFilter { resource_type, optional_relation, ..RelationshipFilter::default() }
}

/// Whether the store may have relationships in `relation`, or had some when the import began.
pub(super) async fn is_in_use(cluster: &Connection, order: &StoreOrder, relation: &TypeRelation) -> bool {
    if !matches!(first(cluster, filter_of(relation)).await, Ok(None)) {
        return true;
    }
    let Some(start) = order.zookie() else { return false };
    matches!(first_at(cluster, filter_of(relation), exactly(start)).await, Ok(Some(_)))
}

/// The revocations during one import.
pub(super) struct Revocations<'a> {
    connection: &'a ConnectionArgs,
    cluster: &'a Connection,
    /// The connection for watches, once one was needed.
    streams: Option<Connection>,
    /// The relations of staged lines, and whether a line of each can bring back what was revoked.
    is_watched: HashMap<TypeRelation, bool>,
    /// What was revoked in the watched relations, up to the state `through`.
    revoked: HashSet<TupleKey>,
    through: Option<String>,
}

impl<'a> Revocations<'a> {
    pub(super) fn new(connection: &'a ConnectionArgs, cluster: &'a Connection) -> Self {
        Self { connection, cluster, streams: None, is_watched: HashMap::new(), revoked: HashSet::new(), through: None }
    }

    /// Reads the revocations so far, if they can concern `lines`, which are about to be staged.
    pub(super) async fn catch_up(&mut self, order: &StoreOrder, lines: &[Tuple]) -> Result<(), Failure> {
        let Some(start) = order.zookie() else { return Ok(()) };
        let mut is_concerned = false;
        for relation in lines.iter().map(|line| relation_of(&line.key)).collect::<HashSet<_>>() {
            if !self.is_watched.contains_key(&relation) {
                let is_watched = order.may_grant(&relation) && is_in_use(self.cluster, order, &relation).await;
                if is_watched {
                    self.through = None;
                }
                self.is_watched.insert(relation.clone(), is_watched);
            }
            is_concerned |= self.is_watched[&relation];
        }
        if is_concerned {
            let watched: Vec<_> = self.is_watched.iter().filter(|(_, it)| **it).map(|(of, _)| of.clone()).collect();
            let (from, mut found) = (self.through.clone().unwrap_or_else(|| start.to_owned()), Vec::new());
            self.through = Some(self.read(&watched, &from, |key| found.push(key)).await?);
            self.revoked.extend(found.into_iter().filter(|key| order.may_grant(&relation_of(key))));
        }
        Ok(())
    }

    /// `lines` without the relationships that [`Self::catch_up`] has found revoked.
    pub(super) fn without_revoked(&self, mut lines: Vec<Tuple>) -> Vec<Tuple> {
        lines.retain(|line| !self.revoked.contains(&line.key));
        lines
    }

    /// Visits at least the relationships of `relations` that were deleted, or got a caveat or an expiration, after the state
    /// `start`. Returns the state up to which it has read.
    pub(super) async fn read(
        &mut self,
        relations: &[TypeRelation],
        start: &str,
        mut visit: impl FnMut(TupleKey),
    ) -> Result<String, Failure> {
        let revision = |token: &str| Zookie::decode(token).ok().map(|zookie| zookie.revision);
        let latest = latest_zookie(self.cluster).await?;
        let (mut through, end) = (revision(start), revision(&latest));
        let mut filters: Vec<_> = relations.iter().map(filter_of).collect();
        if filters.len() > limits::WATCH_FILTERS {
            filters.clear();
        }
        let kinds = [WatchKind::IncludeRelationshipUpdates, WatchKind::IncludeCheckpoints];
        let request = WatchRequest {
            optional_start_cursor: Some(ZedToken { token: start.to_owned() }),
            optional_relationship_filters: filters,
            optional_update_kinds: kinds.map(i32::from).to_vec(),
            ..WatchRequest::default()
        };
        let streams = match self.streams.take() {
            Some(streams) => streams,
            None => self.connection.open_streams()?,
        };
        let options = WatchOptions { patience: PATIENCE, ..WatchOptions::new(request) };
        let mut watch = self.streams.insert(streams).watch(options);
        while through < end {
            let message = match watch.next().await.expect("the events of a watch have no end") {
                WatchEvent::Message(message) => message,
                WatchEvent::Opened | WatchEvent::Interrupted(_) => continue,
                WatchEvent::Failed(error) => {
                    return Err(Failure::from(CallError::from(error)).at("the revocations since the import began"));
                }
            };
            for update in message.updates {
                let is_deleted = update.operation() == Operation::Delete;
                let Ok(Tuple { key, qualifiers }) = to_stored_tuple(update.relationship.unwrap_or_default()) else {
                    continue;
                };
                // The cluster deletes what has expired. That is no revocation, and the import may renew it.
                let is_revoked = if is_deleted { !qualifiers.expired(wall_clock()) } else { !qualifiers.is_empty() };
                if is_revoked {
                    visit(key);
                }
            }
            through = through.max(revision(&message.changes_through.unwrap_or_default().token));
        }
        Ok(latest)
    }
}
