//! Unit tests of the checkers: each test builds a few operations that break one property and no other.

use super::{
    Property, Record, Validity, Verdict, atomicity, availability, exactly_once, floor_changes, floors, idempotency,
    qualifiers, real_time_order, replay, verify, write_order,
};
use crate::history::{
    Answer, Failure, Floor, Floors, FloorsInForce, LogEntry, Mode, Operation, Outcome, ReadMetadata, Relationship,
    Request, Store, Token, Update, Workload, Write,
};
use crate::synthetic_record;

fn record(operations: Vec<Operation>, log: Vec<LogEntry>) -> Record {
    Record {
        operations,
        log,
        watches: vec![],
        chain: vec![],
        faults: vec![],
        edges: vec![],
        rows: vec![],
        ..synthetic_record::clean(1, 1)
    }
}

/// The operation with this number, one after the other in time.
fn operation(index: u64, workload: Workload, request: Request, outcome: Outcome) -> Operation {
    let start = index * 1_000_000_000;
    let end = index * 1_000_000_000 + 1_000;
    Operation { index, process: 1, workload, node: 1, store: Store::Default, start, end, request, outcome }
}

fn fail(reason: &str) -> Outcome {
    Outcome::Fail(Failure { reason: reason.to_owned(), message: String::new() })
}

