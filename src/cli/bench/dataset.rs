//! Generates the dataset of `quorate bench`: a given number of relationships, arranged so that the answer to every
//! query can be calculated without a search. The same size and seed give the same dataset on every machine.
//!
//! The dataset has one part for each kind of query, and the parts share no object. The flat part (direct viewers of
//! documents) fills the remaining size. So one loaded dataset serves every workload.

use clap::ValueEnum;
use quorate_wire::authzed::v1::{
    CheckBulkPermissionsRequestItem, CheckPermissionRequest, Consistency, ObjectReference, Relationship,
    SubjectReference,
};
use rand::RngExt;
use rand::rngs::StdRng;

/// Fewest relationships that have room for every part.
pub(super) const MIN_RELATIONSHIPS: u64 = 1000;

/// The schema of the dataset.
pub(super) const SCHEMA: &str = include_str!("schema.zed");

/// All parts of a dataset.
#[derive(Debug, Clone)]
pub(super) struct Dataset {
    seed: u64,
    pub(super) flat: Flat,
    pub(super) nested: Chains,
    pub(super) arrows: Chains,
    pub(super) fan_out: FanOut,
    pub(super) algebra: Algebra,
    pub(super) lists: Lists,
}

impl Dataset {
    /// A dataset of about `tuples` relationships, at least [`MIN_RELATIONSHIPS`].
    pub(super) fn new(tuples: u64, seed: u64) -> Self {
        let tuples = tuples.max(MIN_RELATIONSHIPS);
        let nested = Chains::new(Link::Groups, tuples);
        let arrows = Chains::new(Link::Parents, tuples);
        let fan_out = FanOut::new(tuples);
        let algebra = Algebra::new(tuples);
        let lists = Lists::new(tuples);
        let others = nested.size() + arrows.size() + fan_out.size() + algebra.size() + lists.size() + 1;
        let flat = Flat::new(tuples.saturating_sub(others), seed);
        Self { seed, flat, nested, arrows, fan_out, algebra, lists }
    }

    /// How many relationships it has.
    pub(super) fn size(&self) -> u64 {
        self.flat.size()
            + self.nested.size()
            + self.arrows.size()
            + self.fan_out.size()
            + self.algebra.size()
            + self.lists.size()
            + 1
    }

    /// All relationships but the last one, which is [`Dataset::mark`].
    pub(super) fn relationships(&self) -> impl Iterator<Item = Relationship> + Send + use<> {
        let parts: [Box<dyn Iterator<Item = Relationship> + Send>; 6] = [
            Box::new(self.flat.clone().relationships()),
            Box::new(self.nested.relationships()),
            Box::new(self.arrows.relationships()),
            Box::new(self.fan_out.relationships()),
            Box::new(self.algebra.relationships()),
            Box::new(self.lists.clone().relationships()),
        ];
        parts.into_iter().flatten()
    }

    /// Written when all others are in: where it is, the dataset is whole.
    pub(super) fn mark(&self) -> Relationship {
        edge("doc", format!("loaded-{}-{}", self.size(), self.seed), "viewer", "user", "loader".to_owned(), "")
    }

    /// Whether the mark is there, as a check.
    pub(super) fn mark_query(&self) -> Query {
        Query::new(format!("loaded-{}-{}", self.size(), self.seed), "view", "loader", true)
    }
}

// Documents whose permissions are an intersection and an exclusion.

const PER_DOCUMENT: u64 = 6;
/// Of the dataset, as a divisor.
const SHARE: u64 = 60;
const MAX_ORGS: u64 = 100;

/// The part with set algebra.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Algebra {
    documents: u64,
    orgs: u64,
}

impl Algebra {
    pub(super) fn new(tuples: u64) -> Self {
        let documents = (tuples / SHARE).clamp(4, 100_000);
        Self { documents, orgs: documents.min(MAX_ORGS) }
    }

    pub(super) fn size(&self) -> u64 {
        self.documents * PER_DOCUMENT + self.orgs
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        let orgs = self.orgs;
        let members = (0..orgs).map(|org| edge("org", format!("s{org}"), "member", "user", format!("so{org}"), ""));
        members.chain((0..self.documents).flat_map(move |at| {
            let id = || format!("s{at}");
            let org = at % orgs;
            [
                edge("doc", id(), "org", "org", format!("s{org}"), ""),
                edge("doc", id(), "editor", "user", format!("so{org}"), ""),
                edge("doc", id(), "editor", "user", format!("sx{at}"), ""),
                edge("doc", id(), "viewer", "user", format!("sv{at}"), ""),
                edge("doc", id(), "viewer", "user", format!("sb{at}"), ""),
                edge("doc", id(), "banned", "user", format!("sb{at}"), ""),
            ]
        }))
    }

