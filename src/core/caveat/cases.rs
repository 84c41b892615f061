//! Tests the caveat evaluator on the expressions in `cases.txt`, whose expected results are SpiceDB's. Also tests
//! limits and the positions of errors.

use std::collections::{BTreeMap, BTreeSet};

use super::ast::MAX_DEPTH;
use super::dialect::Dialect;
use super::{Caveat, CaveatContext, CaveatOutcome, CompileError, EvaluationError, MAX_EXPRESSION_BYTES, ParameterType};
use crate::model::CaveatName;

const CASES: &str = include_str!("cases.txt");

/// Compiles `expression` with parameters in the form of a schema. Like a schema that is written, it must use them all.
pub(super) fn compile(parameters: &str, expression: &str) -> Result<Caveat, CompileError> {
    let declared = parameters.split(", ").filter(|d| !d.is_empty()).map(|declared| {
        let (name, of) = declared.split_once(' ').expect("a parameter has a name and a type");
        (name.to_owned(), ParameterType::parse(of).expect("the type is one of the language"))
    });
    let name = CaveatName::new("some_caveat").unwrap();
    let caveat = Caveat::compile(&name, &declared.collect::<BTreeMap<_, _>>(), expression)?;
    match caveat.unused_parameter() {
        Some(parameter) => Err(CompileError::whole(format!("parameter {parameter} is never used"))),
        None => Ok(caveat),
    }
}

impl Caveat {
    /// Evaluates without any other bound than that of one evaluation.
    pub(super) fn evaluate(
        &self,
        stored: &CaveatContext,
        request: &CaveatContext,
    ) -> Result<CaveatOutcome, EvaluationError> {
        self.evaluate_within(stored, request, &mut { u64::MAX })
    }
}