#[test]
fn idempotency_checker_reports_two_effects_or_other_content_under_one_key() {
    let ok = |index, replayed| Outcome::Ok(Answer::Written { index, replayed, enforced: None });
    let logged = |op: &str, index| LogEntry { index, op: Some(op.to_owned()), updates: vec![], schema: false };
    type Case<'a> = (&'a str, Vec<(&'a str, Outcome)>, Vec<LogEntry>, u64);
    let cases: Vec<Case> = vec![
        ("one effect", vec![("a", ok(5, false)), ("a", ok(5, true))], vec![logged("a", 5)], 0),
        ("another index", vec![("a", ok(5, false)), ("a", ok(6, true))], vec![logged("a", 5)], 1),
        ("two effects", vec![("a", ok(5, false))], vec![logged("a", 5), logged("a", 7)], 1),
        ("two firsts", vec![("a", ok(5, false)), ("a", ok(5, false))], vec![logged("a", 5)], 1),
        ("other content, refused", vec![("a", ok(5, false)), ("b", fail(Failure::KEY_REUSED))], vec![], 0),
        ("other content, taken", vec![("a", ok(5, false)), ("b", ok(5, true))], vec![], 1),
        ("the same, called another", vec![("a", ok(5, false)), ("a", fail(Failure::KEY_REUSED))], vec![], 1),
    ];
    for (name, attempts, log, expected) in cases {
        let attempt = |(number, (op, outcome)): (usize, (&str, Outcome))| {
            let key = Some("key".to_owned());
            let write =
                Write { op: op.to_owned(), only_if: vec![], updates: vec![], idempotency_key: key, undoes: None };
            operation(number as u64, Workload::Retry, Request::Write(write), outcome)
        };
        let operations = attempts.into_iter().enumerate().map(attempt).collect();
        assert_eq!(idempotency::check(&record(operations, log)).violations, expected, "{name}");
    }
}

#[test]
fn atomicity_checker_reports_a_thing_in_two_places_or_in_none() {
    let link = Relationship::of;
    let set_up = ["team:t#member@user:a", "team:u#member@user:b", "desk:x#team@team:t", "desk:y#team@team:u"];
    let updates = set_up.map(|text| Update::Touch(link(text))).to_vec();
    let write = Write { op: "s".to_owned(), only_if: vec![], updates, idempotency_key: None, undoes: None };
    let set_up = operation(0, Workload::Setup, Request::Write(write), Outcome::Ok(Answer::written(1)));
    let mode = Mode::Minimal;
    let text = |text: &str| text.to_owned();
    let listed = |texts: &[&str]| Answer::Listed {
        index: Some(1),
        beside: ReadMetadata::default(),
        relationships: texts.iter().map(|text| link(text)).collect(),
    };
    let found = |ids: &[&str]| Answer::Found {
        index: Some(1),
        beside: ReadMetadata::default(),
        ids: ids.iter().map(|id| text(id)).collect(),
    };
    let decided =
        |allowed: [bool; 2]| Answer::Decided { index: 1, beside: ReadMetadata::default(), allowed: allowed.to_vec() };
    let teams = || Request::list(mode, "team", None);
    let desks =
        || Request::Resources { mode, kind: text("desk"), permission: text("use"), user: text("a"), page: None };
    let users = || Request::Subjects { mode, kind: text("desk"), id: text("x"), permission: text("use") };
    let bulk = || Request::Check { mode, queries: vec![link("desk:x#use@user:a"), link("desk:y#use@user:a")] };
    let cases = [
        (teams(), listed(&["team:t#member@user:b", "team:u#member@user:a"]), 0),
        (teams(), listed(&["team:t#member@user:a", "team:u#member@user:a"]), 1),
        (teams(), listed(&["team:t#member@user:a"]), 1),
        // Nobody set up `c`.
        (teams(), listed(&["team:t#member@user:a", "team:u#member@user:b", "team:u#member@user:c"]), 1),
        (desks(), found(&["y"]), 0),
        (desks(), found(&[]), 1),
        (desks(), found(&["x", "y"]), 1),
        (users(), found(&["b"]), 0),
        (users(), found(&["a", "b"]), 1),
        (bulk(), decided([false, true]), 0),
        (bulk(), decided([true, true]), 1),
        (bulk(), decided([false, false]), 1),
    ];
    for (request, answer, expected) in cases {
        let looked = operation(1, Workload::Lookup, request, Outcome::Ok(answer));
        let what = format!("{looked:?}");
        assert_eq!(atomicity::check(&record(vec![set_up.clone(), looked], vec![])).violations, expected, "{what}");
    }
}

#[test]
fn floor_checker_reports_stale_answers_and_unreported_raises() {
    let floors = [("vault".to_owned(), Floor::Full), ("ledger".to_owned(), Floor::Stale(1_500))].into();
    let set =
        operation(0, Workload::Setup, Request::Floors { floors, replaces: None }, Outcome::Ok(Answer::written(1)));
    // What everybody could know two seconds, and what one second before the query.
    let write = |number, index| {
        let write =
            Write { op: format!("w{number}"), only_if: vec![], updates: vec![], idempotency_key: None, undoes: None };
        operation(number, Workload::Stale, Request::Write(write), Outcome::Ok(Answer::written(index)))
    };
    let told = |index, raised: bool| {
        let beside = ReadMetadata { raised: raised.then(|| "by a floor".to_owned()), ..ReadMetadata::default() };
        Outcome::Ok(Answer::Decided { index, beside, allowed: vec![true] })
    };
    let token = Token { index: 1, from: 0 };
    let cases = [
        ("vault", Mode::Minimal, told(20, true), 0),
        ("vault", Mode::Minimal, told(10, true), 1),
        ("vault", Mode::Fresh(token), told(20, false), 1),
        ("vault", Mode::Full, told(20, true), 1),
        ("vault", Mode::Exact(token), told(1, false), 1),
        ("vault", Mode::Exact(token), fail(Failure::BELOW_FLOOR), 0),
        ("vault", Mode::Lag(3), fail(Failure::BELOW_FLOOR), 1),
        ("ledger", Mode::Minimal, told(10, false), 0),
        ("ledger", Mode::Minimal, told(9, false), 1),
        ("document", Mode::Minimal, told(0, false), 0),
    ];
    for (kind, mode, outcome, expected) in cases {
        let queries = vec![Relationship::of(&format!("{kind}:x#view@user:u"))];
        let asked = operation(3, Workload::Floor, Request::Check { mode, queries }, outcome);
        let what = format!("{asked:?}");
        // The node's own ceiling is below the second floor, so that it raises nothing.
        let verdict: Verdict = floors::check(&record(vec![set.clone(), write(1, 10), write(2, 20), asked], vec![]));
        assert_eq!(verdict.violations, expected, "{what}: {verdict:?}");
    }
}

#[test]
fn answers_are_checked_against_floors_that_change_during_the_run() {
    let floors = |till: Option<Floor>, turn: &str| -> Floors {
        let lasting = [("vault".to_owned(), Floor::Full), (turn.to_owned(), Floor::Stale(60_000))];
        lasting.into_iter().chain(till.map(|floor| ("till".to_owned(), floor))).collect()
    };
    let set = |number, floors: Floors, replaces: Option<(u64, Floors)>, outcome| {
        let replaces = replaces.map(|(since, floors)| FloorsInForce { since, floors });
        operation(number, Workload::Setup, Request::Floors { floors, replaces }, outcome)
    };
    let unknown = || Outcome::Info(Failure { reason: "gave-up".to_owned(), message: String::new() });
    let at = |index| Outcome::Ok(Answer::written(index));
    let first = floors(None, "turn_1");
    let full = floors(Some(Floor::Full), "turn_2");
    let none = floors(None, "turn_3");
    // Nothing, then full consistency, of which nobody told, from 10 on; nothing again from 30 on.
    let changes = [
        set(0, first.clone(), None, at(1)),
        set(1, full.clone(), Some((1, first)), unknown()),
        set(5, none, Some((10, full)), at(30)),
    ];
    let write = Write { op: "w".to_owned(), only_if: vec![], updates: vec![], idempotency_key: None, undoes: None };
    let known = operation(2, Workload::Stale, Request::Write(write), at(20));
    let told = |index, raised: bool| {
        let beside = ReadMetadata { raised: raised.then(|| "by a floor".to_owned()), ..ReadMetadata::default() };
        Outcome::Ok(Answer::Decided { index, beside, allowed: vec![true] })
    };
    let token = Token { index: 1, from: 0 };
    let cases = [
        (3, Mode::Minimal, told(20, true), 0),
        (3, Mode::Minimal, told(20, false), 1),
        (3, Mode::Minimal, told(15, true), 1),
        (3, Mode::Exact(token), fail(Failure::BELOW_FLOOR), 0),
        (3, Mode::Minimal, fail(Failure::BELOW_FLOOR), 1),
        (9, Mode::Minimal, told(30, false), 0),
        (9, Mode::Minimal, told(30, true), 1),
        (9, Mode::Exact(token), told(1, false), 0),
        // The node's state was made certain since full consistency was demanded.
        (4, Mode::Exact(token), told(1, false), 1),
    ];
    for (number, mode, outcome, expected) in cases {
        let queries = vec![Relationship::of("till:x#view@user:u")];
        let asked = operation(number, Workload::Floor, Request::Check { mode, queries }, outcome);
        let what = format!("{asked:?}");
        let operations = changes.iter().cloned().chain([known.clone(), asked]).collect();
        let verdict = floor_changes::check(&record(operations, vec![]));
        assert_eq!(verdict.violations, expected, "{what}: {verdict:?}");
    }
}

/// Counts the qualifier checker's violations for a check in the third second, after writes in the first two.
fn violations_with_qualifiers(
    workload: Workload,
    writes: &[&str],
    (mode, query): (Mode, &str),
    said: (bool, bool),
) -> u64 {
    let write = |(number, granted): (u64, &&str)| {
        let updates = vec![Update::Touch(Relationship::of(granted))];
        let write = Write { op: format!("w{number}"), only_if: vec![], updates, idempotency_key: None, undoes: None };
        operation(number, workload, Request::Write(write), Outcome::Ok(Answer::written(number)))
    };
    let beside = ReadMetadata { conditional: if said.1 { vec![0] } else { vec![] }, ..ReadMetadata::default() };
    let answer = Answer::Decided { index: 1, beside, allowed: vec![said.0] };
    let request = Request::Check { mode, queries: vec![Relationship::of(query)] };
    let asked = operation(3, workload, request, Outcome::Ok(answer));
    let mut record = record((1..).zip(writes).map(write).chain([asked]).collect(), vec![]);
    record.settings.begun_ms = 1_000_000;
    qualifiers::check(&record).iter().map(|verdict| verdict.violations).sum()
}

#[test]
fn access_below_a_caveat_level_or_after_expiration_is_a_violation() {
    let yes = (true, false);
    let no = (false, false);
    let open = (false, true);
    let writes = ["door:d#guest@user:u[level:3]", "door:d#guest@user:u[level:5]"];
    let first = Token { index: 1, from: 1 };
    for (mode, level, said, expected) in [
        (Mode::Full, "[level:5]", yes, 0),
        (Mode::Full, "[level:5]", no, 1),
        (Mode::Full, "[level:4]", yes, 1),
        (Mode::Full, "", open, 0),
        (Mode::Full, "", yes, 1),
        // It may be of the state between the two, and of no earlier one.
        (Mode::Fresh(first), "[level:4]", yes, 0),
        (Mode::Fresh(first), "[level:4]", no, 0),
        (Mode::Fresh(first), "[level:5]", no, 1),
        (Mode::Minimal, "[level:5]", no, 0),
        (Mode::Minimal, "[level:2]", yes, 1),
    ] {
        let query = format!("door:d#guest@user:u{level}");
        let found = violations_with_qualifiers(Workload::Caveat, &writes, (mode, &query), said);
        assert_eq!(found, expected, "{mode:?} {level} {said:?}");
    }
    // The third second is 1,003,000.
    for (ends, said, expected) in [
        (1_002_900, no, 0),
        (1_002_900, yes, 1),
        (1_003_100, yes, 0),
        (1_003_100, no, 1),
        (1_003_001, yes, 0),
        (1_003_001, no, 0),
    ] {
        let pass = format!("pass:p#holder@user:u[time:{ends}]");
        let asked = (Mode::Full, "pass:p#holder@user:u");
        assert_eq!(
            violations_with_qualifiers(Workload::Expiration, &[&pass], asked, said),
            expected,
            "{ends} {said:?}"
        );
    }
}

#[test]
fn removal_too_early_or_twice_or_after_renewal_is_a_violation() {
    let pass = |ends: u64| Relationship::of(&format!("pass:p#holder@user:u[time:{ends}]"));
    let removed = |index, ends| LogEntry { index, op: None, updates: vec![Update::Delete(pass(ends))], schema: false };
    // Issued in the first second until the third, and renewed in the second one until the ninth.
    let (issued, first) = written(1, 10, Update::Touch(pass(1_003_000)));
    let (renewed, second) = written(2, 20, Update::Touch(pass(1_009_000)));
    let last = |workload| operation(11, workload, issued.request.clone(), Outcome::Ok(Answer::written(10)));
    // Somebody was answered at 30 in the fifth second.
    let known = |index| {
        let answer = Answer::Listed { index: Some(index), beside: ReadMetadata::default(), relationships: vec![] };
        operation(5, Workload::Swap, Request::list(Mode::Full, "seat", None), Outcome::Ok(answer))
    };
    type Case<'a> = (&'a str, Vec<Operation>, Vec<LogEntry>, u64);
    let cases: Vec<Case> = vec![
        ("in time", vec![issued.clone(), known(30)], vec![first.clone(), removed(30, 1_003_000)], 0),
        ("twice", vec![issued.clone()], vec![first.clone(), removed(30, 1_003_000), removed(31, 1_003_000)], 1),
        (
            "after it was renewed",
            vec![issued.clone(), renewed.clone()],
            vec![first.clone(), second.clone(), removed(30, 1_003_000)],
            1,
        ),
        (
            "too early",
            vec![issued.clone(), renewed.clone(), known(30)],
            vec![first.clone(), second.clone(), removed(30, 1_009_000)],
            1,
        ),
        ("nobody waits", vec![issued.clone()], vec![first.clone()], 0),
        ("never", vec![issued.clone(), last(Workload::Audit)], vec![first.clone()], 1),
    ];
    for (name, operations, log, expected) in cases {
        let mut record = record(operations, log);
        record.settings.begun_ms = 1_000_000;
        let of_ends = |verdict: &&Verdict| verdict.property == Property::Expiration;
        let verdicts = replay::check(&record);
        let violations: u64 = verdicts.iter().filter(of_ends).map(|verdict| verdict.violations).sum();
        assert_eq!(violations, expected, "{name}: {verdicts:?}");
    }
}