    /// One of: an editor of the organisation, one from outside, a viewer, one who is banned.
    pub(crate) fn query(&self, random: &mut StdRng) -> Query {
        let at = random.random_range(0..self.documents);
        let (permission, user, allowed) = match random.random_range(0..4) {
            0 => ("edit", format!("so{}", at % self.orgs), true),
            1 => ("edit", format!("sx{at}"), false),
            2 => ("read", format!("sv{at}"), true),
            _ => ("read", format!("sb{at}"), false),
        };
        Query::new(format!("s{at}"), permission, user, allowed)
    }
}

// Documents that a user may view at the end of a chain: of groups in groups, or of folders in folders.

/// Links of a chain. A document hangs at every distance from its end.
pub(crate) const DEEPEST: u64 = 24;
const MAX_CHAINS: u64 = 1000;

/// What a chain is made of.
#[derive(Debug, Clone, Copy)]
pub(super) enum Link {
    /// Groups whose members are members of the one before.
    Groups,
    /// Folders, each the parent of the one before.
    Parents,
}

/// Chains of one kind.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Chains {
    link: Link,
    count: u64,
}

impl Chains {
    pub(super) fn new(link: Link, tuples: u64) -> Self {
        Self { link, count: (tuples / 1000).clamp(2, MAX_CHAINS) }
    }

    pub(super) fn size(&self) -> u64 {
        self.count * 2 * DEEPEST
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        (0..self.count).flat_map(move |chain| {
            let links = (0..DEEPEST).map(move |level| self.link_relationship(chain, level));
            links.chain((1..=DEEPEST).map(move |depth| self.document_relationship(chain, depth)))
        })
    }

    fn letter(&self) -> char {
        match self.link {
            Link::Groups => 'g',
            Link::Parents => 'a',
        }
    }

    fn id(&self, chain: u64, number: u64) -> String {
        format!("{}{chain}-{number}", self.letter())
    }

    fn user(&self, chain: u64) -> String {
        format!("{}{chain}", self.letter())
    }

    /// What link `level` leads to: the next one, or from the last the user.
    fn link_relationship(&self, chain: u64, level: u64) -> Relationship {
        let from = self.id(chain, level);
        let is_last = level + 1 == DEEPEST;
        let next = || self.id(chain, level + 1);
        match (self.link, is_last) {
            (Link::Groups, false) => edge("group", from, "member", "group", next(), "member"),
            (Link::Groups, true) => edge("group", from, "member", "user", self.user(chain), ""),
            (Link::Parents, false) => edge("folder", from, "parent", "folder", next(), ""),
            (Link::Parents, true) => edge("folder", from, "viewer", "user", self.user(chain), ""),
        }
    }

    /// The document that is `depth` links away from the user.
    fn document_relationship(&self, chain: u64, depth: u64) -> Relationship {
        let document = self.id(chain, depth);
        let to = self.id(chain, DEEPEST - depth);
        match self.link {
            Link::Groups => edge("doc", document, "viewer", "group", to, "member"),
            Link::Parents => edge("doc", document, "parent", "folder", to, ""),
        }
    }

    /// Whether the user at the end of a chain may view the document `depth` links away: 1 to [`DEEPEST`].
    pub(crate) fn hit(&self, depth: u64, random: &mut StdRng) -> Query {
        let chain = random.random_range(0..self.count);
        Query::new(self.id(chain, depth), "view", self.user(chain), true)
    }

    /// Whether the user at the end of another chain may.
    pub(crate) fn miss(&self, depth: u64, random: &mut StdRng) -> Query {
        let chain = random.random_range(0..self.count);
        Query::new(self.id(chain, depth), "view", self.user((chain + 1) % self.count), false)
    }
}

// Documents that very much hangs on, in four shapes.

/// From this size of the dataset on, the shapes have their full width.
const FULL_SIZE: u64 = 100_000;

/// How a document fans out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shape {
    /// 9,000 users can view the document directly
    Direct,
    /// A group of 81 groups can view the document
    Subgroups,
    /// 30 groups of 20 users can view the document
    Groups,
    /// The document has 999 parents
    Parents,
}

impl Shape {
    pub(crate) const ALL: [Self; 4] = [Self::Direct, Self::Subgroups, Self::Groups, Self::Parents];
}

