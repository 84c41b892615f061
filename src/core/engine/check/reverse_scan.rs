//! Decides when a check replaces many look-ups by one *reverse scan*, and keeps the result. A reverse scan reads from
//! the subject's side: all objects on which one relation names the subject.
//!
//! Looking one subject up in a hundred groups costs a hundred seeks; reading the subject's groups costs one seek, and a
//! step for each group. Which is cheaper depends on how many groups the subject has, and only reading them shows that.
//! So at most twice as many rows are read as objects wait to be looked up; if that does not suffice, the next attempt
//! comes when four times as many wait. Wasted reads are thus in proportion to the look-ups that were made anyway.

use foldhash::HashMap;

use super::node::ObjectIx;
use super::small_map::SmallMap;
use crate::engine::plan::MemberId;
use crate::model::Qualifiers;
use crate::store::ProbeHint;

/// When this many objects wait, a reverse scan is worth trying. Small in tests, which have little data.
pub(super) const REVERSE_SCAN_THRESHOLD: usize = if cfg!(test) { 3 } else { 16 };
/// Rows that are read for each waiting object.
const ROWS_PER_OBJECT: usize = 2;
/// The most rows that are read and kept.
const MAX_ROWS: usize = 16_384;
/// The most bytes of their caveats' contexts.
pub(super) const MAX_CONTEXT_BYTES: usize = 1 << 20;
/// After a failed attempt, the next one comes when this many times as many objects wait.
const RETRY_FACTOR: usize = 4;

/// The objects on which a relation names the subject itself, and those on which it names everyone of its type.
pub(super) type NamedObjects = [HashMap<ObjectIx, Qualifiers>; 2];

/// The results of reverse scans, by relation. Of one subject and one view only.
#[derive(Debug, Default)]
pub(super) struct ReverseScans {
    by_relation: SmallMap<MemberId, RelationScan>,
}

#[derive(Debug)]
struct RelationScan {
    /// Objects that were or will be looked up.
    pending: usize,
    /// The number of pending objects at which the next scan is tried.
    next_attempt_at: usize,
    named: Option<Box<NamedObjects>>,
    /// For looking up the subject itself, and everyone of its type.
    probe_hints: [ProbeHint; 2],
}

impl RelationScan {
    fn new() -> Self {
        Self { pending: 0, next_attempt_at: REVERSE_SCAN_THRESHOLD, named: None, probe_hints: [ProbeHint::Unknown; 2] }
    }
}

impl ReverseScans {
    /// Forgets everything, for another subject.
    pub(super) fn clear(&mut self) {
        self.by_relation.clear();
    }

    /// Every object on which `relation` names the subject, if that is known.
    pub(super) fn result(&self, relation: MemberId) -> Option<&NamedObjects> {
        self.by_relation.get(&relation)?.named.as_deref()
    }

    /// The hint for look-ups in `relation`: of the subject itself or, with `is_wildcard`, of the wildcard of its type.
    pub(super) fn probe_hint(&mut self, relation: MemberId, is_wildcard: bool) -> &mut ProbeHint {
        &mut self.by_relation.get_or_insert_with(relation, RelationScan::new).probe_hints[usize::from(is_wildcard)]
    }

    /// Records that `more` objects are to be looked up. Returns how many rows of a reverse scan are worth reading
    /// now, if any.
    pub(super) fn add_pending(&mut self, relation: MemberId, more: usize) -> Option<usize> {
        let scan = self.by_relation.get_or_insert_with(relation, RelationScan::new);
        scan.pending = scan.pending.saturating_add(more);
        let rows = scan.pending.saturating_mul(ROWS_PER_OBJECT);
        if scan.named.is_some() || scan.pending < scan.next_attempt_at || rows > MAX_ROWS {
            return None;
        }
        scan.next_attempt_at = scan.pending.saturating_mul(RETRY_FACTOR);
        Some(rows)
    }