#[test]
fn a_node_that_does_not_serve_after_a_rest_is_found() {
    let ask = |number, outcome| {
        let queries = vec![Relationship::of("document:d#view@user:u")];
        operation(number, Workload::Idle, Request::Check { mode: Mode::Full, queries }, outcome)
    };
    let yes = || Outcome::Ok(Answer::Decided { index: 1, beside: ReadMetadata::default(), allowed: vec![true] });
    let no = || fail("UNAVAILABLE");
    for (attempts, expected) in [
        (vec![ask(1, yes())], 0),
        (vec![ask(1, no()), ask(2, yes())], 0),
        (vec![ask(1, no()), ask(12, yes())], 1),
        (vec![ask(1, no()), ask(2, no())], 1),
    ] {
        let verdict = availability::check(&record(attempts, vec![]));
        assert_eq!((verdict.violations, verdict.opportunities), (expected, 1), "{verdict:?}");
    }
}

/// Of each property in turn, how often it was broken as the replay sees it.
fn replayed(record: &Record) -> [u64; 3] {
    let of =
        |property| replay::check(record).iter().filter(|part| part.property == property).map(|v| v.violations).sum();
    [Property::Answers, Property::ExactlyOnce, Property::Watch].map(of)
}

/// A write of one relationship, in the log at its index.
fn written(number: u64, index: u64, update: Update) -> (Operation, LogEntry) {
    let op = format!("w{number}");
    let write =
        Write { op: op.clone(), only_if: vec![], updates: vec![update.clone()], idempotency_key: None, undoes: None };
    let entry = LogEntry { index, op: Some(op), updates: vec![update], schema: false };
    (operation(number, Workload::Swap, Request::Write(write), Outcome::Ok(Answer::written(index))), entry)
}