/// One document of each shape.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FanOut {
    direct: u64,
    subgroups: u64,
    groups: u64,
    members: u64,
    parents: u64,
}

impl FanOut {
    pub(super) fn new(tuples: u64) -> Self {
        let part = |full: u64| (full * tuples.min(FULL_SIZE) / FULL_SIZE).max(2);
        Self { direct: part(9000), subgroups: part(81), groups: part(30), members: part(20), parents: part(999) }
    }

    pub(super) fn size(&self) -> u64 {
        self.direct + (1 + 2 * self.subgroups) + self.groups * (1 + self.members) + 2 * self.parents
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        let id = |text: &str| text.to_owned();
        let direct =
            (0..self.direct).map(move |at| edge("doc", id("x-direct"), "viewer", "user", format!("xd{at}"), ""));
        let top = [edge("doc", id("x-subgroups"), "viewer", "group", id("xs"), "member")];
        let subgroups = (0..self.subgroups).flat_map(move |at| {
            [
                edge("group", id("xs"), "member", "group", format!("xs{at}"), "member"),
                edge("group", format!("xs{at}"), "member", "user", format!("xs{at}"), ""),
            ]
        });
        let groups =
            (0..self.groups).flat_map(move |at| {
                let held = [edge("doc", id("x-groups"), "viewer", "group", format!("xg{at}"), "member")];
                held.into_iter().chain((0..self.members).map(move |member| {
                    edge("group", format!("xg{at}"), "member", "user", format!("xg{at}-{member}"), "")
                }))
            });
        let parents = (0..self.parents).flat_map(move |at| {
            [
                edge("doc", id("x-parents"), "parent", "folder", format!("xp{at}"), ""),
                edge("folder", format!("xp{at}"), "viewer", "user", format!("xp{at}"), ""),
            ]
        });
        direct.chain(top).chain(subgroups).chain(groups).chain(parents)
    }

    /// Whether somebody at the end of `shape` may view its document.
    pub(crate) fn hit(&self, shape: Shape, random: &mut StdRng) -> Query {
        let mut below = |bound: u64| random.random_range(0..bound);
        let (document, user) = match shape {
            Shape::Direct => ("x-direct", format!("xd{}", below(self.direct))),
            Shape::Subgroups => ("x-subgroups", format!("xs{}", below(self.subgroups))),
            Shape::Groups => ("x-groups", format!("xg{}-{}", below(self.groups), below(self.members))),
            Shape::Parents => ("x-parents", format!("xp{}", below(self.parents))),
        };
        Query::new(document.to_owned(), "view", user, true)
    }
}

// Documents with ten direct viewers each.

const VIEWERS: u64 = 10;
/// The exponent that YCSB made usual.
const ZIPF: f64 = 0.99;

/// The flat part.
#[derive(Debug, Clone)]
pub(crate) struct Flat {
    documents: u64,
    seed: u64,
}

impl Flat {
    pub(super) fn new(tuples: u64, seed: u64) -> Self {
        Self { documents: (tuples / VIEWERS).max(20), seed }
    }

    pub(super) fn size(&self) -> u64 {
        self.documents * VIEWERS
    }

    /// How many documents there are.
    pub(crate) fn documents(&self) -> u64 {
        self.documents
    }

    /// Viewers of a document are this far apart, so that the next user after a viewer is none.
    fn stride(&self) -> u64 {
        (self.documents / VIEWERS).max(2)
    }

    fn user(&self, document: u64, viewer: u64, off: u64) -> String {
        let users = self.stride() * VIEWERS;
        let first = (document ^ self.seed).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        format!("u{}", (first + viewer * self.stride() + off) % users)
    }

    /// The id of a document.
    pub(super) fn name(document: u64) -> String {
        format!("f{document}")
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        (0..self.size()).map(move |at| {
            let document = at / VIEWERS;
            let viewer = at % VIEWERS;
            edge("doc", Self::name(document), "viewer", "user", self.user(document, viewer, 0), "")
        })
    }

    /// Whether one of its viewers may view `document`.
    pub(crate) fn hit(&self, document: u64, random: &mut StdRng) -> Query {
        self.pair(document, random.random_range(0..VIEWERS))
    }

    /// Whether somebody else may.
    pub(crate) fn miss(&self, document: u64, random: &mut StdRng) -> Query {
        let user = self.user(document, random.random_range(0..VIEWERS), 1);
        Query::new(Self::name(document), "view", user, false)
    }

