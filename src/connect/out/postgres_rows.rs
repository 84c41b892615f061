//! The output that copies relationships to the user's PostgreSQL: into a table that the output creates, or by SQL
//! statements that the user has configured. The output's position in the cluster's log is committed in the same
//! transaction.

use std::time::Duration;

use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{Relationship, RelationshipUpdate};

use super::change_stream::{Target, TargetEvent, Transaction};
use super::config::{RelationshipSelection, Statements, SubjectKinds};
use super::permissions;
use super::statement_template::{Field, StatementTemplate};
use crate::error::ConnectorError;
use crate::postgres::{OutputPosition, PositionTable, Values};

/// The name of our own table.
const TABLE: &str = "relationships";

pub(super) struct PostgresRows {
    position_table: PositionTable,
    changes: RelationshipSelection,
    /// The statements for all relations, if the file has none.
    own: Statements,
    /// The kinds of subjects that the schema allowed at the start, and those that have arrived since.
    kinds: SubjectKinds,
    /// The state up to which everything was received, but not committed yet.
    next: Option<String>,
    /// Whether a snapshot is incomplete.
    is_partial: bool,
}

/// Statements, each with the values of its runs.
type Runs<'s> = Vec<(&'s StatementTemplate, Vec<Values>)>;

impl PostgresRows {
    pub(super) fn new(
        position_table: PositionTable,
        changes: &RelationshipSelection,
        kinds: SubjectKinds,
    ) -> Result<Self, ConnectorError> {
        position_table.require_settings(|settings| settings != permissions::SETTINGS)?;
        let own = own(&position_table.name(TABLE));
        Ok(Self { position_table, changes: changes.clone(), own, kinds, next: None, is_partial: false })
    }

    pub(super) async fn leave(self) {
        self.position_table.release().await;
    }

    async fn clear(&mut self) -> Result<(), ConnectorError> {
        if self.changes.statements.is_empty() {
            let table = self.position_table.name(TABLE);
            self.position_table.define(&create(&table)).await?;
            self.position_table.run(&self.own.clear.sql, &[Values::new()]).await?;
            return Ok(());
        }
        for statements in self.changes.statements.values() {
            self.position_table.run(&statements.clear.sql, &[Values::new()]).await?;
        }
        Ok(())
    }

    async fn write(&mut self, updates: &[RelationshipUpdate]) -> Result<(), ConnectorError> {
        let mut runs = Runs::new();
        let missing = Relationship::default();
        for update in updates {
            let relationship = update.relationship.as_ref().unwrap_or(&missing);
            let statements = if self.changes.statements.is_empty() {
                &self.own
            } else {
                // A later schema may allow more kinds.
                let added =
                    self.changes.add_subject_kind(&mut self.kinds, relation_of(relationship), kind_of(relationship));
                added.map_err(ConnectorError::Setup)?;
                self.changes.statements.get(&relation_of(relationship)).ok_or_else(|| unknown(relationship))?
            };
            let statement = match update.operation() {
                Operation::Create | Operation::Touch => {
                    validate_qualifiers(&statements.touch, relationship)?;
                    &statements.touch
                }
                Operation::Delete => &statements.delete,
                Operation::Unspecified => {
                    const UNKNOWN: &str = "the cluster sent a change that this version does not know; use a newer \
                                           version";
                    return Err(ConnectorError::Setup(UNKNOWN.to_owned()));
                }
            };
            let values = statement.values(relationship);
            match runs.last_mut() {
                Some((last, all)) if *last == statement => all.push(values),
                _ => runs.push((statement, vec![values])),
            }
        }
        for (statement, values) in runs {
            self.position_table.run(&statement.sql, &values).await?;
        }
        Ok(())
    }
}

impl Target for PostgresRows {
    fn reached(&self) -> Option<&OutputPosition> {
        self.position_table.reached()
    }

    fn obstacle_to_resuming(&self) -> Option<String> {
        self.position_table.missing_history_hash()
    }

