//! Refuses queries that depend on a *silent source*: a database or topic that a connector reads, and that was not known
//! to be current for longer than its limit (the *maximum silence*). Nodes and edges both use this module.
//! The [gate of a job](JobGate) refuses queries in the same way.
//!
//! The schema alone says whether a query depends on a source: the missing changes could lead an evaluation anywhere.

use std::time::Duration;

use super::{Question, Schema, stored_for_known};
use crate::model::{
    Error, ErrorCode, JobGate, RelationName, Revision, SilenceLimit, TimestampMs, TypeName, TypeRelation,
};
use crate::mutant::Mutant;

/// The detail of an error that names a job.
const JOB: &str = "job";

/// The sources that one answer must not depend on. Almost always empty, and then free.
#[derive(Debug, Clone, Default)]
pub struct SilentSources(Vec<SilenceLimit>);

impl SilentSources {
    /// The sources that are silent for an answer from the state at `revision`. A state from before the end of a source's last
    /// silence may lack the revocations of all that time.
    pub fn among(limits: &[SilenceLimit], revision: Revision, now: TimestampMs) -> Self {
        Self(limits.iter().filter(|limit| limit.is_exceeded(now) || revision < limit.resumed_at).cloned().collect())
    }

    /// Adds the gates that cover the state at `revision`.
    pub fn with_gates(mut self, gates: &[JobGate], revision: Revision) -> Self {
        self.0.extend(gates.iter().filter(|gate| gate.covers(revision)).map(JobGate::as_limit));
        self
    }

    /// Whether [`Self::refuse`] has given this error because of a gate.
    pub fn is_of_gate(error: &Error) -> bool {
        error.details.iter().any(|(name, _)| *name == JOB)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails if the permission or relation can depend on a relation of a silent source.
    pub fn refuse(&self, schema: &Schema, object_type: &TypeName, permission: &RelationName) -> Result<(), Error> {
        if self.is_empty() {
            return Ok(());
        }
        let question = Question { definition: object_type.clone(), member: Some(permission.clone()) };
        let mut read = stored_for_known(schema, &[question]);
        if Mutant::SilenceIgnoresOtherTypes.is_on() {
            read.retain(|(of, _)| of == object_type);
        }
        let is_read = |owned: &TypeRelation| read.contains(&(owned.object_type.clone(), owned.relation.clone()));
        let Some(limit) = self.0.iter().find(|limit| limit.is_of_copy() || limit.relations.iter().any(is_read)) else {
            return Ok(());
        };
        if limit.names_primary() {
            let message = format!(
                "the store is a read-only copy that has exceeded its maximum silence of {:?}: revocations may be missing; ask \
                 its primary, or start its migration; see `quorate store show`",
                Duration::from_millis(limit.max_silence_ms)
            );
            return Err(Error::new(ErrorCode::Unavailable, message).with("source", &limit.source));
        }
        if limit.is_gate() {
            let message = format!(
                "{object_type}#{permission} depends on a large job, of whose restrictions this state has only a part; ask \
                 again in a few seconds, or about another state"
            );
            return Err(Error::new(ErrorCode::Unavailable, message).with(JOB, &limit.source));
        }
        let message = format!(
            "{object_type}#{permission} depends on the source {}, which has exceeded its maximum silence of {:?}: revocations \
             may be missing; start or repair its connector (see `quorate connect sources list`), or in an emergency lift the \
             limit with `quorate connect sources limit`",
            limit.source,
            Duration::from_millis(limit.max_silence_ms)
        );
        Err(Error::new(ErrorCode::Unavailable, message).with("source", &limit.source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Language, SourceName};

    const SCHEMA: &str = "
        definition user {}
        definition team { relation member: user }
        definition doc {
            relation owner: user
            relation team: team
            relation banned: team#member
            permission edit = owner
            permission view = owner + team->member
            permission share = owner - banned
        }";

    #[test]
    fn only_queries_that_depend_on_a_silent_source_are_refused() {
        let schema = crate::schema::read(Language::Spicedb, SCHEMA).unwrap();
        let member = TypeRelation {
            object_type: TypeName::new("team").unwrap(),
            relation: RelationName::new("member").unwrap(),
        };
        let limits = [SilenceLimit {
            source: SourceName::new("crm").unwrap(),
            relations: vec![member],
            max_silence_ms: 5_000,
            counted_from: TimestampMs(1_000),
            resumed_at: Revision::new(7),
        }];
        let refused = |revision: u64, now: u64| {
            let silent = SilentSources::among(&limits, Revision::new(revision), TimestampMs(now));
            let doc = TypeName::new("doc").unwrap();
            let mut names = vec!["owner", "team", "banned", "edit", "view", "share", "unknown"];
            names.retain(|name| silent.refuse(&schema, &doc, &RelationName::new(name).unwrap()).is_err());
            names
        };
        assert!(refused(7, 5_999).is_empty());
        assert_eq!(refused(7, 6_000), ["banned", "view", "share"]);
        assert_eq!(refused(6, 2_000), ["banned", "view", "share"], "a state from before the source caught up");
    }
}