    /// How many different hits there are.
    pub(crate) fn pairs(&self) -> u64 {
        self.size()
    }

    /// Hit number `at`, spread so that neighbours in number are not neighbours on disk.
    pub(crate) fn nth_pair(&self, at: u64) -> Query {
        self.pair(at % self.documents, at / self.documents % VIEWERS)
    }

    fn pair(&self, document: u64, viewer: u64) -> Query {
        Query::new(Self::name(document), "view", self.user(document, viewer, 0), true)
    }
}

/// How often which document is asked about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distribution {
    /// Each as often as the others.
    Uniform,
    /// The n-th about n^-0.99 times as often as the first.
    Zipf,
    /// Four queries of five about a fifth of them.
    Pareto,
}

/// Picks numbers below a bound.
pub(crate) struct DistributionSampler {
    pick: Distribution,
    bound: u64,
    /// Sums of the weights up to each number, for [`Distribution::Zipf`].
    sums: Vec<f64>,
}

impl DistributionSampler {
    pub(crate) fn new(pick: Distribution, bound: u64) -> Self {
        let mut sum = 0.0;
        let weights = (1..=bound).map(|rank| {
            sum += (rank as f64).powf(-ZIPF);
            sum
        });
        let sums = if pick == Distribution::Zipf { weights.collect() } else { Vec::new() };
        Self { pick, bound, sums }
    }

    pub(crate) fn pick(&self, random: &mut StdRng) -> u64 {
        let hot = (self.bound / 5).max(1);
        match self.pick {
            Distribution::Uniform => random.random_range(0..self.bound),
            Distribution::Pareto if random.random_bool(0.8) => random.random_range(0..hot),
            Distribution::Pareto => random.random_range(hot.min(self.bound - 1)..self.bound),
            Distribution::Zipf => {
                let at = random.random::<f64>() * self.sums.last().copied().unwrap_or_default();
                let rank = self.sums.partition_point(|sum| *sum <= at) as u64;
                // The popular ones are not neighbours on disk.
                rank.min(self.bound - 1).wrapping_mul(0x9E37_79B1) % self.bound
            }
        }
    }
}

// What lookups find: users who may view many documents, and documents that many users may view. Every second one by a group
// in a group in a group.

/// Lengths of the lists, and the least size of a dataset that has them.
pub(crate) const LIST_SIZES: [(u64, u64); 3] = [(10, 0), (1000, 100_000), (10_000, 1_000_000)];
/// Of every length, so that a repeated query is not the only one.
const COPIES: u64 = 4;
const GROUPS: u64 = 3;

/// One list in each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct List {
    pub(crate) hits: u64,
    pub(crate) copy: u64,
}

impl List {
    fn name(self) -> String {
        format!("{}-{}", self.hits, self.copy)
    }

    /// Who may view the documents.
    pub(crate) fn user(self) -> String {
        format!("lr{}", self.name())
    }

    /// What the ids of the documents that the user may view begin with; a number below `hits` follows.
    pub(crate) fn documents(self) -> String {
        format!("lr{}-", self.name())
    }

    /// What the users may view.
    pub(crate) fn document(self) -> String {
        format!("ls{}", self.name())
    }

    /// What the ids of the users who may view the document begin with; a number below `hits` follows.
    pub(crate) fn users(self) -> String {
        format!("ls{}-", self.name())
    }

    fn size(self) -> u64 {
        2 * self.hits + 2 * GROUPS
    }

    fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        let group = |user_or_document: String, level: u64| format!("{user_or_document}-{level}");
        let nested = move |of: String| {
            (1..GROUPS).map(move |level| {
                let inner = group(of.clone(), level);
                let outer = group(of.clone(), level - 1);
                edge("group", outer, "member", "group", inner, "member")
            })
        };
        let documents = (0..self.hits).map(move |at| {
            let document = format!("{}{at}", self.documents());
            match at % 2 {
                0 => edge("doc", document, "viewer", "user", self.user(), ""),
                _ => edge("doc", document, "viewer", "group", group(self.user(), 0), "member"),
            }
        });
        let users = (0..self.hits).map(move |at| {
            let user = format!("{}{at}", self.users());
            match at % 2 {
                0 => edge("doc", self.document(), "viewer", "user", user, ""),
                _ => edge("group", group(self.document(), GROUPS - 1), "member", "user", user, ""),
            }
        });
        let ends = [
            edge("group", group(self.user(), GROUPS - 1), "member", "user", self.user(), ""),
            edge("doc", self.document(), "viewer", "group", group(self.document(), 0), "member"),
        ];
        nested(self.user()).chain(nested(self.document())).chain(ends).chain(documents).chain(users)
    }
}