/// The answer in the words of the table.
fn answer(caveat: &Caveat, stored: &str, request: &str) -> String {
    let context = |text| CaveatContext::from_json_text(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let stored = context(stored);
    if caveat.check_context(&stored).is_err() {
        return "unstorable".to_owned();
    }
    match caveat.evaluate(&stored, &context(request)) {
        Ok(CaveatOutcome::True) => "true".to_owned(),
        Ok(CaveatOutcome::False) => "false".to_owned(),
        Ok(CaveatOutcome::Missing(names)) => format!("missing {}", names.into_iter().collect::<Vec<_>>().join(", ")),
        Err(EvaluationError::Context(_)) => "badtype".to_owned(),
        Err(EvaluationError::Failed { .. } | EvaluationError::TooExpensive { .. }) => "error".to_owned(),
    }
}

#[test]
fn expressions_answer_as_in_spicedb() {
    let mut wrong = Vec::new();
    let mut asked = 0;
    for block in CASES.split("\ncaveat ").skip(1) {
        let (parameters, rest) = block.split_once('\n').expect("an expression follows");
        let (answers, expression): (Vec<&str>, Vec<&str>) = rest.lines().partition(|line| line.starts_with("  "));
        let compiled = compile(parameters, &expression.join("\n"));
        for line in answers {
            asked += 1;
            let expected = line.trim();
            let found = match (&compiled, expected.split_once(" => ")) {
                (Err(error), _) => format!("refused ({error})"),
                (Ok(_), None) => "compiles".to_owned(),
                (Ok(caveat), Some((contexts, _))) => {
                    let (stored, request) = contexts.split_once(" + ").expect("two contexts");
                    format!("{contexts} => {}", answer(caveat, stored, request))
                }
            };
            let agrees = found == expected || (compiled.is_err() && expected == "refused");
            if !agrees {
                wrong.push(format!("caveat {parameters}\n{}\n  {expected}\n  {found}", expression.join("\n")));
            }
        }
    }
    assert!(asked > 400, "the table was read as {asked} lines");
    assert!(wrong.is_empty(), "{} answers differ:\n{}", wrong.len(), wrong.join("\n"));
}

/// Answers that differ from SpiceDB's, because SpiceDB's result from an oversight or from another language's number
/// format.
#[test]
fn some_results_deliberately_differ_from_spicedb() {
    for (parameters, expression, request, expected) in [
        // A literal is a map like any other. In SpiceDB, the evaluation fails.
        ("a map<string>", "{'x': '1'}.isSubtreeOf(a)", r#"{"a": {"x": "1", "y": "2"}}"#, "true"),
        ("a map<string>", "{'x': '1'}.isSubtreeOf(a)", r#"{"a": {"x": "2"}}"#, "false"),
        // A parameter in the key of a literal is used. In SpiceDB, it counts as unused.
        ("a int", "{a: 1}[1] == 1", r#"{"a": 1}"#, "true"),
        // Doubles cannot be keys.
        ("a int", "{1.5: 1}[1.5] == a", r#"{"a": 1}"#, "error"),
        // An integer is exact, or refused. SpiceDB rounds it, and takes the nearest one of 64 bits with a sign.
        ("a int", "a > 0", r#"{"a": 1e30}"#, "badtype"),
        ("a int", "a > 0", r#"{"a": -1e30}"#, "badtype"),
        ("a int", "a > 0", r#"{"a": "9223372036854775808"}"#, "badtype"),
        ("a int", "a > 0", r#"{"a": "1e400"}"#, "badtype"),
        ("a uint", "a > 9223372036854775807", r#"{"a": 1e30}"#, "badtype"),
        ("a uint", "a > 9223372036854775807", r#"{"a": "1e30"}"#, "badtype"),
        ("a uint", "a > 9223372036854775807", r#"{"a": "18446744073709551615"}"#, "true"),
        ("a any", "a == 9007199254740993", r#"{"a": 9007199254740992}"#, "badtype"),
        // Numbers are decimal.
        ("a int", "a > 0", r#"{"a": "1p4"}"#, "badtype"),
        ("a string", "double(a) > 0.0", r#"{"a": "0x10p0"}"#, "error"),
        ("a string", "double(a) > 0.0", r#"{"a": "1_6"}"#, "error"),
    ] {
        let caveat = compile(parameters, expression).unwrap();
        assert_eq!(answer(&caveat, "{}", request), expected, "{expression}");
    }
    // Protobuf messages are not built.
    assert!(compile("a duration", "google.protobuf.Duration{seconds: 1} == a").is_err());
}

/// A schema with an invalid constant pattern cannot be written. A computed invalid pattern fails when it is reached.
#[test]
fn invalid_constant_patterns_are_reported() {
    for (expression, is_bad) in [
        ("a.matches('(')", true),
        ("true || a.matches('^\\\\p{L}+$') && matches(a, 'a{1001}')", true),
        ("a.matches('^\\\\p{L}+$')", false),
        ("a.matches('(' + '')", false),
    ] {
        let caveat = compile("a string", expression).unwrap();
        assert_eq!(caveat.bad_pattern().is_some(), is_bad, "{expression}");
    }
    let many = ["a.matches('^[\\\\pL\\\\pN ]{1,200}$')"; 3].join(" || ");
    assert!(compile("a string", &many).unwrap().bad_pattern().unwrap().message.contains("bytes of memory"));
}

/// One budget serves many evaluations.
#[test]
fn evaluations_draw_from_the_budget_that_they_are_given() {
    let caveat = compile("l list<int>", "l.all(x, x > 0)").unwrap();
    let context = CaveatContext::from_json_text(r#"{"l": [1, 2, 3]}"#).unwrap();
    let mut steps = u64::MAX;
    caveat.evaluate_within(&context, &CaveatContext::new(), &mut steps).unwrap();
    let cost = u64::MAX - steps;
    assert!((10..100).contains(&cost), "{cost}");
    let mut steps = 2 * cost + 1;
    for _ in 0..2 {
        assert_eq!(caveat.evaluate_within(&context, &CaveatContext::new(), &mut steps), Ok(CaveatOutcome::True));
    }
    assert_eq!(steps, 1);
    let exhausted = caveat.evaluate_within(&context, &CaveatContext::new(), &mut steps);
    assert!(matches!((exhausted, steps), (Err(EvaluationError::TooExpensive { .. }), 0)));
}

/// Zones are found by their exact names, and an invalid zone results in an error, not in a panic.
#[test]
fn zones_are_known_by_their_exact_names() {
    let caveat = compile("z string", "timestamp('2021-01-01T10:30:00Z').getHours(z) == 5").unwrap();
    for (zone, expected) in [
        ("America/New_York", "true"),
        ("EST", "true"),
        ("-05:00", "true"),
        ("-5:0", "true"),
        ("-4:30", "false"),
        ("Etc/UTC", "false"),
        ("UTC", "false"),
        ("america/new_york", "error"),
        ("utc", "error"),
        ("Etc/Unknown", "error"),
        ("-1:-2147483648", "error"),
        ("1:-2147483648", "error"),
        ("-35791394:2147483647", "error"),
        ("-2147483648:0", "error"),
    ] {
        assert_eq!(answer(&caveat, "{}", &format!("{{\"z\": {zone:?}}}")), expected, "{zone}");
    }
}

#[test]
fn errors_name_the_place() {
    for (expression, offset) in [
        ("a == 1 && b", 10),
        ("a == ", 5),
        ("a == 1 )", 7),
        ("a + 'x' == 1", 2),
        ("/* */ a == 1", 0),
        ("a == 99999999999999999999", 5),
        ("é == a", 0),
    ] {
        assert_eq!(compile("a int", expression).unwrap_err().offset, Some(offset), "{expression}");
    }
}

#[test]
fn errors_say_what_to_write_instead() {
    for (expression, expected) in [
        ("a = 1", "write == to compare"),
        ("a == 1 & a == 2", "write &&"),
        ("a == 1 | a == 2", "write ||"),
        ("a == 1 and a == 2", "found and: write &&"),
        ("a == 1 or a == 2", "found or: write ||"),
        ("google.protobuf.Int32Value{value: 1} == a", "found {: messages such as"),
    ] {
        let error = compile("a int", expression).unwrap_err();
        assert!(error.message.contains(expected), "{expression}: {error}");
    }
}

#[test]
fn failures_use_the_names_of_the_expression() {
    for (expression, request, expected) in [
        ("int(a) == 1", r#"{"a": "x"}"#, r#"int() cannot read "x""#),
        ("timestamp(a) > timestamp(0)", r#"{"a": "soon"}"#, r#"timestamp() cannot read "soon""#),
        ("a.startsWith('x')", r#"{"a": 1}"#, "startsWith cannot be called with (double, string)"),
        ("a.role == 'x'", r#"{"a": {}}"#, r#"the map has no element "role""#),
        ("a[2] == 'x'", r#"{"a": []}"#, "the list has no element 2"),
    ] {
        let caveat = compile("a any", expression).unwrap();
        let failed =
            caveat.evaluate(&CaveatContext::new(), &CaveatContext::from_json_text(request).unwrap()).unwrap_err();
        assert!(failed.to_string().ends_with(expected), "{expression}: {failed}");
    }
}

#[test]
fn a_caveat_needs_parameters_and_uses_all_of_them() {
    assert!(compile("", "true").is_err());
    assert!(compile("a int, b int", "a == 1").unwrap_err().message.contains('b'));
    assert!(compile("a int", &format!("a == 1 {}", " ".repeat(MAX_EXPRESSION_BYTES))).is_err());
}

/// Every way in which a text can nest, at a depth.
fn nested(depth: usize) -> Vec<String> {
    let wrapped =
        |open: &str, inner: &str, close: &str| format!("{}{inner}{}", open.repeat(depth), close.repeat(depth));
    vec![
        wrapped("(", "a", ")"),
        wrapped("!(", "a", ")"),
        wrapped("[", "a", "]") + " == []",
        wrapped("{1: ", "a", "}") + " == {}",
        wrapped("dyn(", "a", ")") + " == 1",
        wrapped("a ? a : ", "a", ""),
        wrapped("a ? (a) : (", "a", ")"),
        wrapped("[a].exists(a, ", "a", ")"),
        wrapped("[a", "a", "]"),
        format!("1{} == 2 || a", " + 1".repeat(depth)),
        format!("a{}", " == a".repeat(depth)),
        format!("[a]{} == 1", "[0]".repeat(depth)),
        format!("[a]{} == 1", ".x".repeat(depth)),
        format!("[a]{} == []", ".map(x, [x])".repeat(depth)),
    ]
}

#[test]
fn nesting_is_bounded_and_evaluates_in_a_small_stack() {
    let checked = std::thread::Builder::new().stack_size(2 << 20).spawn(|| {
        for depth in [usize::from(MAX_DEPTH) / 2 - 2, usize::from(MAX_DEPTH) - 3, usize::from(MAX_DEPTH) + 1, 10_000] {
            for expression in nested(depth) {
                let compiled = compile("a bool", &expression);
                if depth > usize::from(MAX_DEPTH) {
                    assert!(compiled.is_err(), "{depth}: {}", &expression[..40]);
                }
                if let Ok(caveat) = compiled {
                    let _ = caveat
                        .evaluate(&CaveatContext::new(), &CaveatContext::from_json_text(r#"{"a": true}"#).unwrap());
                }
            }
        }
        assert!(compile("a bool", &nested(usize::from(MAX_DEPTH) - 3)[1]).is_ok());
    });
    checked.unwrap().join().unwrap();
}

#[test]
fn long_chains_are_no_nesting() {
    for mark in [" && a", " || a"] {
        let caveat = compile("a bool", &format!("a{}", mark.repeat(10_000))).unwrap();
        let outcome = caveat.evaluate(&CaveatContext::new(), &CaveatContext::from_json_text(r#"{"a": true}"#).unwrap());
        assert_eq!(outcome, Ok(CaveatOutcome::True));
        let missing = caveat.evaluate(&CaveatContext::new(), &CaveatContext::new());
        assert_eq!(missing, Ok(CaveatOutcome::Missing(BTreeSet::from(["a".to_owned()]))));
    }
}

#[test]
fn an_integer_is_compared_exactly_or_the_caveat_fails() {
    const ID: &str = "1790000000000000001";
    const ROUNDED: &str = "1.79e18";
    const STRING: &str = r#""1790000000000000001""#;
    let compared = |of: &str, stored: &str, given: &str| {
        let caveat = compile(&format!("a {of}, b {of}"), "a == b").unwrap();
        answer(&caveat, &format!(r#"{{"a": {stored}}}"#), &format!(r#"{{"b": {given}}}"#))
    };
    for (stored, given, expected) in [
        (ID, ID, "true"),
        (ID, "1790000000000000002", "false"),
        ("9007199254740991", "9007199254740991", "true"),
        ("9007199254740993", r#""9007199254740992.""#, "false"),
        (r#""9007199254740992.""#, r#""9007199254740992.""#, "true"),
        ("9007199254740993", "9007199254740992", "badtype"),
        ("9007199254740992", "9007199254740993", "badtype"),
        (ROUNDED, ROUNDED, "badtype"),
        (ROUNDED, ID, "badtype"),
        (ID, ROUNDED, "badtype"),
        (STRING, ROUNDED, "badtype"),
        (ROUNDED, STRING, "badtype"),
        ("18446744073709551617", "18446744073709551618", "badtype"),
    ] {
        for of in ["int", "uint", "any"] {
            assert_eq!(compared(of, stored, given), expected, "{of}: {stored} and {given}");
            let nested = |value: &str| format!(r#"{{"ids": [{value}]}}"#);
            for of in [format!("map<list<{of}>>"), "any".to_owned()] {
                assert_eq!(compared(&of, &nested(stored), &nested(given)), expected, "{of}: {stored} and {given}");
            }
        }
    }
    for (of, stored, given, expected) in [
        ("uint", r#""9300000000000000000""#, r#""17000000000000000000""#, "false"),
        ("uint", r#""18446744073709551615""#, "18446744073709551615", "true"),
        ("uint", r#""18446744073709551615""#, r#""18446744073709551616""#, "badtype"),
        ("int", r#""9223372036854775808""#, r#""9223372036854775807""#, "badtype"),
        ("int", r#""-9223372036854775808""#, r#""-9223372036854775809""#, "badtype"),
        ("int", STRING, r#""1.790000000000000001e18""#, "badtype"),
        ("int", "1000", r#""1e3""#, "true"),
        ("double", ROUNDED, STRING, "badtype"),
        ("double", ROUNDED, r#""1790000000000000000""#, "true"),
        ("double", "1e300", r#""1e300""#, "true"),
    ] {
        assert_eq!(compared(of, stored, given), expected, "{of}: {stored} and {given}");
    }
    let context = CaveatContext::from_json_text(&format!(r#"{{"a": {ID}}}"#)).unwrap();
    assert!(compile("a string", "a != ''").unwrap().check_context(&context).is_err());
}

/// A relationship that does not count would be a lifted ban.
#[test]
fn a_stored_integer_that_was_rounded_stays_valid_and_is_not_quoted() {
    let stored = CaveatContext::from_json_text(r#"{"a": 1.79e18}"#).unwrap();
    let parameters = BTreeMap::from([("a".to_owned(), ParameterType::Int)]);
    for dialect in [Dialect::Spicedb, Dialect::Openfga] {
        let caveat = Caveat::compile_in(dialect, &CaveatName::new("banned").unwrap(), &parameters, "a > 0").unwrap();
        assert!(caveat.check_context(&stored).is_ok() && !caveat.is_void(&stored));
        let message = caveat.evaluate(&stored, &CaveatContext::new()).unwrap_err().to_string();
        assert!(message.contains("write the relationship again") && !message.contains("79"), "{message}");
        assert_eq!(caveat.evaluate_row(&stored, &mut 1_000), Ok(CaveatOutcome::True));
    }
}

#[test]
fn converting_a_large_context_costs_steps() {
    let context = CaveatContext::from_json_text(&format!("{{\"l\": {:?}}}", vec![0; 20_000])).unwrap();
    let outcome =
        compile("l list<int>", "l[0] == 0").unwrap().evaluate_within(&CaveatContext::new(), &context, &mut 5_000);
    assert!(matches!(outcome, Err(EvaluationError::TooExpensive { .. })), "{outcome:?}");
}

#[test]
fn work_is_bounded() {
    let list: Vec<String> = (0..1500).map(|n| n.to_string()).collect();
    let context =
        CaveatContext::from_json_text(&format!("{{\"l\": [{}], \"s\": \"{}\"}}", list.join(","), "x".repeat(9000)))
            .unwrap();
    for expression in [
        "l.all(x, l.all(y, l.all(z, x + y + z >= 0))) && s != ''",
        "l.map(x, s + s).map(x, x + x).map(x, x + x).map(x, x + x).size() == 1",
        "l.exists(x, s.matches('y' + string(x))) && s != ''",
        "l.map(x, l + l).map(x, x + x).size() == 1 && s != ''",
        "l.all(x, [s, s, s] == [s, s, s])",
        "l.all(x, s.matches('(x+x+)+(x+x+)+(x+x+)+(x+x+)+y|z|xxxxxxxxxxxxxxx')) && l.all(x, !s.matches('(x*)*y'))",
    ] {
        let caveat = compile("l list<int>, s string", expression).unwrap();
        let outcome = caveat.evaluate(&CaveatContext::new(), &context);
        assert!(!matches!(outcome, Ok(CaveatOutcome::True)), "{expression}: {outcome:?}");
    }
    let heavy = compile("l list<int>", "l.all(x, l.all(y, x + y >= 0))").unwrap();
    let only_list = CaveatContext::from_json_text(&format!("{{\"l\": [{}]}}", list.join(","))).unwrap();
    assert!(matches!(heavy.evaluate(&only_list, &CaveatContext::new()), Err(EvaluationError::TooExpensive { .. })));
}

/// The weight of shared contents is the cost of a walk over them, but is computed without a walk: 90 doublings would
/// never end.
#[test]
fn traversing_a_shared_value_counts_against_the_cost_limit() {
    let doubled = format!("[a]{}", ".map(x, [x, x])".repeat(90));
    let mapped = format!("[{{'k': a}}]{}", ".map(x, {'l': x, 'r': x})".repeat(90));
    let optional = format!("[a]{}", ".map(x, [optional.of(x), optional.of(x)])".repeat(45));
    for (expression, expected) in [
        (format!("size({doubled}) == 1"), Ok(CaveatOutcome::True)),
        (format!("type({doubled}) == list"), Ok(CaveatOutcome::True)),
        (format!("dyn({doubled})[0].size() == 2"), Ok(CaveatOutcome::True)),
        (format!("optional.of({optional}).hasValue()"), Ok(CaveatOutcome::True)),
        (format!("dyn({doubled}) != [1, 2]"), Ok(CaveatOutcome::True)),
        (format!("{doubled} == {doubled}"), Err(())),
        (format!("{mapped} == {mapped}"), Err(())),
        (format!("{optional} == {optional}"), Err(())),
        (format!("1 in dyn({doubled})"), Err(())),
        (format!("{mapped}[0].isSubtreeOf({mapped}[0])"), Err(())),
    ] {
        let caveat = compile("a int", &expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
        let context = CaveatContext::from_json_text(r#"{"a": 1}"#).unwrap();
        let outcome = caveat.evaluate(&CaveatContext::new(), &context);
        let outcome =
            outcome.map_err(|error| assert!(matches!(error, EvaluationError::TooExpensive { .. }), "{error}"));
        assert_eq!(outcome, expected, "{expression}");
    }
}

/// Texts are long to walk, too: 2 MiB, thousands of times.
#[test]
fn long_texts_are_paid_for_wherever_they_are_walked() {
    let long = "[s].map(x, x + x).map(x, x + x).map(x, x + x).map(x, x + x).map(x, x + x).map(x, x + x).map(x, x + x)";
    let context =
        CaveatContext::from_json_text(&format!("{{\"l\": {:?}, \"s\": \"{}\"}}", [0; 3000], "x".repeat(16_000)))
            .unwrap();
    for walked in [
        "size(t) > 0",
        "t in {t: 1}",
        "{t: 1}[t] == 1",
        "{t: 1, t + 'a': 2}.size() == 2",
        "timestamp(0).getHours(t) == 0 || true",
    ] {
        let expression = format!("{long}.all(t, l.all(x, {walked} && x == 0))");
        let outcome = compile("l list<int>, s string", &expression).unwrap().evaluate(&CaveatContext::new(), &context);
        assert!(matches!(outcome, Err(EvaluationError::TooExpensive { .. })), "{walked}: {outcome:?}");
    }
}

#[test]
fn caveats_are_equal_by_their_text() {
    let caveat = compile("a int", "a == 1").unwrap();
    assert_eq!(caveat, compile("a int", "a == 1").unwrap());
    assert_ne!(caveat, compile("a int", "a  == 1").unwrap());
    assert_ne!(caveat, compile("a uint", "a == 1").unwrap());
    fn is_shareable<T: Send + Sync>(_: &T) {}
    is_shareable(&caveat);
}

#[test]
fn an_int_beside_a_uint_is_refused_with_advice() {
    let error = compile("a uint", "a > 3u").unwrap_err();
    assert_eq!(error.message, "> cannot be called with (int, uint): 3 is an int, 3u a uint");
    assert!(compile("a uint", "a > 3").is_ok());
}
