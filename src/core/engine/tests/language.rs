//! Compares SpiceDB's and OpenFGA's schema languages: random schemas that mean the same in both must give the same
//! decisions. Also tests the rules that only OpenFGA has.
//!
//! In SpiceDB's language, nothing is both written and computed. So each relation `r` is a permission there, and the
//! relation `r_w` holds its tuples.

use std::fmt::Write as _;
use std::sync::Arc;

use proptest::prelude::*;

use crate::engine::testbed::{context, stored};
use crate::engine::{Budget, CheckContext, CheckError, Plan, check};
use crate::model::{CaveatUse, Decision, ObjectRef, Qualifiers, RelationName, SubjectRef, Tuple, TupleKey};
use crate::schema::{openfga, spicedb};

const RELATIONS: [&str; 4] = ["one", "two", "six", "ten"];
const FOLDERS: [&str; 3] = ["a", "b", "c"];
const USERS: [&str; 3] = ["x", "y", "z"];
/// What can be written to a relation besides `user`.
const WRITABLE: [&str; 3] = ["user:*", "folder#one", "folder#six"];

#[derive(Debug, Clone)]
enum Part {
    Relation(usize),
    From(usize),
    Or(Vec<Part>),
    And(Vec<Part>),
    ButNot(Box<Part>, Box<Part>),
}

/// What can be written to a relation, by its place in [`WRITABLE`], and what else it is computed from, by which
/// operator.
type Definition = (Vec<usize>, Option<(usize, Part)>);

fn part() -> impl Strategy<Value = Part> {
    let leaf = prop_oneof![(0..4_usize).prop_map(Part::Relation), (0..4_usize).prop_map(Part::From)];
    leaf.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4).prop_map(Part::Or),
            prop::collection::vec(inner.clone(), 2..4).prop_map(Part::And),
            (inner.clone(), inner).prop_map(|(a, b)| Part::ButNot(Box::new(a), Box::new(b))),
        ]
    })
}

fn definition() -> impl Strategy<Value = Definition> {
    (prop::collection::vec(0..WRITABLE.len(), 0..3), prop::option::weighted(0.8, (0..3_usize, part())))
}

fn written((written, _): &Definition) -> Vec<&'static str> {
    let mut written: Vec<&str> = written.iter().map(|index| WRITABLE[*index]).chain(["user"]).collect();
    written.sort_unstable();
    written.dedup();
    written
}

/// The words of a language for the same operators.
struct Words {
    or: &'static str,
    and: &'static str,
    but_not: &'static str,
    from: fn(&str) -> String,
}

const OPENFGA: Words =
    Words { or: " or ", and: " and ", but_not: " but not ", from: |name| format!("{name} from parent") };
const SPICEDB: Words = Words { or: " + ", and: " & ", but_not: " - ", from: |name| format!("parent->{name}") };

/// The text of a part of the relation at `position`. It names only earlier relations of the same object, so that none
/// is computed from itself.
fn shown(part: &Part, position: usize, words: &Words) -> String {
    let joined = |parts: &[Part], operator: &str| {
        format!("({})", parts.iter().map(|part| shown(part, position, words)).collect::<Vec<_>>().join(operator))
    };
    match part {
        Part::Relation(name) if position > 0 => RELATIONS[name % position].to_owned(),
        Part::Relation(name) | Part::From(name) => (words.from)(RELATIONS[*name]),
        Part::Or(parts) => joined(parts, words.or),
        Part::And(parts) => joined(parts, words.and),
        Part::ButNot(kept, removed) => {
            format!("({}{}{})", shown(kept, position, words), words.but_not, shown(removed, position, words))
        }
    }
}

/// Both texts of the same relations.
fn texts(definitions: &[Definition]) -> (String, String) {
    let mut fga = "model\n  schema 1.1\ntype user\ntype folder\n  relations\n    define parent: [folder]\n".to_owned();
    let mut zed = "definition user {}\ndefinition folder {\n  relation parent: folder\n".to_owned();
    for (position, (name, definition)) in RELATIONS.iter().zip(definitions).enumerate() {
        let written = written(definition);
        let whole = |first: String, words: &Words| match &definition.1 {
            None => first,
            Some((operator, part)) => {
                let operator = [words.or, words.and, words.but_not][*operator];
                format!("{first}{operator}{}", shown(part, position, words))
            }
        };
        let _ = writeln!(fga, "    define {name}: {}", whole(format!("[{}]", written.join(", ")), &OPENFGA));
        let _ = writeln!(zed, "  relation {name}_w: {}", written.join(" | "));
        let _ = writeln!(zed, "  permission {name} = {}", whole(format!("{name}_w"), &SPICEDB));
    }
    (fga, zed + "}\n")
}

/// A folder, a relation or else the parent, and whom it names: a user, all of them, or a relation of a folder.
type RawTuple = (usize, Option<usize>, usize, usize);