    /// Keeps the result of a complete read.
    pub(super) fn set_result(&mut self, relation: MemberId, named: NamedObjects) {
        if let Some(scan) = self.by_relation.get_mut(&relation) {
            scan.named = Some(Box::new(named));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::check::WalkTiming;
    use crate::engine::check::name_resolution::member;
    use crate::engine::testbed::{
        Fixture, SchemaText, and, any, computed, groups, guarded_folders, minus, or, relation_name, type_name,
    };

    #[test]
    fn wasted_reverse_scans_are_proportional_to_pending_look_ups() {
        let bench = Fixture::new(groups(), &[]);
        let relation = member(&bench.plan, &type_name("group"), &relation_name("member")).unwrap();
        let mut scans = ReverseScans::default();
        let mut pending = 0;
        let mut read = 0;
        for more in [1, 1, 3, 8, 1, 40, 200, 1000, 3000, 9000, 100_000] {
            pending += more;
            let rows = scans.add_pending(relation, more).unwrap_or(0);
            assert!(rows <= MAX_ROWS && rows <= pending * ROWS_PER_OBJECT);
            read += rows;
            assert!(read <= 3 * pending, "{read} rows for {pending} look-ups");
        }
        assert!(scans.result(relation).is_none());
        scans.set_result(relation, NamedObjects::default());
        assert!(scans.result(relation).is_some());
        assert_eq!(scans.add_pending(relation, usize::MAX), None);
    }

    /// A group of 500 groups, and subjects that are in one of them, in none, and in very many others too.
    #[test]
    fn one_of_many_groups_is_found_without_asking_each() {
        let mut tuples: Vec<String> = (0..500).map(|n| format!("group:top#member@group:g{n:03}#member")).collect();
        let of = |who: &str, group: &str| format!("group:{group}#member@user:{who}");
        tuples.extend([of("tom", "g499"), of("amy", "elsewhere"), of("bob", "g499")]);
        tuples.extend((0..5000).flat_map(|n| ["bob", "eve"].map(|who| of(who, &format!("aa{n}")))));
        tuples.extend((0..300).map(|n| of("kim", &format!("aa{n}"))));
        let bench = Fixture::large(groups(), tuples);
        let _timing = WalkTiming::never();
        let cost = |who: &str| bench.cost(&format!("group:top#member@user:{who}")).unwrap();
        // A look-up at the top, its five hundred groups, and the one group that the subject is in.
        assert_eq!(cost("tom"), (true, 502));
        // The same, and a look-up for each of the five hundred.
        assert_eq!(cost("amy"), (false, 1002));
        assert_eq!(cost("kim"), (false, 1301));
        for (who, allowed) in [("bob", true), ("eve", false)] {
            let (found, reads) = cost(who);
            assert_eq!(found, allowed, "{who}");
            assert!(reads <= 1001 + 3 * 501, "{reads} reads for {who}");
        }
    }

    #[test]
    fn a_reverse_scan_decides_as_single_look_ups_do() {
        let schema = SchemaText::with_users()
            .caveat("if_a", "a", "a")
            .definition("folder")
            .relation("viewer", "user user:*")
            .relation("editor", "user folder#viewer")
            .relation("banned", "user")
            .permission("view", or([computed("viewer"), computed("editor")]))
            .permission("both", and([computed("viewer"), computed("editor")]))
            .permission("some", or([computed("viewer"), and([computed("editor"), computed("banned")])]))
            .permission("safe", minus(computed("viewer"), computed("banned")))
            .definition("doc")
            .relation("parent", "folder")
            .permission("view", any("parent", "view"))
            .permission("both", any("parent", "both"))
            .permission("some", any("parent", "some"))
            .permission("safe", any("parent", "safe"));
        let mut tuples: Vec<String> = (0..30).map(|n| format!("doc:x#parent@folder:f{n:02}")).collect();
        tuples.extend((0..30).map(|n| format!("doc:all#parent@folder:f{n:02}")));
        tuples.push("doc:all#parent@folder:open".into());
        let named = [
            "folder:open#viewer@user:*",
            "folder:f20#viewer@user:tom",
            "folder:f21#editor@user:amy",
            "folder:f22#viewer@user:kim with if_a",
            "folder:f23#viewer@user:old until 100",
            "folder:f24#viewer@user:bad",
            "folder:f24#banned@user:bad",
            "folder:f25#viewer@user:two",
            "folder:f25#editor@user:two",
            "folder:f26#editor@folder:deep#viewer",
            "folder:deep#viewer@user:far",
            "folder:f27#editor@user:odd",
            "folder:f27#banned@user:odd",
        ];
        tuples.extend(named.map(String::from));
        let tuples: Vec<&str> = tuples.iter().map(String::as_str).collect();
        let bench = Fixture::new(schema, &tuples).under(100, "{}");
        let cases: [(&str, [&str; 4]); 9] = [
            ("tom", ["allowed", "denied", "allowed", "allowed"]),
            ("amy", ["allowed", "denied", "denied", "denied"]),
            ("kim", ["a", "denied", "a", "a"]),
            ("old", ["denied", "denied", "denied", "denied"]),
            ("bad", ["allowed", "denied", "allowed", "denied"]),
            ("two", ["allowed", "allowed", "allowed", "allowed"]),
            ("far", ["allowed", "denied", "denied", "denied"]),
            ("odd", ["allowed", "denied", "allowed", "denied"]),
            ("new", ["denied", "denied", "denied", "denied"]),
        ];
        for (who, expected) in cases {
            for (permission, expected) in ["view", "both", "some", "safe"].into_iter().zip(expected) {
                let asked = format!("doc:x#{permission}@user:{who}");
                assert_eq!(bench.decide(&asked).unwrap(), expected, "{asked}");
            }
            assert_eq!(bench.decide(&format!("doc:all#view@user:{who}")).unwrap(), "allowed", "{who}");
        }
        let under = |json| Fixture::new(guarded_folders(), &[]).under(0, json).check_context;
        let bench = Fixture { check_context: under(r#"{"a": true}"#), ..bench };
        assert_eq!(bench.decide("doc:x#view@user:kim").unwrap(), "allowed");
        assert_eq!(bench.decide("doc:x#view@user:old").unwrap(), "allowed", "it is earlier now");
        let bench = Fixture { check_context: under(r#"{"a": false}"#), ..bench };
        assert_eq!(bench.decide("doc:x#view@user:kim").unwrap(), "denied");
    }

    /// Finding one of many nodes from the subject's side must not skip an exclusion on the way.
    #[test]
    fn bans_hold_on_a_folder_with_many_parents() {
        let mut tuples: Vec<String> = (0..40).map(|n| format!("folder:low#parent@folder:f{n}")).collect();
        tuples.extend(
            ["folder:f31#viewer@user:tom", "folder:f31#viewer@user:eve", "folder:f31#banned@user:eve"]
                .map(String::from),
        );
        tuples.extend(["folder:f32#viewer@user:bad", "folder:low#banned@user:bad"].map(String::from));
        let bench = Fixture::large(guarded_folders(), tuples);
        bench.expect(&[
            ("folder:low#view@user:tom", true),
            ("folder:low#view@user:eve", false),
            ("folder:low#view@user:bad", false),
        ]);
    }
}
