//! Tests the explanations of checks against expected trees, which are drawn as text.

use std::fmt::Write as _;

use crate::engine::ExplanationLimits;
use crate::engine::testbed::{Fixture, SchemaText, all, and, any, computed, minus, or, tuple};
use crate::engine::{CheckItem, Derivation, Explanation, Verdict, explain};

fn bench(tuples: &[&str]) -> Fixture {
    let schema = SchemaText::with_users()
        .caveat("if_a", "a", "a")
        .caveat("if_b", "b", "b")
        .definition("group")
        .relation("member", "user group#member")
        .definition("doc")
        .relation("par", "doc")
        .relation("viewer", "user user:* group#member")
        .relation("paid", "user")
        .relation("banned", "user")
        .permission("view", or([computed("viewer"), any("par", "view")]))
        .permission("read", minus(and([computed("view"), computed("paid")]), computed("banned")))
        .permission("each", all("par", "viewer"));
    Fixture::new(schema, tuples)
}

fn ask(bench: &Fixture, query: &str, max_nodes: usize) -> Explanation {
    let key = tuple(query);
    let item = CheckItem {
        resource: key.resource,
        permission: key.relation,
        subject: key.subject,
        context: bench.check_context.context.clone(),
    };
    let now = bench.check_context.now;
    let explanation_limits = ExplanationLimits { nodes: max_nodes, bytes: 1 << 20 };
    explain(&bench.plan, &*bench.view, &item, now, &bench.check_context.suspended, &bench.budget, explanation_limits)
        .unwrap()
        .1
}

fn draw(explanation: &Explanation) -> String {
    let mut text = String::new();
    draw_derivation(&explanation.root, "", 0, &mut text);
    if explanation.truncated {
        text.push_str("...\n");
    }
    text
}

fn mark(verdict: Verdict) -> char {
    match verdict {
        Verdict::True => '+',
        Verdict::False => '-',
        Verdict::Open => '?',
    }
}

fn draw_derivation(derivation: &Derivation, prefix: &str, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    let mark = mark(derivation.verdict);
    write!(text, "{indent}{prefix}{mark} {}#{}", derivation.resource, derivation.permission).unwrap();
    if derivation.shown_before {
        text.push_str(" (above)");
    }
    if let Some(condition) = &derivation.condition {
        write!(text, " [{}]", condition.expression).unwrap();
    }
    text.push('\n');
    for step in &derivation.steps {
        let mut depth = depth + 1;
        let prefix = if step.is_excluded() { "not " } else { "" };
        if let Some(tuple) = &step.tuple {
            let indent = "  ".repeat(depth);
            let mark = self::mark(tuple.verdict);
            let expired = if tuple.expired { " expired" } else { "" };
            writeln!(text, "{indent}{prefix}{mark} {} @{}{expired}", tuple.key, tuple.written_at).unwrap();
            depth += 1;
        }
        if let Some(derivation) = &step.derivation {
            draw_derivation(derivation, if step.tuple.is_some() { "" } else { prefix }, depth, text);
        }
    }
}

#[track_caller]
fn expect(bench: &Fixture, query: &str, lines: &[&str]) {
    let expected: String = lines.iter().map(|line| format!("{line}\n")).collect();
    assert_eq!(draw(&ask(bench, query, 1000)), expected, "{query}");
}

#[test]
fn the_explanation_of_an_allow_shows_one_sufficient_path() {
    let bench = bench(&[
        "doc:x#par@doc:y",
        "doc:y#viewer@group:g#member",
        "doc:y#viewer@group:h#member",
        "group:h#member@user:u",
        "doc:x#paid@user:u",
    ]);
    expect(
        &bench,
        "doc:x#read@user:u",
        &[
            "+ doc:x#read",
            "  + doc:x#view",
            "    + doc:x#par@doc:y @1",
            "      + doc:y#view",
            "        + doc:y#viewer",
            "          + doc:y#viewer@group:h#member @1",
            "            + group:h#member",
            "              + group:h#member@user:u @1",
            "  + doc:x#paid",
            "    + doc:x#paid@user:u @1",
            "  not - doc:x#banned",
        ],
    );
}

#[test]
fn the_explanation_of_a_denial_shows_the_paths_that_were_tried() {
    let bench = bench(&[
        "doc:x#viewer@group:g#member",
        "doc:x#viewer@user:u until 5",
        "doc:x#par@doc:x",
        "doc:y#viewer@user:u",
        "doc:z#viewer@user:u",
        "doc:z#paid@user:u",
        "doc:z#banned@user:u",
    ])
    .under(5, "{}");
    expect(
        &bench,
        "doc:x#view@user:u",
        &[
            "- doc:x#view",
            "  - doc:x#viewer",
            "    - doc:x#viewer@user:u @1 expired",
            "    + doc:x#viewer@group:g#member @1",
            "      - group:g#member",
            "  + doc:x#par@doc:x @1",
            "    - doc:x#view (above)",
        ],
    );
    // One operand that is missing suffices to deny.
    expect(&bench, "doc:y#read@user:u", &["- doc:y#read", "  - doc:y#paid"]);
    expect(
        &bench,
        "doc:z#read@user:u",
        &[
            "- doc:z#read",
            "  + doc:z#view",
            "    + doc:z#viewer",
            "      + doc:z#viewer@user:u @1",
            "  + doc:z#paid",
            "    + doc:z#paid@user:u @1",
            "  not + doc:z#banned",
            "    + doc:z#banned@user:u @1",
        ],
    );
}