fn tuple(raw: &RawTuple, definitions: &[Definition], is_fga: bool) -> Tuple {
    let (folder, relation, kind, subject) = raw;
    let (name, subject) = match relation {
        None => ("parent".to_owned(), SubjectRef::kept("folder", FOLDERS[*subject], "")),
        Some(relation) => {
            let allowed = written(&definitions[*relation]);
            let subject = match allowed[kind % allowed.len()] {
                "user" => SubjectRef::kept("user", USERS[*subject], ""),
                "user:*" => SubjectRef::kept("user", "*", ""),
                userset => SubjectRef::kept("folder", FOLDERS[*subject], userset.trim_start_matches("folder#")),
            };
            (format!("{}{}", RELATIONS[*relation], if is_fga { "" } else { "_w" }), subject)
        }
    };
    let resource = ObjectRef::kept("folder", FOLDERS[*folder]).unwrap();
    let relation = RelationName::kept(&name).unwrap();
    Tuple { key: TupleKey { resource, relation, subject: subject.unwrap() }, qualifiers: Qualifiers::default() }
}

/// Whether two languages decide the same, where theirs has an answer at all: OpenFGA denies where SpiceDB refuses.
fn agree(openfga: &[Option<Decision>], spicedb: &[Option<Decision>]) -> bool {
    openfga.iter().zip(spicedb).all(|(ours, theirs)| ours.is_some() && (theirs.is_none() || ours == theirs))
}

/// All decisions: each user on each relation of each folder.
fn decisions(plan: &Plan, tuples: Vec<Tuple>) -> Vec<Option<Decision>> {
    let view = stored(tuples);
    let budget = Budget::default();
    let check_context = CheckContext::default();
    let mut decisions = Vec::new();
    for (folder, relation) in FOLDERS.iter().flat_map(|folder| RELATIONS.map(|relation| (folder, relation))) {
        let resource = ObjectRef::kept("folder", folder).unwrap();
        let relation = RelationName::kept(relation).unwrap();
        for user in USERS {
            let user = SubjectRef::kept("user", user, "").unwrap();
            let asked = check(plan, &*view, &resource, &relation, &user, &check_context, &budget);
            decisions.push(match asked {
                Ok(outcome) => Some(outcome.decision),
                Err(CheckError::CycleThroughExclusion { .. }) => None,
                Err(error) => panic!("{resource}#{relation}@{user}: {error}"),
            });
        }
    }
    decisions
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, max_global_rejects: 100_000, ..ProptestConfig::default() })]

    #[test]
    fn equivalent_schemas_decide_the_same_in_both_languages(
        definitions in prop::collection::vec(definition(), 4),
        tuples in prop::collection::vec((0..3_usize, prop::option::weighted(0.7, 0..4_usize), 0..4_usize, 0..3_usize), 0..16),
    ) {
        let (fga, zed) = texts(&definitions);
        // A relation that nobody can ever have is refused there and not here; nothing else may be.
        let model = match openfga::parse(&fga) {
            Ok(model) => model,
            Err(error) => {
                prop_assert!(error.message.contains("nobody can ever"), "{}\n{}", error, fga);
                return Err(TestCaseError::reject("no way in"));
            }
        };
        let schema = spicedb::parse(&zed).unwrap_or_else(|error| panic!("{error}\n{zed}"));
        let of = |is_fga| tuples.iter().map(|raw| tuple(raw, &definitions, is_fga)).collect::<Vec<_>>();
        for tuple in of(true) {
            prop_assert!(model.check_tuple(&tuple).is_ok(), "{}\n{}", tuple.key, fga);
        }
        let theirs = Plan::new(Arc::new(model));
let ours = Plan::new(Arc::new(schema));
        let theirs = decisions(&theirs, of(true));
let ours = decisions(&ours, of(false));
        prop_assert!(agree(&theirs, &ours), "{:?}\n{:?}\n{}\n{}\n{:?}", theirs, ours, fga, zed, of(true));
    }
}

/// Decides queries over a model and tuples: `object relation user`, each tuple perhaps with a condition and its
/// context.
fn decide(model: &str, tuples: &[&str], query: &str, request: &str) -> String {
    let schema = openfga::parse(model).unwrap_or_else(|error| panic!("{error}"));
    let key = |text: &str| {
        let mut words = text.splitn(3, ' ');
        let object = words.next().unwrap();
        let relation = words.next().unwrap();
        let user = words.next().unwrap();
        let (of, id) = object.split_once(':').unwrap();
        let (user, userset) = user.split_once('#').unwrap_or((user, ""));
        let (user_type, user_id) = user.split_once(':').unwrap();
        TupleKey {
            resource: ObjectRef::kept(of, id).unwrap(),
            relation: RelationName::kept(relation).unwrap(),
            subject: SubjectRef::kept(user_type, user_id, userset).unwrap(),
        }
    };
    let tuples = tuples.iter().map(|text| {
        let (text, caveat) = text.split_once(" with ").map_or((*text, None), |(text, caveat)| (text, Some(caveat)));
        let caveat = caveat.map(|caveat| {
            let (name, context) = caveat.split_once(' ').unwrap_or((caveat, ""));
            CaveatUse { name: name.to_owned(), context_json: context.to_owned() }
        });
        let tuple = Tuple { key: key(text), qualifiers: Qualifiers { caveat, expires_at: None } };
        schema.check_tuple(&tuple).unwrap_or_else(|error| panic!("{text}: {error}"));
        tuple
    });
    let view = stored(tuples.collect::<Vec<_>>());
    let check_context = CheckContext { context: context(request), ..CheckContext::default() };
    let TupleKey { resource, relation, subject } = key(query);
    let plan = Plan::new(Arc::new(schema.clone()));
    match check(&plan, &*view, &resource, &relation, &subject, &check_context, &Budget::default()) {
        Ok(outcome) => match outcome.decision {
            Decision::Allowed => "true".to_owned(),
            Decision::Denied => "false".to_owned(),
            Decision::Conditional { missing } => format!("missing {}", missing.join(" ")),
        },
        Err(error) => format!("error {error}"),
    }
}