    async fn receive(&mut self, event: TargetEvent) -> Result<(), ConnectorError> {
        match event {
            TargetEvent::SnapshotBegin => {
                self.is_partial = true;
                self.clear().await?;
            }
            TargetEvent::SnapshotRows(relationships) => {
                let touch = |relationship| RelationshipUpdate {
                    operation: Operation::Touch.into(),
                    relationship: Some(relationship),
                };
                self.write(&relationships.into_iter().map(touch).collect::<Vec<_>>()).await?;
            }
            TargetEvent::SnapshotEnd(zookie) => (self.is_partial, self.next) = (false, Some(zookie)),
            TargetEvent::Changed(Transaction { updates, zookie, .. }) => {
                self.write(&updates).await?;
                self.next = Some(zookie);
            }
            TargetEvent::Reached(zookie) => self.next = Some(zookie),
        }
        Ok(())
    }

    async fn settle(&mut self, history_hash: &str, age: Option<Duration>) -> Result<(), ConnectorError> {
        if self.is_partial {
            return Ok(());
        }
        let last = self.next.take().or_else(|| self.position_table.reached().map(|reached| reached.zookie.clone()));
        let Some(zookie) = last else { return Ok(()) };
        let history_hash = history_hash.to_owned();
        self.position_table
            .commit(OutputPosition { zookie, history_hash, settings: self.changes.settings(), age })
            .await
    }
}

/// `type#relation`.
fn relation_of(relationship: &Relationship) -> String {
    let object_type = relationship.resource.as_ref().map(|object| object.object_type.as_str());
    format!("{}#{}", object_type.unwrap_or_default(), relationship.relation)
}

/// The type of the subject, and its relation.
fn kind_of(relationship: &Relationship) -> (String, String) {
    let subject = relationship.subject.as_ref();
    let kind = subject.and_then(|it| Some((it.object.as_ref()?.object_type.clone(), it.optional_relation.clone())));
    kind.unwrap_or_default()
}

fn unknown(relationship: &Relationship) -> ConnectorError {
    ConnectorError::Setup(format!("the output has no statements for {}", relation_of(relationship)))
}

/// Rejects a relationship with a caveat or an expiration if its row would lack them.
fn validate_qualifiers(touch: &StatementTemplate, relationship: &Relationship) -> Result<(), ConnectorError> {
    let limits = [
        (relationship.optional_caveat.is_some(), Field::Caveat, "a caveat", "{caveat}"),
        (relationship.optional_expires_at.is_some(), Field::ExpiresAt, "an end", "{expires_at}"),
    ];
    match limits.into_iter().find(|(is_there, field, ..)| *is_there && !touch.has(*field)) {
        None => Ok(()),
        Some((_, _, what, field)) => Err(ConnectorError::Setup(format!(
            "a relationship of {} has {what}, which its row would lack: put {field} into the statement `touch`",
            relation_of(relationship)
        ))),
    }
}

const KEY: &str = "resource_type, resource_id, relation, subject_type, subject_id, subject_relation";

fn create(table: &str) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {table} (resource_type text NOT NULL, resource_id text NOT NULL, relation text NOT NULL, \
         subject_type text NOT NULL, subject_id text NOT NULL, subject_relation text NOT NULL, \
         caveat text, context jsonb, expires_at timestamptz, PRIMARY KEY ({KEY}))"
    )
}

fn own(table: &str) -> Statements {
    let made = |text: &str| StatementTemplate::parse(text).expect("it names fields that there are");
    let touch = format!(
        "INSERT INTO {table} ({KEY}, caveat, context, expires_at) VALUES ({{resource_type}}, {{resource_id}}, {{relation}}, \
         {{subject_type}}, {{subject_id}}, {{subject_relation}}, {{caveat}}, {{context}}, {{expires_at}}) ON CONFLICT ({KEY}) \
         DO UPDATE SET caveat = excluded.caveat, context = excluded.context, expires_at = excluded.expires_at"
    );
    let delete = format!(
        "DELETE FROM {table} WHERE resource_type = {{resource_type}} AND resource_id = {{resource_id}} AND \
         relation = {{relation}} AND subject_type = {{subject_type}} AND subject_id = {{subject_id}} AND \
         subject_relation = {{subject_relation}}"
    );
    Statements { touch: made(&touch), delete: made(&delete), clear: made(&format!("DELETE FROM {table}")) }
}