#[test]
fn an_empty_answer_without_an_index_is_right_only_where_there_was_nothing() {
    let link = || Relationship::of("seat:a#holds@item:x");
    let (first, first_entry) = written(1, 10, Update::Touch(link()));
    let (last, last_entry) = written(5, 20, Update::Delete(link()));
    let read = |number, workload, mode, answer| {
        operation(number, workload, Request::list(mode, "seat", None), Outcome::Ok(answer))
    };
    let nothing = || Answer::Listed { index: None, beside: ReadMetadata::default(), relationships: vec![] };
    let something = Answer::Listed { index: None, beside: ReadMetadata::default(), relationships: vec![link()] };
    let token = |index| Token { index, from: 1 };
    let cases = [
        (read(3, Workload::Swap, Mode::Full, nothing()), 1),
        (read(3, Workload::Swap, Mode::Fresh(token(10)), nothing()), 1),
        (read(3, Workload::Swap, Mode::Fresh(token(9)), nothing()), 1),
        (read(3, Workload::Swap, Mode::Exact(token(9)), nothing()), 0),
        (read(3, Workload::Swap, Mode::Exact(token(10)), nothing()), 1),
        (read(3, Workload::Swap, Mode::Exact(token(20)), nothing()), 0),
        (read(0, Workload::Swap, Mode::Full, nothing()), 0),
        (read(6, Workload::Swap, Mode::Full, nothing()), 0),
        (read(6, Workload::Audit, Mode::Full, nothing()), 0),
        (read(3, Workload::Swap, Mode::Exact(token(10)), something), 1),
    ];
    for (read, expected) in cases {
        let what = format!("{read:?}");
        let operations = vec![first.clone(), read, last.clone()];
        let log = vec![first_entry.clone(), last_entry.clone()];
        assert_eq!(replayed(&record(operations, log)), [expected, 0, 0], "{what}");
    }
    // A delete that was under way may have been seen, and at the end everything has been.
    let begun = Operation { start: 2_500_000_000, ..last };
    let while_it_goes_on = read(3, Workload::Swap, Mode::Full, nothing());
    let log = vec![first_entry.clone(), last_entry];
    assert_eq!(replayed(&record(vec![first.clone(), while_it_goes_on, begun], log)), [0, 0, 0]);
    let audit = read(6, Workload::Audit, Mode::Full, nothing());
    assert_eq!(replayed(&record(vec![first, audit], vec![first_entry])), [1, 0, 0]);
}