/// All lists.
#[derive(Debug, Clone)]
pub(crate) struct Lists {
    lists: Vec<List>,
}

impl Lists {
    pub(super) fn new(tuples: u64) -> Self {
        let lengths = LIST_SIZES.into_iter().filter(|(_, min_tuples)| tuples >= *min_tuples).map(|(hits, _)| hits);
        Self { lists: lengths.flat_map(|hits| (0..COPIES).map(move |copy| List { hits, copy })).collect() }
    }

    pub(super) fn size(&self) -> u64 {
        self.lists.iter().map(|list| list.size()).sum()
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = Relationship> + Send {
        self.lists.into_iter().flat_map(List::relationships)
    }

    /// The lists of this length; none where the dataset is too small for them.
    pub(crate) fn with_length(&self, hits: u64) -> Vec<List> {
        self.lists.iter().copied().filter(|list| list.hits == hits).collect()
    }
}

// A check whose answer is known.

/// May `user` do `permission` to `document`?
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    pub(crate) document: String,
    pub(crate) permission: &'static str,
    pub(crate) user: String,
    /// The right answer.
    pub(crate) allowed: bool,
}

impl Query {
    pub(crate) fn new(document: String, permission: &'static str, user: impl Into<String>, allowed: bool) -> Self {
        Self { document, permission, user: user.into(), allowed }
    }

    fn resource(&self) -> Option<ObjectReference> {
        Some(ObjectReference { object_type: "doc".to_owned(), object_id: self.document.clone() })
    }

    fn subject(&self) -> Option<SubjectReference> {
        let user = ObjectReference { object_type: "user".to_owned(), object_id: self.user.clone() };
        Some(SubjectReference { object: Some(user), optional_relation: String::new() })
    }

    /// As a check of its own.
    pub(crate) fn to_check(&self, consistency: impl Into<Option<Consistency>>) -> CheckPermissionRequest {
        CheckPermissionRequest {
            consistency: consistency.into(),
            resource: self.resource(),
            permission: self.permission.to_owned(),
            subject: self.subject(),
            context: None,
            with_tracing: false,
        }
    }

    /// As a part of a bulk check.
    pub(crate) fn to_item(&self) -> CheckBulkPermissionsRequestItem {
        CheckBulkPermissionsRequestItem {
            resource: self.resource(),
            permission: self.permission.to_owned(),
            subject: self.subject(),
            context: None,
        }
    }
}

// Relationships as the wire has them, from their parts.

