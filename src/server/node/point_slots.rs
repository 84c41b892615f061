//! Reports the slots of enforcement points, such as edges: as metrics, and as a warning once they are used up.

use quorate_raft::{PointSlots, Replica};
use quorate_runtime::security::Keyring;
use quorate_runtime::telemetry::{METRICS, Warning, WarningKind};

use super::metric_labels::key_label;

/// The most API keys that a warning names.
const MAX_NAMED: usize = 5;

/// Sets the metrics, and returns the warning, if there is one.
pub(super) fn observe_point_slots(replica: &Replica, keyring: &Keyring) -> Option<Warning> {
    let mut all = replica.points().slots(&keyring.point_limits());
    // Also in the warning, which the metrics port shows at `/readyz`.
    for key in all.iter_mut().filter_map(|slots| slots.key.as_mut()) {
        *key = key_label(keyring, key);
    }
    METRICS.points.set_slots(all.iter().map(|slots| (slots.key.as_deref(), slots.used, slots.limit)));
    used_up(&all)
}

/// A key may have exactly as many running edges as it has slots. That is no problem until one stops, or another one starts.
fn used_up(all: &[PointSlots]) -> Option<Warning> {
    let is_used_up = |slots: &&PointSlots| slots.used >= slots.limit && (slots.silent > 0 || slots.has_refused);
    let describe = |PointSlots { key, limit, used, silent, .. }: &PointSlots| {
        let owner = key.as_ref().map_or_else(|| "the cluster".to_owned(), |key| format!("the key {key}"));
        let stopped = if *silent > 0 { format!(", {silent} of them without a lease") } else { String::new() };
        format!("{owner} has {used} of at most {limit}{stopped}")
    };
    let mut found: Vec<String> = all.iter().filter(is_used_up).map(describe).collect();
    if found.len() > MAX_NAMED {
        let more = found.split_off(MAX_NAMED).len();
        found.push(format!("more keys: {more}"));
    }
    (!found.is_empty()).then(|| {
        WarningKind::PointSlotsUsedUp.says(format!(
            "new edges are refused, because the slots for enforcement points are used up ({}): see `quorate edge status`, \
             and remove those that are gone with `quorate edge remove`",
            found.join("; ")
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_used_up_only_if_an_edge_has_stopped_or_was_refused() {
        let slots = |used, silent, has_refused| PointSlots {
            key: Some("pods".to_owned()),
            limit: 5,
            used,
            silent,
            has_refused,
        };
        for (slots, expected) in [
            (slots(5, 0, false), None),
            (slots(4, 4, true), None),
            (slots(5, 0, true), Some("(the key pods has 5 of at most 5)")),
            (slots(6, 2, false), Some("(the key pods has 6 of at most 5, 2 of them without a lease)")),
            (PointSlots { key: None, ..slots(5, 0, true) }, Some("(the cluster has 5 of at most 5)")),
        ] {
            let text = used_up(std::slice::from_ref(&slots)).map(|warning| warning.text);
            assert_eq!(text.is_some(), expected.is_some(), "{slots:?}");
            assert!(text.iter().zip(expected).all(|(text, expected)| text.contains(expected)), "{text:?}");
        }
        let many = used_up(&vec![slots(5, 1, false); 500]).expect("a warning").text;
        assert!(many.len() < 1000 && many.contains("more keys: 495"), "{many}");
    }
}