#[test]
fn a_schema_that_is_lost_or_that_nobody_asked_for_is_found() {
    let info = || Outcome::Info(Failure { reason: "gave-up".to_owned(), message: String::new() });
    let at = |index| Outcome::Ok(Answer::written(index));
    let schema = |(number, (version, outcome)): (u64, (usize, Outcome))| {
        operation(number, Workload::Schema, Request::Schema { op: format!("s{number}"), version }, outcome)
    };
    let entry = |index: &u64| LogEntry { index: *index, op: None, updates: vec![], schema: true };
    type Case<'a> = (&'a str, Vec<(usize, Outcome)>, &'a [u64], u64);
    let cases: Vec<Case> = vec![
        ("in turn", vec![(0, at(1)), (1, at(2))], &[1, 2], 0),
        ("the first is lost", vec![(0, at(1))], &[], 1),
        ("a later one is lost", vec![(0, at(1)), (1, at(2))], &[1], 1),
        ("the same again", vec![(0, at(1)), (0, at(2))], &[1], 0),
        ("one unknown, one entry", vec![(0, at(1)), (1, info())], &[1, 2], 0),
        ("one unknown, two entries", vec![(0, at(1)), (1, info())], &[1, 2, 3], 1),
        ("two unknown, two entries", vec![(0, at(1)), (1, info()), (2, info())], &[1, 2, 3], 0),
        ("known before it was sent", vec![(0, at(1)), (0, at(3)), (1, info())], &[1, 2, 3], 1),
        ("sent before it was known", vec![(0, at(1)), (1, info()), (0, at(3))], &[1, 2, 3], 0),
    ];
    for (name, changes, log, expected) in cases {
        let operations = (0..).zip(changes).map(schema).collect();
        let record = record(operations, log.iter().map(entry).collect());
        assert_eq!(replayed(&record), [0, expected, 0], "{name}");
    }
    let update = Update::Touch(Relationship::of("seat:a#holds@item:x"));
    let odd = LogEntry { updates: vec![update], ..entry(&1) };
    let record = record(vec![schema((0, (0, at(1))))], vec![odd]);
    assert_eq!(replayed(&record), [0, 0, 1], "relationships in the entry of a schema");
}