#[test]
fn conditions_are_put_together_on_the_way_up() {
    let bench = bench(&[
        "doc:x#viewer@group:g#member with if_a",
        "group:g#member@user:u with if_b",
        "doc:x#paid@user:u",
        "doc:x#banned@user:u with if_b",
        "doc:e#par@doc:x",
        "doc:e#par@doc:f with if_a",
        "doc:f#viewer@user:u",
    ]);
    expect(
        &bench,
        "doc:x#read@user:u",
        &[
            "? doc:x#read [((a) && (b)) && (!(b))]",
            "  ? doc:x#view [(a) && (b)]",
            "    ? doc:x#viewer [(a) && (b)]",
            "      ? doc:x#viewer@group:g#member @1",
            "        ? group:g#member [b]",
            "          ? group:g#member@user:u @1",
            "  + doc:x#paid",
            "    + doc:x#paid@user:u @1",
            "  not ? doc:x#banned [b]",
            "    ? doc:x#banned@user:u @1",
        ],
    );
    let explanation = ask(&bench, "doc:x#read@user:u", 1000);
    assert_eq!(explanation.root.condition.unwrap().missing, ["a", "b"]);
    let denied = bench.under(0, r#"{"a":false}"#);
    expect(&denied, "doc:e#each@user:u", &["- doc:e#each [a]", "  - doc:e#par@doc:f @1"]);
    let condition = ask(&denied, "doc:e#each@user:u", 1000).root.condition.unwrap();
    assert_eq!((condition.name.as_str(), condition.context.to_json_text().as_str()), ("if_a", r#"{"a":false}"#));
}

/// Clients look for the condition of every step that depends on one.
#[test]
fn a_step_that_was_shown_before_keeps_its_condition() {
    let schema = SchemaText::with_users()
        .caveat("if_a", "a", "a")
        .definition("ledger")
        .relation("clerk", "user")
        .permission("correct", computed("clerk"))
        .permission("inspect", computed("clerk"))
        .permission("open", or([computed("correct"), computed("inspect")]));
    let shared = Fixture::new(schema, &["ledger:a#clerk@user:u with if_a"]);
    expect(
        &shared,
        "ledger:a#open@user:u",
        &[
            "? ledger:a#open [a]",
            "  ? ledger:a#correct [a]",
            "    ? ledger:a#clerk [a]",
            "      ? ledger:a#clerk@user:u @1",
            "  ? ledger:a#inspect [a]",
            "    ? ledger:a#clerk (above) [a]",
        ],
    );
    // A step that leads back to a node whose own condition is not complete yet.
    let circle = bench(&["doc:x#par@doc:y", "doc:y#par@doc:x", "doc:x#viewer@user:u with if_a"]);
    expect(
        &circle,
        "doc:x#view@user:u",
        &[
            "? doc:x#view [a]",
            "  ? doc:x#viewer [a]",
            "    ? doc:x#viewer@user:u @1",
            "  + doc:x#par@doc:y @1",
            "    ? doc:y#view [a]",
            "      + doc:y#par@doc:x @1",
            "        ? doc:x#view (above) [a]",
        ],
    );
}

#[test]
fn conditional_steps_keep_a_condition_in_a_truncated_explanation() {
    fn all_say_so(derivation: &Derivation) -> bool {
        let below = derivation.steps.iter().filter_map(|step| step.derivation.as_ref());
        (derivation.verdict != Verdict::Open || derivation.condition.is_some()) && { below }.all(all_say_so)
    }
    let bench = bench(&[
        "doc:x#par@doc:y",
        "doc:y#par@doc:x",
        "doc:x#viewer@group:g#member with if_a",
        "doc:y#viewer@group:g#member with if_b",
        "group:g#member@user:u with if_b",
        "doc:x#paid@user:u with if_b",
        "doc:x#banned@user:u with if_a",
    ]);
    let key = tuple("doc:x#read@user:u");
    let item = CheckItem {
        resource: key.resource,
        permission: key.relation,
        subject: key.subject,
        context: bench.check_context.context.clone(),
    };
    for nodes in 1..30 {
        for bytes in [0, 100, 400, 700, 1000, 1 << 20] {
            let now = bench.check_context.now;
            let explanation_limits = ExplanationLimits { nodes, bytes };
            let explanation = explain(
                &bench.plan,
                &*bench.view,
                &item,
                now,
                &bench.check_context.suspended,
                &bench.budget,
                explanation_limits,
            )
            .unwrap()
            .1;
            assert_eq!(explanation.root.verdict, Verdict::Open);
            assert!(all_say_so(&explanation.root), "{nodes} {bytes}:\n{}", draw(&explanation));
        }
    }
}

/// An allowed node may also depend on itself; the explanation never shows that.
#[test]
fn the_explanation_of_an_allow_ends_at_a_relationship_that_names_the_subject() {
    let schema = || {
        SchemaText::with_users()
            .caveat("if_a", "a", "a")
            .definition("group")
            .relation("member", "user group#member")
            .relation("other", "group#both")
            .relation("direct", "user")
            .permission("both", and([or([any("other", "both"), computed("direct")]), computed("member")]))
    };
    let circle = Fixture::new(
        schema(),
        &[
            "group:a#member@group:b#member",
            "group:a#member@group:c#member",
            "group:b#member@group:a#member",
            "group:c#member@user:tom with if_a",
        ],
    )
    .under(0, r#"{"a":true}"#);
    expect(
        &circle,
        "group:a#member@user:tom",
        &[
            "+ group:a#member [a]",
            "  + group:a#member@group:c#member @1",
            "    + group:c#member [a]",
            "      + group:c#member@user:tom @1",
        ],
    );
    // The same with nesting: b is asked first, and is allowed by way of a.
    let nested = Fixture::new(
        schema(),
        &[
            "group:a#member@user:tom",
            "group:b#member@user:tom",
            "group:a#other@group:b#both",
            "group:b#other@group:a#both",
            "group:a#direct@user:tom",
        ],
    );
    expect(
        &nested,
        "group:a#both@user:tom",
        &[
            "+ group:a#both",
            "  + group:a#member",
            "    + group:a#member@user:tom @1",
            "  + group:a#direct",
            "    + group:a#direct@user:tom @1",
        ],
    );
    expect(
        &nested,
        "group:b#both@user:tom",
        &[
            "+ group:b#both",
            "  + group:b#member",
            "    + group:b#member@user:tom @1",
            "  + group:b#other@group:a#both @1",
            "    + group:a#both",
            "      + group:a#member",
            "        + group:a#member@user:tom @1",
            "      + group:a#direct",
            "        + group:a#direct@user:tom @1",
        ],
    );
}

/// The plain check never reaches the cycle through an exclusion; nor must the search for an explanation.
#[test]
fn an_explanation_does_not_turn_an_answer_into_an_error() {
    let schema = SchemaText::with_users()
        .definition("group")
        .relation("member", "user")
        .relation("blocked", "group#odd")
        .permission("odd", minus(computed("member"), computed("blocked")))
        .definition("doc")
        .relation("viewer", "group#odd group#member")
        .permission("view", computed("viewer"));
    let mut bench = Fixture::new(
        schema,
        &[
            "doc:d#viewer@group:a#member",
            "doc:d#viewer@group:b#odd",
            "group:b#blocked@group:b#odd",
            "group:a#member@user:tom",
            "group:b#member@user:tom",
        ],
    );
    let whole = [
        "+ doc:d#view",
        "  + doc:d#viewer",
        "    + doc:d#viewer@group:a#member @1",
        "      + group:a#member",
        "        + group:a#member@user:tom @1",
    ];
    expect(&bench, "doc:d#view@user:tom", &whole);
    let reads = bench.cost("doc:d#view@user:tom").unwrap().1;
    bench.budget.max_steps = reads;
    let cut = ask(&bench, "doc:d#view@user:tom", 1000);
    assert_eq!((cut.root.verdict, cut.truncated), (Verdict::True, true));
}

#[test]
fn a_large_explanation_is_cut_and_marked_as_truncated() {
    let tuples: Vec<String> = (0..300).map(|n| format!("doc:x#viewer@group:g{n}#member")).collect();
    let tuples: Vec<&str> = tuples.iter().map(String::as_str).collect();
    let bench = bench(&tuples);
    let all = ask(&bench, "doc:x#viewer@user:u", 1000);
    assert_eq!((all.root.steps.len(), all.truncated), (300, false));
    let cut = ask(&bench, "doc:x#viewer@user:u", 21);
    assert_eq!((cut.root.steps.len(), cut.truncated), (10, true));
    let found = ask(&bench, "doc:x#viewer@group:g299#member", 21);
    assert_eq!((found.root.verdict, found.root.steps.len(), found.truncated), (Verdict::True, 1, false));
}

/// With many ways to follow, a check reads the subject's side and skips the steps between. An explanation shows them.
#[test]
fn one_of_many_ways_is_shown_whole() {
    let mut tuples: Vec<String> = (0..20).map(|n| format!("doc:x#par@doc:p{n:02}")).collect();
    tuples.extend(["doc:p17#viewer@user:tom".into(), "doc:x#paid@user:tom".into()]);
    let tuples: Vec<&str> = tuples.iter().map(String::as_str).collect();
    let lines = [
        "+ doc:x#view",
        "  + doc:x#par@doc:p17 @1",
        "    + doc:p17#view",
        "      + doc:p17#viewer",
        "        + doc:p17#viewer@user:tom @1",
    ];
    expect(&bench(&tuples), "doc:x#view@user:tom", &lines);
    let whole = draw(&ask(&bench(&tuples), "doc:x#read@user:tom", 1000));
    for line in lines {
        assert!(whole.contains(line.trim_start()), "{line} is lacking in\n{whole}");
    }
}
