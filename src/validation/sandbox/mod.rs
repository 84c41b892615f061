//! Evaluates queries about a schema and relationships in memory, without a cluster. It uses the same language, the same
//! graph and the same evaluation as a node, but no log and no disk.

mod data;
mod membership;
mod membership_trace;

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

pub use data::ObjectRelation;
use data::SandboxData;
pub use membership::{Membership, WildcardException};
use quorate_core::caveat::{Caveat, CaveatContext, ParameterType};
use quorate_core::engine::{CheckItem, Explanation, Plan, ResourceQuery, SubjectQuery};
use quorate_core::graph::{GraphFull, GraphRevision, GraphView, GraphWriter, RelationSet};
use quorate_core::model::{CaveatName, Decision, Error, ErrorCode, ObjectId, Revision, Tuple, limits};
use quorate_core::schema::Schema;
use quorate_core::store::TupleReader as _;

use super::Environment;
use super::environment::QUERY_TIMEOUT;

/// A schema with relationships in memory.
pub struct Sandbox<'a> {
    environment: &'a Environment<'a>,
    plan: Plan,
    writer: GraphWriter,
    reached: GraphRevision,
    view: GraphView,
}

/// Why relationships could not be added.
#[derive(Debug)]
pub struct RefusedTuple {
    /// The position of the relationship in the list.
    pub position: usize,
    pub error: Error,
}

impl<'a> Sandbox<'a> {
    /// Creates a sandbox without relationships.
    pub fn new(environment: &'a Environment<'a>, schema: Arc<Schema>) -> Self {
        let reached = GraphRevision::default();
        let mut writer = GraphWriter::new(RelationSet::all(), reached.clone());
        let view = publish(&mut writer, &reached);
        Self { environment, plan: Plan::new(schema), writer, reached, view }
    }