#[test]
fn a_run_whose_end_is_not_known_is_checked_without_its_log() {
    let mut record = synthetic_record::clean(1, 25);
    record.log.clear();
    assert_eq!(verify(&record).valid, Validity::Invalid, "everything is missing in this log");
    record.settings.incomplete = Some("nobody knows".to_owned());
    let run_result = verify(&record);
    assert_eq!(run_result.valid, Validity::Unknown, "{run_result:?}");
    // What needs no log is still checked.
    record.operations.iter_mut().find(|o| o.request.mode() == Some(Mode::Full)).unwrap().outcome = fail("INTERNAL");
    assert_eq!(verify(&record).valid, Validity::Invalid);
}

#[test]
fn the_log_of_a_quorum_is_checked_although_one_node_is_missing_at_the_end() {
    let mut record = synthetic_record::clean(1, 25);
    record.settings.incomplete = Some("node 3 does not start".to_owned());
    record.settings.has_whole_log = true;
    let run_result = verify(&record);
    assert_eq!(run_result.valid, Validity::Unknown, "{run_result:?}");
    for property in [Property::Answers, Property::Watch, Property::Trail, Property::ExactlyOnce, Property::Sources] {
        assert!(run_result.of(property).unwrap().opportunities > 0, "{property:?}");
    }
    record.log.truncate(record.log.len() / 2);
    assert!(verify(&record).of(Property::ExactlyOnce).unwrap().violations > 0);
}

