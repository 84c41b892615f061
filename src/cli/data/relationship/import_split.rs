//! Splits the file of an import into the lines that must be staged, and the grants that can follow without a job.
//!
//! A line can follow if it only gives access: its relation never restricts, and it has no caveat or expiration that could
//! replace a wider one. Each state between such lines allows no more than the state after the import. They wait in a spool, and
//! a line is left out there if a later line has replaced it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_cli_common::connection::Connection;
use quorate_cli_common::job::{LoadJobs, StoreOrder};
use quorate_cli_common::spool::{Spool, SpoolReader};
use quorate_convert::to_stored_tuple;
use quorate_core::model::{Tuple, TupleKey, TypeRelation};
use quorate_validation::text_format::line_reader::{LineError, Records};
use quorate_validation::text_format::relationship_syntax::relationship_to_wire;
use quorate_wire::authzed::v1::{Relationship, RelationshipFilter};
use tokio::runtime::Handle;

use super::disambiguation::first;

/// In [`LastLines`]: no spooled line of the relationship is written.
const NEVER: u64 = u64::MAX;

/// For the relationships in which the order of the lines matters: the position in the spool from which their lines are written.
#[derive(Default)]
struct LastLines {
    hashers: [RandomState; 2],
    lines: HashMap<[u64; 2], u64>,
}

impl LastLines {
    fn hash(&self, key: &TupleKey) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(key))
    }

    fn get(&self, key: &TupleKey) -> u64 {
        self.lines.get(&self.hash(key)).copied().unwrap_or_default()
    }

    fn set(&mut self, key: &TupleKey, position: u64) {
        self.lines.insert(self.hash(key), position);
    }
}

/// The grants that follow the staged lines.
#[derive(Default)]
pub(super) struct LaterGrants {
    spool: Spool,
    last_lines: LastLines,
    pub(super) count: u64,
    /// How far the file has been read.
    pub(super) last_line: u64,
    pub(super) bytes: u64,
}

impl LaterGrants {
    pub(super) fn into_records(self) -> std::io::Result<SpooledGrants> {
        let Self { spool, last_lines, last_line: end, .. } = self;
        Ok(SpooledGrants { spool: spool.into_reader()?, last_lines, position: 0, line: 0, end })
    }
}

/// The lines of a file that must be staged. Puts the others into `later`. Must be read outside of `runtime`.
pub(super) struct StagedLines<R> {
    pub(super) records: R,
    pub(super) order: Arc<StoreOrder>,
    pub(super) later: Arc<Mutex<LaterGrants>>,
    /// The number of lines that are still staged in any case, so that a file of one batch stays one write.
    pub(super) leading: usize,
    /// The relations of the lines with a caveat or an expiration, and whether the store had relationships in each.
    pub(super) in_use: HashMap<TypeRelation, bool>,
    pub(super) jobs: Arc<LoadJobs>,
    pub(super) cluster: Connection,
    pub(super) runtime: Handle,
}

impl<R> StagedLines<R> {
    /// Whether the store has relationships in the relation of `key`, or may have.
    fn is_in_use(&mut self, key: &TupleKey) -> bool {
        let relation = TypeRelation { object_type: key.resource.object_type.clone(), relation: key.relation.clone() };
        *self.in_use.entry(relation).or_insert_with(|| {
            let (resource_type, optional_relation) = (key.resource.object_type.to_string(), key.relation.to_string());
            let filter = RelationshipFilter { resource_type, optional_relation, ..RelationshipFilter::default() };
            !matches!(self.runtime.block_on(first(&self.cluster, filter)), Ok(None))
        })
    }

    /// Counts a line, and returns whether it is staged in any case. The jobs begin with the first line that is not.
    fn count_leading(&mut self) -> bool {
        // After a failure every line is staged, which reports the failure.
        if self.leading == 0 && !self.jobs.has_begun() && self.runtime.block_on(self.jobs.begin()).is_err() {
            self.leading = usize::MAX;
        }
        let is_leading = self.leading > 0;
        self.leading = self.leading.saturating_sub(1);
        is_leading
    }

    /// Spools the line if it can follow.
    fn defers(&mut self, line: u64, tuple: &Tuple) -> std::io::Result<bool> {
        let is_leading = self.count_leading();
        let Tuple { key, qualifiers } = tuple;
        if self.order.may_restrict(key.resource.object_type.as_str(), key.relation.as_str()) {
            return Ok(false);
        }
        // A wrong line is staged, so that the cluster refuses it before anything is written.
        let may_follow = !is_leading
            && self.order.schema().is_some_and(|schema| schema.check_tuple(tuple).is_ok())
            && (qualifiers.is_empty() || !self.is_in_use(key));
        let mut later = self.later.lock();
        if !may_follow || later.last_lines.get(key) == NEVER {
            later.last_lines.set(key, NEVER);
            return Ok(false);
        }
        if !qualifiers.is_empty() {
            let position = later.count;
            later.last_lines.set(key, position);
        }
        later.spool.push(&line)?;
        later.spool.push(&relationship_to_wire(tuple))?;
        later.count += 1;
        Ok(true)
    }
}

impl<R: Records<Item = Tuple>> Records for StagedLines<R> {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        loop {
            let next = self.records.next()?;
            {
                let mut later = self.later.lock();
                (later.last_line, later.bytes) = (self.records.last_line(), self.records.bytes());
            }
            let Some((line, tuple)) = next else { return Ok(None) };
            if !self.defers(line, &tuple).map_err(|error| LineError::Record { line, problem: error.to_string() })? {
                return Ok(Some((line, tuple)));
            }
        }
    }

    fn last_line(&self) -> u64 {
        self.records.last_line()
    }

    fn bytes(&self) -> u64 {
        self.records.bytes()
    }
}

/// The lines that follow, in the order of the file.
pub(super) struct SpooledGrants {
    spool: SpoolReader,
    last_lines: LastLines,
    /// The number of lines that were taken from the spool.
    position: u64,
    line: u64,
    /// The last line of the file.
    end: u64,
}

impl Records for SpooledGrants {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        loop {
            let after = self.line;
            let unreadable = |problem: String| LineError::Record { line: after + 1, problem };
            let Some(line) = self.spool.pop::<u64>().map_err(|error| unreadable(error.to_string()))? else {
                self.line = self.end;
                return Ok(None);
            };
            let relationship = self.spool.pop::<Relationship>().map_err(|error| unreadable(error.to_string()))?;
            let tuple = to_stored_tuple(relationship.unwrap_or_default());
            let tuple = tuple.map_err(|error| LineError::Record { line, problem: error.to_string() })?;
            // One line of JSON can have many relationships.
            self.line = line - 1;
            self.position += 1;
            if self.position > self.last_lines.get(&tuple.key) {
                return Ok(Some((line, tuple)));
            }
        }
    }

    fn last_line(&self) -> u64 {
        self.line
    }

    /// The progress of this pass is shown in lines.
    fn bytes(&self) -> u64 {
        self.line
    }
}
