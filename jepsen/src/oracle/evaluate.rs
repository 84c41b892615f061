//! Evaluates a permission check in the oracle (the harness's reference evaluator), by recursion over the schema's rules
//! and the relationships.

use std::collections::BTreeSet;

use super::{Rule, Rules, State};
use crate::history::{Qualifiers, Relationship, Subject};

/// Whether the answer to `query` is yes.
pub fn is_allowed(state: &State, rules: &Rules, query: &Relationship) -> bool {
    decide(state, rules, query) == Decision::Allowed
}

/// The answer to `query`.
pub fn decide(state: &State, rules: &Rules, query: &Relationship) -> Decision {
    let Relationship { kind, id, relation, subject, terms } = query;
    if state.is_suspended(subject) {
        return Decision::Denied;
    }
    Walk { state, rules, subject, asked: *terms, seen: BTreeSet::new() }.name(kind, id, relation)
}

struct Walk<'a> {
    state: &'a State,
    rules: &'a Rules,
    subject: &'a Subject,
    asked: Qualifiers,
    /// Relations on the way to the current one: groups may contain each other.
    seen: BTreeSet<(String, String, String)>,
}

/// The greatest of the decisions. Stops at the first yes.
fn best(parts: impl Iterator<Item = Decision>) -> Decision {
    let mut best = Decision::Denied;
    for part in parts {
        best = best.max(part);
        if best == Decision::Allowed {
            break;
        }
    }
    best
}

impl Walk<'_> {
    fn name(&mut self, kind: &str, id: &str, name: &str) -> Decision {
        let rules = self.rules;
        match rules.rule(kind, name) {
            Some(rule) => self.rule(kind, id, rule),
            None => self.relation(kind, id, name),
        }
    }

    fn relation(&mut self, kind: &str, id: &str, relation: &str) -> Decision {
        let place = (kind.to_owned(), id.to_owned(), relation.to_owned());
        if !self.seen.insert(place.clone()) {
            return Decision::Denied;
        }
        let state = self.state;
        let found = best(state.granted(kind, id, relation).map(|(subject, terms)| {
            let is_it = match &subject.relation {
                _ if subject == self.subject => Decision::Allowed,
                Some(relation) => self.name(&subject.kind, &subject.id, relation),
                None => Decision::Denied,
            };
            is_it.min(Decision::on(*terms, self.asked))
        }));
        self.seen.remove(&place);
        found
    }

    fn rule(&mut self, kind: &str, id: &str, rule: &Rule) -> Decision {
        match rule {
            Rule::Of(name) => self.name(kind, id, name),
            Rule::Through(relation, permission) => {
                let state = self.state;
                best(state.granted(kind, id, relation).map(|(object, terms)| {
                    self.name(&object.kind, &object.id, permission).min(Decision::on(*terms, self.asked))
                }))
            }
            Rule::Any(rules) => best(rules.iter().map(|rule| self.rule(kind, id, rule))),
            Rule::Both(left, right) => self.rule(kind, id, left).min(self.rule(kind, id, right)),
            Rule::Without(left, right) => self.rule(kind, id, left).min(self.rule(kind, id, right).opposite()),
            Rule::AtLeast(of_subject, of_object) => {
                let has = self.state.value(&self.subject.kind, &self.subject.id, of_subject);
                let needs = self.state.value(kind, id, of_object);
                // A missing value gives nothing, and no rule here has a comparison in an exclusion.
                if has.zip(needs).is_some_and(|(has, needs)| has >= needs) {
                    Decision::Allowed
                } else {
                    Decision::Denied
                }
            }
        }
    }
}

// The three answers to a query: no, conditional on a value that was not given, and yes.

/// An answer. If any of several parts is enough, the greatest counts; if all are needed, the smallest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// No.
    Denied,
    /// It depends on a value that was not given.
    Conditional,
    /// Yes.
    Allowed,
}

impl Decision {
    /// The answer to the opposite query.
    pub fn opposite(self) -> Self {
        match self {
            Self::Denied => Self::Allowed,
            Self::Conditional => Self::Conditional,
            Self::Allowed => Self::Denied,
        }
    }