#[test]
fn acknowledged_writes_beyond_the_longest_log_are_lost_although_no_log_can_be_read() {
    let write = |index: u64| {
        let op = format!("w{index}");
        let write = Write { op, only_if: vec![], updates: vec![], idempotency_key: None, undoes: None };
        operation(index, Workload::Retry, Request::Write(write), Outcome::Ok(Answer::written(index)))
    };
    let mut record = record([2, 3, 200].map(write).into(), vec![]);
    record.settings.incomplete = Some("the cluster does not come to rest".to_owned());
    for (longest_log, expected) in [(None, (0, 0)), (Some(200), (3, 0)), (Some(199), (3, 1)), (Some(2), (3, 2))] {
        record.settings.longest_log = longest_log;
        let verdict = exactly_once::check(&record);
        assert_eq!((verdict.opportunities, verdict.violations), expected, "{longest_log:?}");
    }
}

#[test]
fn a_search_that_was_given_up_leaves_a_run_unknown() {
    let mut record = synthetic_record::clean(1, 10);
    // More than are searched, of a register that never had a value.
    for number in 10_000..10_300 {
        let nothing = Answer::Listed { index: None, beside: ReadMetadata::default(), relationships: vec![] };
        let request = Request::list(Mode::Full, "register", Some("odd"));
        record.operations.push(operation(number, Workload::Register, request, Outcome::Ok(nothing)));
    }
    let run_result = verify(&record);
    assert_eq!(run_result.of(Property::Registers).map(|verdict| verdict.undecided), Some(1));
    assert_eq!(run_result.valid, Validity::Unknown);
}

#[test]
fn operations_that_cannot_break_a_property_count_as_no_opportunity() {
    let token = Token { index: 1, from: 0 };
    let floors = [("vault".to_owned(), Floor::Full)].into();
    let set =
        operation(0, Workload::Setup, Request::Floors { floors, replaces: None }, Outcome::Ok(Answer::written(0)));
    let ask = |kind: &str, mode, outcome| {
        let queries = vec![Relationship::of(&format!("{kind}:x#view@user:u"))];
        operation(1, Workload::Floor, Request::Check { mode, queries }, outcome)
    };
    let refused = record(vec![set.clone(), ask("vault", Mode::Exact(token), fail("UNAVAILABLE"))], vec![]);
    assert_eq!(floors::check(&refused).opportunities, 0);
    let decided = Answer::Decided { index: 5, beside: ReadMetadata::default(), allowed: vec![true] };
    let first = record(vec![ask("document", Mode::Full, Outcome::Ok(decided))], vec![]);
    assert_eq!(real_time_order::check(&first).iter().map(|verdict| verdict.opportunities).sum::<u64>(), 0);
    let list = |number| {
        let listed = Answer::Listed { index: None, beside: ReadMetadata::default(), relationships: vec![] };
        let request = Request::list(Mode::Minimal, "chain", Some("c"));
        operation(number, Workload::Order, request, Outcome::Ok(listed))
    };
    assert_eq!(write_order::check(&record(vec![list(1), list(2)], vec![])).opportunities, 0);
    let keyed = |number, outcome| {
        let key = Some("key".to_owned());
        let write = Write { op: "a".to_owned(), only_if: vec![], updates: vec![], idempotency_key: key, undoes: None };
        operation(number, Workload::Retry, Request::Write(write), outcome)
    };
    let attempts = vec![keyed(1, Outcome::Ok(Answer::written(5))), keyed(2, fail("UNAVAILABLE"))];
    assert_eq!(idempotency::check(&record(attempts, vec![])).opportunities, 0);
}