const MODEL: &str = "model
  schema 1.1
type User
type group
  relations
    define member: [User, User:*, group#member]
type doc
  relations
    define parent: [doc]
    define blocked: [User, group#member]
    define owner: [User] or owner from parent
    define viewer: [User, User:*, group:*, group#member, User with near, User:* with near] or owner
    define can_view: viewer but not blocked
    define hidden: [User] or shown from parent
    define shown: [User] but not hidden
condition near(ip: ipaddress, nets: list<string>, off: bool) {
  off || nets.exists(net, ip.in_cidr(net))
}";

/// The rules in OpenFGA's source.
#[test]
fn checks_follow_the_rules_of_openfga() {
    let near = r#"doc:1 viewer User:anne with near {"nets":["::ffff:10.0.0.0/104"],"off":false}"#;
    let cases: &[(&[&str], &str, &str, &str)] = &[
        // A relation is both written and computed.
        (&["doc:1 parent doc:2", "doc:2 owner User:anne"], "doc:1 viewer User:anne", "{}", "true"),
        (&["doc:1 viewer User:anne"], "doc:1 viewer User:anne", "{}", "true"),
        (&["doc:1 viewer User:anne"], "doc:1 owner User:anne", "{}", "false"),
        (&["doc:1 viewer User:*", "doc:1 blocked User:anne"], "doc:1 can_view User:anne", "{}", "false"),
        (&["doc:1 viewer User:*", "doc:1 blocked User:anne"], "doc:1 can_view User:bob@x.org", "{}", "true"),
        // A userset is in itself, and a wildcard stands for objects only.
        (&[], "group:a member group:a#member", "{}", "true"),
        (&["doc:1 viewer group:*"], "doc:1 viewer group:a", "{}", "true"),
        (&["doc:1 viewer group:*"], "doc:1 viewer group:a#member", "{}", "false"),
        (&["doc:1 viewer group:a#member"], "doc:1 viewer group:a#member", "{}", "true"),
        (&["doc:1 viewer group:a#member", "group:a member User:*"], "doc:1 viewer User:anne", "{}", "true"),
        // A wildcard can be the subject of a check.
        (&["doc:1 viewer User:*", "doc:1 blocked User:anne"], "doc:1 can_view User:*", "{}", "true"),
        (&["doc:1 viewer User:anne"], "doc:1 can_view User:*", "{}", "false"),
        // Cycles end, also through an exclusion.
        (&["doc:1 parent doc:2", "doc:2 parent doc:1"], "doc:1 owner User:anne", "{}", "false"),
        (&["doc:1 parent doc:1", "doc:1 shown User:anne"], "doc:1 shown User:anne", "{}", "false"),
        (&["doc:1 parent doc:2", "doc:1 shown User:anne"], "doc:1 shown User:anne", "{}", "true"),
        // The stored context wins over that of the request; without one of its parameters, a condition has no answer.
        (&[near], "doc:1 viewer User:anne", r#"{"ip":"10.1.2.3","nets":[],"off":true}"#, "true"),
        (&[near], "doc:1 viewer User:anne", r#"{"ip":"::ffff:10.1.2.3"}"#, "true"),
        (&[near], "doc:1 viewer User:anne", r#"{"ip":"192.0.2.1"}"#, "false"),
        (&[near], "doc:1 viewer User:anne", "{}", "missing ip"),
        (&["doc:1 viewer User:anne with near"], "doc:1 viewer User:anne", r#"{"off":true}"#, "missing ip nets"),
        (&[near, "doc:1 owner User:anne"], "doc:1 viewer User:anne", "{}", "true"),
        (
            &["doc:1 viewer User:* with near"],
            "doc:1 viewer User:bob",
            r#"{"ip":"::1","nets":["::/8"],"off":false}"#,
            "true",
        ),
    ];
    for (tuples, query, request, expected) in cases {
        assert_eq!(decide(MODEL, tuples, query, request), *expected, "{tuples:?}: {query} {request}");
    }
}