/// `kind:id#relation@subject_kind:subject_id`, and `#of` behind it where that is not empty.
pub(crate) fn edge(
    kind: &str,
    id: String,
    relation: &str,
    subject_kind: &str,
    subject_id: String,
    of: &str,
) -> Relationship {
    Relationship {
        resource: Some(ObjectReference { object_type: kind.to_owned(), object_id: id }),
        relation: relation.to_owned(),
        subject: Some(SubjectReference {
            object: Some(ObjectReference { object_type: subject_kind.to_owned(), object_id: subject_id }),
            optional_relation: of.to_owned(),
        }),
        optional_caveat: None,
        optional_expires_at: None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use quorate_wire::authzed::v1::ObjectReference;
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    /// The relationship as people write it.
    fn text(edge: &Relationship) -> String {
        let object = |object: Option<&ObjectReference>| {
            object.map(|object| format!("{}:{}", object.object_type, object.object_id)).unwrap_or_default()
        };
        let subject = edge.subject.clone().unwrap_or_default();
        let of = if subject.optional_relation.is_empty() { "" } else { "#" };
        let resource = object(edge.resource.as_ref());
        let user = object(subject.object.as_ref());
        format!("{resource}#{}@{user}{of}{}", edge.relation, subject.optional_relation)
    }

    #[test]
    fn a_dataset_has_the_requested_size_and_no_duplicates() {
        for tuples in [1000, 5000, 120_000] {
            let dataset = Dataset::new(tuples, 7);
            let all: HashSet<String> = dataset.relationships().map(|edge| text(&edge)).collect();
            assert_eq!(all.len() as u64 + 1, dataset.size(), "{tuples}");
            let size = dataset.size();
            assert!(size.abs_diff(tuples) < 10, "{size} for {tuples}");
        }
    }

    /// The sets that `relation` of `object` names: users, and for `set`, who belongs to it.
    struct Naive {
        edges: HashMap<String, Vec<(String, String)>>,
    }

    impl Naive {
        fn new(dataset: &Dataset) -> Self {
            let mut edges: HashMap<String, Vec<(String, String)>> = HashMap::new();
            for edge in dataset.relationships() {
                let resource = edge.resource.unwrap();
                let subject = edge.subject.unwrap();
                let object = subject.object.unwrap();
                let left = format!("{}:{}#{}", resource.object_type, resource.object_id, edge.relation);
                let right = format!("{}:{}", object.object_type, object.object_id);
                edges.entry(left).or_default().push((right, subject.optional_relation));
            }
            Self { edges }
        }

        fn subjects(&self, object: &str, relation: &str) -> &[(String, String)] {
            self.edges.get(&format!("{object}#{relation}")).map_or(&[], Vec::as_slice)
        }

        fn holds(&self, object: &str, name: &str, user: &str) -> bool {
            let relation = |name: &str| {
                self.subjects(object, name).iter().any(|(subject, relation)| {
                    if relation.is_empty() { subject == user } else { self.holds(subject, relation, user) }
                })
            };
            let arrow = |left: &str, right: &str| {
                self.subjects(object, left).iter().any(|(target, _)| self.holds(target, right, user))
            };
            match (object.split(':').next().unwrap(), name) {
                ("doc", "view") => relation("viewer") || relation("editor") || arrow("parent", "view"),
                ("folder", "view") => relation("viewer") || arrow("parent", "view"),
                ("doc", "edit") => relation("editor") && arrow("org", "member"),
                ("doc", "read") => self.holds(object, "view", user) && !relation("banned"),
                (_, name) => relation(name),
            }
        }
    }

    #[test]
    fn every_query_knows_its_answer() {
        let dataset = Dataset::new(2000, 3);
        let naive = Naive::new(&dataset);
        let mut random = StdRng::seed_from_u64(1);
        let picker = DistributionSampler::new(Distribution::Uniform, dataset.flat.documents());
        let mut answers = HashSet::new();
        for _ in 0..200 {
            let mut queries = vec![
                dataset.flat.hit(picker.pick(&mut random), &mut random),
                dataset.flat.miss(picker.pick(&mut random), &mut random),
                dataset.algebra.query(&mut random),
            ];
            for depth in [1, 4, DEEPEST] {
                for part in [&dataset.nested, &dataset.arrows] {
                    queries.extend([part.hit(depth, &mut random), part.miss(depth, &mut random)]);
                }
            }
            for shape in [Shape::Direct, Shape::Subgroups, Shape::Groups, Shape::Parents] {
                queries.push(dataset.fan_out.hit(shape, &mut random));
            }
            for query in queries {
                let [object, user] = [format!("doc:{}", query.document), format!("user:{}", query.user)];
                assert_eq!(naive.holds(&object, query.permission, &user), query.allowed, "{query:?}");
                answers.insert((query.permission, query.allowed));
            }
        }
        assert_eq!(answers.len(), 6, "{answers:?}");
    }

    #[test]
    fn lookup_lists_have_the_expected_members() {
        let dataset = Dataset::new(2000, 3);
        let naive = Naive::new(&dataset);
        let list = List { hits: 10, copy: 1 };
        for at in 0..10 {
            assert!(naive.holds(&format!("doc:{}{at}", list.documents()), "view", &format!("user:{}", list.user())));
            assert!(naive.holds(&format!("doc:{}", list.document()), "view", &format!("user:{}{at}", list.users())));
        }
        let found =
            dataset.relationships().filter(|edge| text(edge).contains(&format!("@user:{}", list.users()))).count();
        assert_eq!(found, 10, "nobody else is in the list");
    }

    #[test]
    fn each_distribution_has_its_expected_skew() {
        let mut random = StdRng::seed_from_u64(5);
        for (pick, min_hot, max_hot) in
            [(Distribution::Uniform, 150, 250), (Distribution::Pareto, 750, 850), (Distribution::Zipf, 650, 850)]
        {
            let picker = DistributionSampler::new(pick, 1000);
            let mut times = vec![0; 1000];
            for _ in 0..100_000 {
                times[usize::try_from(picker.pick(&mut random)).unwrap()] += 1;
            }
            times.sort_unstable_by(|a, b| b.cmp(a));
            let hot: u64 = times[..200].iter().sum::<u64>() / 100;
            assert!((min_hot..max_hot).contains(&hot), "{pick:?}: {hot} of 1000");
        }
    }
}