#[test]
fn only_workload_watchers_are_counted_and_unexpected_watch_errors_are_violations() {
    let mut record = synthetic_record::clean(1, 10);
    let entries: usize = record.watches.iter().map(|session| session.entries.len()).sum();
    let mut whole = record.watches[0].clone();
    whole.whole = true;
    record.watches.push(whole);
    assert_eq!(verify(&record).counts["watch entries"], entries as u64);
    for (reason, expected) in
        [("Unavailable", 0), (Failure::EXPIRED, 0), ("INTERNAL", 1), (Failure::NONSENSE, 1), ("FOREIGN_ZOOKIE", 1)]
    {
        let failure = Failure { reason: reason.to_owned(), message: String::new() };
        record.watches[1].failures = vec![failure];
        assert_eq!(verify(&record).of(Property::Watch).map(|verdict| verdict.violations), Some(expected), "{reason}");
    }
}

/// Each case is a log in which the cluster removes an expired relationship, rightly or wrongly.
#[test]
fn early_wrong_unlogged_or_repeated_removal_of_expired_relationships_is_a_violation() {
    // A record begins at this time, and something that ended is kept for ten milliseconds.
    const BEGUN_MS: u64 = 1_000_000;
    let pass = |ends: u64| Relationship::of(&format!("pass:p#holder@user:u[time:{}]", BEGUN_MS + ends));
    let write = |number: u64, workload, relationship: &Relationship| {
        let op = format!("w{number}");
        let updates = vec![Update::Touch(relationship.clone())];
        let logged = LogEntry { index: number, op: Some(op.clone()), updates: updates.clone(), schema: false };
        let request = Request::Write(Write { op, only_if: vec![], updates, idempotency_key: None, undoes: None });
        (operation(number, workload, request, Outcome::Ok(Answer::written(number))), logged)
    };
    let gone = |ends: &[u64]| ends.iter().map(|ends| Update::Delete(pass(*ends))).collect::<Vec<_>>();
    // When the pass ends, when once more if it is renewed, and what is told of its removal.
    type Case<'a> = (&'a str, u64, Option<u64>, Vec<Update>, u64);
    let cases: [Case; 5] = [
        ("in time", 1_500, None, gone(&[1_500]), 0),
        ("too early", 4_100, None, gone(&[4_100]), 1),
        ("though it was renewed", 1_500, Some(60_000), gone(&[60_000]), 1),
        ("untold", 1_500, None, vec![], 1),
        ("told twice", 1_500, None, gone(&[1_500, 1_500]), 1),
    ];
    for (name, ends, again, removed, expected) in cases {
        let written = [(1, ends)].into_iter().chain(again.map(|ends| (2, ends)));
        let written = written.map(|(number, ends)| write(number, Workload::Expiration, &pass(ends)));
        // By its answer it is known, after four seconds, what stands before it.
        let last = write(4, Workload::Audit, &Relationship::of("document:d#viewer@user:u"));
        let (operations, mut log): (Vec<_>, Vec<_>) = written.chain([last]).unzip();
        if !removed.is_empty() {
            log.insert(log.len() - 1, LogEntry { index: 3, op: None, updates: removed, schema: false });
        }
        let found = replay::check(&record(operations, log));
        let found =
            found.iter().find(|verdict| verdict.property == Property::Expiration).expect("the property has a verdict");
        assert_eq!(found.violations, expected, "{name}: {found:?}");
    }
}
