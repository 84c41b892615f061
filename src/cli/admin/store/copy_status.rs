//! Shows how far a read-only store has followed its primary, and how long ago it was current.

use std::time::Duration;

use quorate_convert::Zookie;
use quorate_wire::quorate::v1::{CopyPhase, CopyStatus, Store};
use serde_json::{Value, json};

fn status_of(store: &Store) -> Option<(&CopyStatus, Option<Zookie>)> {
    let status = store.copy.as_ref().filter(|_| store.only_writer.is_some())?;
    Some((status, status.position.as_ref().and_then(|position| Zookie::decode(&position.zookie).ok())))
}

fn is_complete(status: &CopyStatus) -> bool {
    !matches!(status.phase(), CopyPhase::Clearing | CopyPhase::Filling)
}

/// The lines of `quorate store show`; none unless the store is read-only.
pub(super) fn lines(store: &Store) -> Vec<String> {
    let Some((status, position)) = status_of(store) else { return Vec::new() };
    let mut lines = Vec::new();
    if let Some(Zookie { lineage, revision, .. }) = position {
        let filling = if is_complete(status) { "" } else { ", still being filled" };
        lines.push(format!("position  index {revision} of the cluster {lineage}{filling}"));
    }
    let age = status.age_ms.map_or_else(
        || "not known: no migration has reported".to_owned(),
        |age| format!("{:.1} s", Duration::from_millis(age).as_secs_f64()),
    );
    let limit = match status.max_silence_ms {
        Some(limit) if limit > 0 => format!("queries fail at {:?}", Duration::from_millis(limit)),
        Some(_) | None => "no maximum silence".to_owned(),
    };
    lines.push(format!("age       {age}; {limit}"));
    lines
}

/// The same for programs.
pub(super) fn to_json(store: &Store) -> Option<Value> {
    let (status, position) = status_of(store)?;
    let seconds = |millis: u64| Duration::from_millis(millis).as_secs_f64();
    Some(json!({
        "position": position.map(|it| json!({ "cluster": it.lineage.to_string(), "index": it.revision.index(), "zookie": it.encode() })),
        "complete": is_complete(status),
        "age_seconds": status.age_ms.map(seconds),
        "max_silence_seconds": status.max_silence_ms.filter(|limit| *limit > 0).map(seconds),
    }))
}