    /// Adds `tuples`, which must be new, and allowed by the schema. After an error, the sandbox must not be used.
    pub fn add<'t>(&mut self, tuples: impl Iterator<Item = &'t Tuple>) -> Result<(), RefusedTuple> {
        let mut seen = HashSet::new();
        let mut values = BTreeMap::<_, usize>::new();
        let at = next(&self.reached);
        for (position, tuple) in tuples.enumerate() {
            let wrong = |error| RefusedTuple { position, error };
            let schema = self.plan.schema();
            schema.check_tuple(tuple).map_err(|error| wrong(schema.with_suggestion(error)))?;
            if !seen.insert(&tuple.key) || matches!(self.view.lookup(&tuple.key), Ok(Some(_))) {
                let message = format!("`{}` is listed twice", tuple.key);
                return Err(wrong(Error::new(ErrorCode::DuplicateUpdate, message)));
            }
            let resource = &tuple.key.resource;
            let name = &tuple.key.relation;
            if let Some(of) = self.plan.schema().attribute(resource.object_type.as_str(), name.as_str()) {
                let count = values.entry((resource, name)).and_modify(|count| *count += 1).or_insert(1);
                if *count > if of.is_set { limits::VALUES_PER_SET } else { 1 } {
                    let message = format!("`{resource}#{name}` has type `{of}`, and cannot have {count} values");
                    return Err(wrong(Error::new(ErrorCode::DuplicateUpdate, message)));
                }
            }
            self.writer.put(at, tuple).map_err(|error| wrong(full(error)))?;
        }
        self.view = publish(&mut self.writer, &self.reached);
        Ok(())
    }

    pub fn remove<'t>(&mut self, tuples: impl Iterator<Item = &'t Tuple>) {
        let at = next(&self.reached);
        for tuple in tuples {
            self.writer.delete(at, &tuple.key);
        }
        self.view = publish(&mut self.writer, &self.reached);
    }

    /// Makes the results of the caveats of relationships unknown, whatever context is stored with them.
    pub fn leave_caveats_open(&mut self) -> Result<(), Error> {
        const UNKNOWN: &str = "unknown";
        if self.plan.schema().caveats.is_empty() {
            return Ok(());
        }
        let parameters = BTreeMap::from([(UNKNOWN.to_owned(), ParameterType::Bool)]);
        let open =
            |name: &CaveatName| Caveat::compile(name, &parameters, UNKNOWN).expect("a parameter is an expression");
        let mut schema = Schema::clone(self.plan.schema());
        // Permissions that call a caveat on attributes need its real definition. In that case, keep the caveats, and
        // give the relationships an extra caveat that is always unknown. Its name has a hyphen, so that it cannot clash
        // with a caveat of the schema.
        let other = schema.outline.uses_attributes.then(|| CaveatName::new("left-open").expect("a constant"));
        match &other {
            Some(name) => schema.caveats.extend([(name.clone(), Arc::new(open(name)))]),
            None => schema.caveats = schema.caveats.keys().map(|name| (name.clone(), Arc::new(open(name)))).collect(),
        }
        self.plan = Plan::new(Arc::new(schema));
        let at = next(&self.reached);
        let mut written = Ok(());
        self.view.all(&mut |mut row| {
            if let Some(caveat) = &mut row.tuple.qualifiers.caveat {
                caveat.context_json.clear();
                if let Some(other) = &other {
                    caveat.name = other.to_string();
                }
                written = self.writer.put(at, &row.tuple);
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.view = publish(&mut self.writer, &self.reached);
        written.map_err(full)
    }

    pub fn check(&self, item: &CheckItem) -> Result<Decision, Error> {
        self.ask(|facts| facts.check(item))
    }

    /// Answers one check, and says why.
    pub fn explain(&self, item: &CheckItem) -> Result<(Decision, Explanation), Error> {
        self.ask(|facts| facts.explain(item))
    }

    /// Returns all members of a relation or permission, with the relations that name them. After
    /// [`Self::leave_caveats_open`], a member under a caveat is conditional whatever its context, as in SpiceDB.
    pub fn members(&self, userset: &ObjectRelation) -> Result<Vec<Membership>, Error> {
        self.ask(|facts| membership::members(facts, userset))
    }

    /// Returns all objects on which a subject has a relation or permission, in the order of their ids. No result is a
    /// denial.
    pub fn resources(&self, query: ResourceQuery, context: CaveatContext) -> Result<Vec<(ObjectId, Decision)>, Error> {
        self.ask(|facts| facts.resources(query, context))
    }

    /// Returns all subjects of a kind that have a relation or permission, in the order of their ids. No result is a
    /// denial. If all subjects of the type have it, the wildcard is included.
    pub fn subjects(&self, query: SubjectQuery, context: CaveatContext) -> Result<Vec<(ObjectId, Decision)>, Error> {
        self.ask(|facts| facts.lookup_subjects(query, context))
    }

    fn ask<T>(&self, ask: impl FnOnce(&SandboxData<'_>) -> Result<T, Error>) -> Result<T, Error> {
        let now = self.environment.now;
        let cancel_token = self.environment.query();
        ask(&SandboxData { plan: &self.plan, tuples: &self.view, now, cancel_token }).map_err(|error| {
            if error.code == ErrorCode::DeadlineExceeded {
                Error::new(error.code, format!("no answer within {QUERY_TIMEOUT:?}"))
            } else {
                error
            }
        })
    }
}

fn next(reached: &GraphRevision) -> Revision {
    Revision::new(reached.revision().index() + 1)
}

/// Makes what was written readable, at the next revision.
fn publish(writer: &mut GraphWriter, reached: &GraphRevision) -> GraphView {
    let at = next(reached);
    writer.publish(at);
    reached.advance(at);
    writer.graph().view(at).expect("it was published just now")
}

fn full(error: GraphFull) -> Error {
    Error::new(ErrorCode::ResourceExhausted, error.to_string())
}
