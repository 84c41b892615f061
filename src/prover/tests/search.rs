//! The brute-force search that the prover is tested against. Looks for *worlds* (small data sets) in which a subject
//! has one permission or expression and lacks another: all of the smallest worlds, and random larger ones, for every
//! type of subject and every userset.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_core::caveat::ValueType;
use quorate_core::engine::reference_evaluator::Truth;
use quorate_core::model::{ObjectRef, SubjectRef, TypeName};
use quorate_core::schema::{AllowedSubject, ExclusionCycle, Implication, InvalidTuples, Member, Rewrite, Schema};
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::circuit::{Bounds, Circuit, Schemas, Wire, object};
use super::dependencies::{MemberName, self_excluding};
use super::generator::member_names;
use super::reference::{decisions, defines, truths};
use super::text::{claim_text, language, schema_text};
use super::worlds::{Lanes, World};

/// Whether whoever has one expression also has another. Each is read in one of the schemas, given by its place.
#[derive(Debug, Clone)]
pub(super) struct Query {
    pub(super) name: String,
    pub(super) object_type: TypeName,
    pub(super) has: (usize, Rewrite),
    pub(super) lacks: (usize, Rewrite),
}

/// One schema or two, and queries about them.
pub(super) struct Case {
    pub(super) schemas: Vec<Arc<Schema>>,
    /// About the first schema.
    pub(super) assumptions: Vec<Implication>,
    pub(super) queries: Vec<Query>,
}

/// Who asks, in the order in which examples prefer them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SubjectClass {
    Object,
    /// A userset that some relation accepts.
    AcceptedUserset,
    OtherUserset,
}

/// A world that answers a query with no.
#[derive(Debug, Clone)]
pub(super) struct Refutation {
    pub(super) resource: ObjectRef,
    pub(super) subject: SubjectRef,
    pub(super) world: World,
}

/// For each class of subjects, the smallest refutation that was found.
pub(super) type Refutations = [Option<Refutation>; 3];

/// The wires of a query on one object.
struct Probe {
    query: usize,
    resource: ObjectRef,
    has: Wire,
    lacks: Wire,
}

impl Case {
    pub(super) fn class(&self, subject: &SubjectRef) -> SubjectClass {
        let members = self.schemas.iter().flat_map(|it| it.definitions.values()).flat_map(|it| it.members.values());
        match AllowedSubject::of(subject).filter(|_| subject.relation.is_some()) {
            None => SubjectClass::Object,
            Some(kind) if members.filter_map(Member::written).any(|it| it.allows(&kind)) => {
                SubjectClass::AcceptedUserset
            }
            Some(_) => SubjectClass::OtherUserset,
        }
    }

    /// Objects are alike, so the first of each type and its usersets stand for all subjects.
    fn subjects(&self) -> Vec<SubjectRef> {
        let mut subjects = Vec::new();
        for schema in &self.schemas {
            for definition in schema.definitions.values().filter(|it| !schema.is_value_type(it.name.as_str())) {
                let relations = member_names(definition).into_iter().map(Some).chain([None]);
                subjects.extend(relations.map(|relation| SubjectRef { object: object(&definition.name, 0), relation }));
            }
        }
        let is_common = |subject: &SubjectRef| self.schemas.iter().all(|it| defines(it, subject));
        subjects.retain(|it| self.class(it) != SubjectClass::OtherUserset || is_common(it));
        subjects.sort();
        subjects.dedup();
        subjects
    }