    /// The decision by a relationship with these terms, for a query with the terms `asked`.
    pub fn on(terms: Qualifiers, asked: Qualifiers) -> Self {
        if let (Some(over), Some(now)) = (terms.time, asked.time)
            && now >= over
        {
            return Self::Denied;
        }
        match (terms.level, asked.level) {
            (None, _) => Self::Allowed,
            (Some(_), None) => Self::Conditional,
            (Some(least), Some(level)) if level >= least => Self::Allowed,
            (Some(_), Some(_)) => Self::Denied,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Update;

    #[test]
    fn unions_exclusions_groups_and_arrows() {
        let mut state = State::default();
        let facts = [
            "group:all#member@group:some#member",
            "group:some#member@user:ann",
            "group:some#member@group:all#member",
            "folder:f#viewer@group:all#member",
            "document:d#parent@folder:f",
            "document:d#editor@user:bob",
            "document:d#viewer@user:cid",
            "document:d#banned@user:cid",
        ];
        state.apply(&facts.map(|text| Update::Touch(Relationship::of(text))));
        let cases = [
            ("document:d#view@user:ann", true),
            ("document:d#view@user:bob", true),
            ("document:d#edit@user:bob", true),
            ("document:d#edit@user:ann", false),
            ("document:d#view@user:cid", false),
            ("document:d#viewer@user:cid", true),
            ("document:d#view@user:dan", false),
            ("document:d#view@group:all#member", true),
            ("group:all#member@user:dan", false),
            ("document:e#view@user:ann", false),
        ];
        for (query, expected) in cases {
            assert_eq!(is_allowed(&state, Rules::version(0), &Relationship::of(query)), expected, "{query}");
        }
    }

    #[test]
    fn a_reader_needs_the_level_of_the_record_and_a_value_replaces_the_one_before() {
        let touch = |text: &str| Update::Touch(Relationship::of(text));
        let reads = |state: &State| is_allowed(state, Rules::version(0), &Relationship::of("record:r#read@user:ann"));
        let mut state = State::default();
        state.apply(&[touch("record:r#reader@user:ann"), touch("user:ann#clearance@int:4")]);
        assert!(!reads(&state), "the record has no level");
        state.apply(&[touch("record:r#level@int:4")]);
        assert!(reads(&state));
        let raised = [touch("record:r#level@int:10")];
        let replaced = Update::Delete(Relationship::of("record:r#level@int:4"));
        assert_eq!(state.effect_of(&raised), [replaced, raised[0].clone()]);
        state.apply(&raised);
        assert!(!reads(&state));
    }

    #[test]
    fn versions_of_the_schema_differ_in_who_sees_a_memo() {
        let mut state = State::default();
        let facts =
            ["memo:m#reader@user:r", "memo:m#reader@user:both", "memo:m#writer@user:both", "memo:m#writer@user:w"];
        state.apply(&facts.map(|text| Update::Touch(Relationship::of(text))));
        let expected = [[true, true, false], [false, true, false], [true, false, false], [true, true, true]];
        for (version, expected) in expected.iter().enumerate() {
            let see = ["r", "both", "w"].map(|user| {
                is_allowed(&state, Rules::version(version), &Relationship::of(&format!("memo:m#see@user:{user}")))
            });
            assert_eq!(see, *expected, "version {version}");
        }
    }

    #[test]
    fn a_missing_level_is_conditional_and_an_expired_relationship_denies() {
        let mut state = State::default();
        let facts = [
            "door:d#guest@user:ann[level:3]",
            "door:d#barred@user:ann[level:8]",
            "door:e#guest@user:ann",
            "pass:p#holder@user:ann[time:100]",
        ];
        state.apply(&facts.map(|text| Update::Touch(Relationship::of(text))));
        use Decision::{Allowed, Conditional, Denied};
        let cases = [
            ("door:d#guest@user:ann", Conditional),
            ("door:d#guest@user:ann[level:2]", Denied),
            ("door:d#guest@user:ann[level:3]", Allowed),
            ("door:d#enter@user:ann[level:2]", Denied),
            ("door:d#enter@user:ann[level:7]", Allowed),
            ("door:d#enter@user:ann[level:8]", Denied),
            ("door:d#enter@user:ann", Conditional),
            ("door:d#enter@user:bob", Denied),
            ("door:e#enter@user:ann", Allowed),
            ("pass:p#use@user:ann[time:99]", Allowed),
            ("pass:p#use@user:ann[time:100]", Denied),
            ("pass:p#use@user:ann", Allowed),
        ];
        for (query, expected) in cases {
            assert_eq!(decide(&state, Rules::version(0), &Relationship::of(query)), expected, "{query}");
        }
    }
}