    /// The refutations of each query by subjects up to the class `last`, and how many worlds were tried. `batches` is how
    /// many are tried of each kind for a user; other subjects get fewer.
    pub(super) fn search(&self, rng: &mut StdRng, last: SubjectClass, batches: usize) -> (Vec<Refutations>, usize) {
        let schemas = Schemas::new(self.schemas.iter().map(Arc::as_ref).collect());
        let mut found = vec![Refutations::default(); self.queries.len()];
        let mut worlds = 0;
        for subject in self.subjects().iter().filter(|it| self.class(it) <= last) {
            let class = self.class(subject);
            let batches = match class {
                SubjectClass::Object if subject.object.object_type.as_str() == "user" => batches,
                SubjectClass::Object | SubjectClass::AcceptedUserset => batches.div_ceil(4),
                SubjectClass::OtherUserset => batches.div_ceil(16),
            };
            for (objects_per_type, is_exhaustive) in [(2, true), (rng.random_range(3..=4), false)] {
                let mut circuit = Circuit::new(&schemas, subject, objects_per_type);
                let probes = self.probes(&mut circuit);
                let assumed = self.assumed(&mut circuit);
                let mut smallest = circuit.space.all_batches();
                for turn in 0..batches {
                    let batch = if is_exhaustive { smallest.next() } else { Some(circuit.space.random_batch(rng)) };
                    let Some(batch) = batch else { break };
                    worlds += Lanes::BITS as usize;
                    let bounds = circuit.evaluate(&batch);
                    let Bounds { certain, possible } = &bounds;
                    if turn == 0 && !is_exhaustive && rng.random_ratio(1, 3) {
                        let world = circuit.space.world(&batch, 0);
                        self.compare_with_engine(subject, &probes, &bounds, &world);
                        if world.relationships.len() <= 12 && rng.random_ratio(1, 6) {
                            self.compare_with_reference(subject, &probes, &bounds, &world);
                        }
                    }
                    let broken =
                        assumed.iter().fold(0, |lanes, (has, lacks)| lanes | (possible[*has] & !certain[*lacks]));
                    let at_least = circuit.space.sizes(&batch);
                    for Probe { query, resource, has, lacks } in &probes {
                        let known = &mut found[*query][class as usize];
                        let no_smaller = known.as_ref().map_or(0, |it| at_least[it.world.relationships.len().min(11)]);
                        let denies = if self.denies_paradox(&self.queries[*query]) { certain } else { possible };
                        let hits = certain[*has] & !denies[*lacks] & !broken & !no_smaller;
                        let mut by_size = at_least[1..].iter().map(|larger| hits & !larger).chain([hits]);
                        if let Some(lanes) = by_size.find(|lanes| *lanes != 0) {
                            let world = circuit.space.world(&batch, lanes.trailing_zeros());
                            *known = Some(Refutation { resource: resource.clone(), subject: subject.clone(), world });
                        }
                    }
                }
            }
        }
        (found, worlds)
    }

    /// The first object may be the subject's, and the second stands for all others.
    fn probes(&self, circuit: &mut Circuit<'_>) -> Vec<Probe> {
        let mut probes = Vec::new();
        for (query, Query { object_type, has, lacks, .. }) in self.queries.iter().enumerate() {
            for resource in [object(object_type, 0), object(object_type, 1)] {
                let [has, lacks] = [has, lacks].map(|(side, rewrite)| circuit.has(*side, &resource, rewrite));
                probes.push(Probe { query, resource, has, lacks });
            }
        }
        probes
    }

    fn assumed(&self, circuit: &mut Circuit<'_>) -> Vec<(Wire, Wire)> {
        let mut assumed = Vec::new();
        for Implication { object_type, premise, conclusion } in &self.assumptions {
            for object in circuit.objects(object_type) {
                assumed.push((circuit.has(0, &object, premise), circuit.has(0, &object, conclusion)));
            }
        }
        assumed
    }

    /// What the probes ask of one schema, with the wires that answer.
    fn asked_of(&self, side: usize, probes: &[Probe]) -> Vec<((ObjectRef, &Rewrite), Wire)> {
        let expressions = probes.iter().flat_map(|probe| {
            let Query { has, lacks, .. } = &self.queries[probe.query];
            let both = [(has, probe.has), (lacks, probe.lacks)].into_iter().filter(|(it, _)| it.0 == side);
            both.map(|((_, rewrite), wire)| ((probe.resource.clone(), rewrite), wire))
        });
        expressions.collect()
    }

    /// Keeps the circuit honest: in the first world of a batch, it must answer as the reference evaluator does.
    fn compare_with_reference(&self, subject: &SubjectRef, probes: &[Probe], bounds: &Bounds, world: &World) {
        for (side, schema) in self.schemas.iter().enumerate() {
            let (asked, wires): (Vec<_>, Vec<_>) = self.asked_of(side, probes).into_iter().unzip();
            for ((truth, wire), asked) in truths(schema, world, subject, &asked).into_iter().zip(wires).zip(&asked) {
                let own = match (bounds.certain[wire] & 1, bounds.possible[wire] & 1) {
                    (1, _) => Truth::True,
                    (_, 0) => Truth::False,
                    _ => Truth::Undefined,
                };
                assert_eq!(own, truth, "the circuit is wrong about {asked:?} for {subject} in {world}\n{self}");
            }
        }
    }

    /// And as the engine does, which is the one that knows what a schema makes of relationships that it does not accept.
    fn compare_with_engine(&self, subject: &SubjectRef, probes: &[Probe], bounds: &Bounds, world: &World) {
        if !self.self_excluding().is_empty() {
            return;
        }
        for (side, (schema, other)) in self.schemas.iter().zip(self.schemas.iter().rev()).enumerate() {
            let asked = self.asked_of(side, probes);
            let named = asked.iter().filter_map(|((object, rewrite), wire)| {
                let Rewrite::Computed(name) = rewrite else { return None };
                Some(((object, name), bounds.certain[*wire] & 1 == 1))
            });
            let (named, own): (Vec<_>, Vec<_>) = named.unzip();
            let decided = decisions(schema, other, world, subject, &named);
            assert_eq!(own, decided, "the engine differs on {named:?} for {subject} in {world}\n{self}");
        }
    }

    /// Whether a subject lacks the second expression where it would follow from its own opposite. Otherwise that is an error.
    fn denies_paradox(&self, query: &Query) -> bool {
        self.schemas[query.lacks.0].paradox == ExclusionCycle::Denied
    }

    /// The members that exclude themselves in one of the schemas, over the relationships that any accepts.
    pub(super) fn self_excluding(&self) -> BTreeSet<MemberName> {
        self.schemas
            .iter()
            .zip(self.schemas.iter().rev())
            .flat_map(|(schema, other)| self_excluding(schema, other))
            .collect()
    }

    /// Whether the reference evaluator confirms a refutation, and finds the assumptions true for its subject.
    pub(super) fn confirms(&self, query: &Query, refutation: &Refutation) -> bool {
        let Refutation { resource, subject, world } = refutation;
        let truth = |(side, rewrite): &(usize, Rewrite)| {
            truths(&self.schemas[*side], world, subject, &[(resource.clone(), rewrite)]).remove(0)
        };
        let is_denied = |truth| truth == Truth::False || (truth == Truth::Undefined && self.denies_paradox(query));
        truth(&query.has) == Truth::True && is_denied(truth(&query.lacks)) && self.is_assumed(refutation, subject)
    }

    /// Whether a refutation will do as an example: then the assumptions also hold for each object that it names as a subject.
    pub(super) fn is_example(&self, query: &Query, refutation: &Refutation) -> bool {
        let mut others = refutation.objects().into_iter().cloned().map(SubjectRef::direct);
        self.confirms(query, refutation) && others.all(|other| self.is_assumed(refutation, &other))
    }

    fn is_assumed(&self, refutation: &Refutation, subject: &SubjectRef) -> bool {
        let mut asked = Vec::new();
        for Implication { object_type, premise, conclusion } in &self.assumptions {
            for object in refutation.objects().into_iter().filter(|it| it.object_type == *object_type) {
                asked.extend([(object.clone(), premise), (object.clone(), conclusion)]);
            }
        }
        let is_kept = |pair: &[Truth]| pair[0] == Truth::False || pair[1] == Truth::True;
        asked.is_empty() || truths(&self.schemas[0], &refutation.world, subject, &asked).chunks(2).all(is_kept)
    }
}

impl Refutation {
    /// The objects that it names, without wildcards and values.
    fn objects(&self) -> BTreeSet<&ObjectRef> {
        let named = self.world.relationships.iter().flat_map(|it| [&it.key.resource, &it.key.subject.object]);
        let named =
            named.filter(|it| !it.object_id.is_wildcard() && ValueType::of_name(it.object_type.as_str()).is_none());
        named.chain([&self.resource, &self.subject.object]).collect()
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.schemas.iter().try_for_each(|schema| writeln!(f, "{}", schema_text(schema)))?;
        if self.schemas.iter().any(|it| it.invalid_tuples == InvalidTuples::Ignored && !it.outline.is_model) {
            writeln!(f, "after the deletions that the new schema needs")?;
        }
        self.assumptions.iter().try_for_each(|it| writeln!(f, "assume {}", claim_text(it, language(&self.schemas[0]))))
    }
}

impl fmt::Display for Refutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}, given {}", self.subject, self.resource, self.world)
    }
}
