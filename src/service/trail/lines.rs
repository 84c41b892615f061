//! Formats one change of the cluster as lines of the *trail* (the change log that nodes write to files for auditing).
//! Values of caveats and transaction metadata never appear.
//!
//! Invariant: lines depend only on the change's stored record and its tuple updates, since the trails of nodes are
//! compared. So a later version must word the same record in the same way, and cut it into the same parts.

use std::collections::BTreeMap;

use quorate_audit::{FilterSummary, NameSet, TRAIL_KIND, TrailEvent, TrailLine, relationship_text};
use quorate_consistency::Zookie;
use quorate_core::model::{
    Author, Lineage, NodeId, Revision, StoreName, SuspensionScope, TimestampMs, TupleUpdate, UpdateKind, UtcTime,
};
use quorate_state_machine::{
    ChangeReadLeases, ChangeSource, ChangeSuspensions, CommandBody, Founding, FoundingKind, KeyChange, PointChange,
    ReleaseChange, SchemaDigest, SourceChange, SuspensionChange, TrailAction, TrailMembers, TrailRecord,
};
use serde_json::{Value, json};

/// The most relationships or subjects in one line.
const PART_ITEMS: usize = 100;
/// A line ends with the item that takes its list to this size.
const PART_BYTES: usize = 16 << 10;

/// A time with a fixed number of digits, as all lines of audit files have it.
pub(super) fn time_text(time: TimestampMs) -> String {
    format!("{:.6}", UtcTime::from_millis(time).unwrap_or(UtcTime::MAX))
}

/// A line with only its event, its time and its position in the trail.
pub(super) fn bare(
    event: TrailEvent,
    time: TimestampMs,
    lineage: Lineage,
    previous: Revision,
    at: Revision,
) -> TrailLine {
    TrailLine {
        time: time_text(time),
        kind: TRAIL_KIND.to_owned(),
        lineage: lineage.to_string(),
        index: at.index(),
        previous: previous.index(),
        part: 1,
        parts: 1,
        event,
        ..TrailLine::default()
    }
}

/// The line of a restore or a recovery.
pub(super) fn of_founding(founding: &Founding) -> TrailLine {
    let event = match founding.kind {
        FoundingKind::Restore => TrailEvent::Restore,
        FoundingKind::Recovery => TrailEvent::Recover,
    };
    let details = fields(json!({ "from_lineage": founding.from }));
    TrailLine { details, ..bare(event, founding.time, founding.lineage, founding.newest, founding.through) }
}

/// Adds the lines of the change at `at`, which made `updates`.
pub(super) fn push_change(
    lines: &mut Vec<TrailLine>,
    lineage: Lineage,
    at: Revision,
    record: TrailRecord,
    updates: &[TupleUpdate],
) {
    let TrailRecord { previous, time, author: Author { key, mut reason, operation, actor, .. }, store, action, .. } =
        record;
    let mut subjects = Vec::new();
    if let TrailAction::Command(command) = &action
        && let CommandBody::ChangeSuspensions(change) = &**command
    {
        subjects.extend(change.subjects.iter().map(ToString::to_string));
        if let SuspensionChange::Suspend(terms) | SuspensionChange::Extend(terms) = &change.change
            && !terms.reason.is_empty()
        {
            reason.clone_from(&terms.reason);
        }
    }
    let (event, details) = describe(&action);
    let mut line = TrailLine {
        key: Some(key).filter(|key| !key.is_empty()),
        actor,
        reason: Some(reason).filter(|reason| !reason.is_empty()),
        operation: (operation != 0).then(|| format!("{operation:016x}")),
        details: fields(details),
        ..bare(event, time, lineage, previous, at)
    };
    if let Some(store) = store {
        line.zookie = Some(Zookie { lineage, shard: 0, revision: at, store: store.id }.encode());
        line.store = store.names.as_ref().map(|(ulid, _)| ulid.to_string());
        line.store_name = Some(store.names.map_or_else(|| StoreName::DEFAULT.to_owned(), |(_, name)| name.to_string()));
    }
    let has_subjects = !subjects.is_empty();
    let mut parts = parts(subjects.into_iter().chain(updates.iter().map(update_text)));
    line.parts = u32::try_from(parts.len().max(1)).unwrap_or(u32::MAX);
    let with = |items: Vec<String>, line: TrailLine| match has_subjects {
        true => TrailLine { subjects: items, ..line },
        false => TrailLine { relationships: items, ..line },
    };
    let last = parts.pop().unwrap_or_default();
    for items in parts {
        lines.push(with(items, line.clone()));
        line.part += 1;
    }
    lines.push(with(last, line));
}

fn update_text(TupleUpdate { kind, tuple }: &TupleUpdate) -> String {
    let mut text = relationship_text(tuple, &NameSet::default());
    text.insert_str(0, if *kind == UpdateKind::Delete { "delete " } else { "touch " });
    text
}

fn parts(items: impl Iterator<Item = String>) -> Vec<Vec<String>> {
    let mut parts: Vec<Vec<String>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let length = item.len();
        match parts.last_mut().filter(|part| part.len() < PART_ITEMS && bytes < PART_BYTES) {
            Some(part) => {
                part.push(item);
                bytes += length;
            }
            None => {
                parts.push(vec![item]);
                bytes = length;
            }
        }
    }
    parts
}

/// The fields of an object that have a value.
pub(super) fn fields(details: Value) -> BTreeMap<String, Value> {
    let Value::Object(fields) = details else { return BTreeMap::new() };
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
}

fn text(value: &impl ToString) -> String {
    value.to_string()
}

fn digest(SchemaDigest { hash, bytes }: &SchemaDigest) -> Value {
    json!({ "blake3": blake3::Hash::from_bytes(*hash).to_hex().as_str(), "bytes": bytes })
}

fn members(TrailMembers { nodes, voters }: &TrailMembers) -> Value {
    let member = |(id, address): (&NodeId, &quorate_state_machine::NodeAddress)| json!({ "node_id": id, "voter": voters.contains(id), "client": address.client, "peer": address.peer });
    nodes.iter().map(member).collect()
}

fn describe(action: &TrailAction) -> (TrailEvent, Value) {
    use TrailEvent::{Delete, Expire, Members, Schema, Source, Undo, Write};
    match action {
        TrailAction::Write => (Write, Value::Null),
        TrailAction::Delete(filter) => (Delete, json!({ "filter": FilterSummary::from(&**filter) })),
        TrailAction::Undo(of) => (Undo, json!({ "of": of.index() })),
        TrailAction::Expire => (Expire, Value::Null),
        TrailAction::Rows(source) => (Source, json!({ "action": "rows", "source": source.as_str() })),
        TrailAction::WriteSchema { text: schema, model } => {
            (Schema, json!({ "action": "write", "schema": digest(schema), "model": model.as_ref().map(text) }))
        }
        TrailAction::KeepSchema(schema) => (Schema, json!({ "action": "keep", "schema": digest(schema) })),
        TrailAction::StartShadow { text: schema, share } => {
            (Schema, json!({ "action": "start_shadow", "schema": digest(schema), "share": text(share) }))
        }
        TrailAction::WriteAssertions(model) => (Schema, json!({ "action": "assertions", "model": text(model) })),
        TrailAction::AdmitNode { node_id, address } => {
            (Members, json!({ "action": "admit", "node_id": node_id, "client": address.client, "peer": address.peer }))
        }
        TrailAction::Members { before, after } => {
            (Members, json!({ "action": "change", "before": members(before), "members": members(after) }))
        }
        TrailAction::Command(command) => describe_command(command).unwrap_or((TrailEvent::Unknown, Value::Null)),
    }
}

/// `None` for a command that apply records as an action of its own, or not at all.
fn describe_command(command: &CommandBody) -> Option<(TrailEvent, Value)> {
    use TrailEvent::{Cluster, Counter, Enforcement, Floors, Members, Schema, Source, Store};
    Some(match command {
        CommandBody::ChangeCounter(change) => {
            let action = if change.filter.is_some() { "register" } else { "unregister" };
            let filter = change.filter.as_ref().map(FilterSummary::from);
            (Counter, json!({ "action": action, "counter": change.name.as_str(), "filter": filter }))
        }
        CommandBody::DeleteObject(delete) => (TrailEvent::Delete, json!({ "object": text(&delete.object) })),
        CommandBody::SetFloors(set) => {
            let floors: Vec<String> = set.floors.iter().map(|(name, floor)| format!("{name}={floor}")).collect();
            (Floors, json!({ "floors": floors }))
        }
        CommandBody::RaiseLevel(raise) => {
            (Cluster, json!({ "action": "upgrade", "feature_level": raise.to.number(), "members": raise.members }))
        }
        CommandBody::SetLocality { node_id, locality } => {
            let [region, zone] =
                [&locality.region, &locality.zone].map(|locality_name| locality_name.as_ref().map(text));
            (Members, json!({ "action": "place", "node_id": node_id, "region": region, "zone": zone }))
        }
        CommandBody::SetHomeRegion { region } => {
            (Cluster, json!({ "action": "home_region", "region": region.as_ref().map(text) }))
        }
        CommandBody::ChangeReadLeases(ChangeReadLeases::SetRegions { regions }) => {
            (Cluster, json!({ "action": "local_reads", "regions": regions.iter().map(text).collect::<Vec<_>>() }))
        }
        CommandBody::ChangeKeys(keys) => (Cluster, describe_keys(&keys.change)),
        CommandBody::OpenCluster => (Cluster, json!({ "action": "open" })),
        CommandBody::ChangeCopy(copy) => (Store, describe_copy(&copy.change)?),
        CommandBody::RepairTime(repair) => {
            (Cluster, json!({ "action": "repair_time", "from": time_text(repair.from), "to": time_text(repair.to) }))
        }
        CommandBody::CreateStore(create) => (Store, json!({ "action": "create", "language": create.language.name() })),
        CommandBody::DeleteStore(_) => (Store, json!({ "action": "delete" })),
        CommandBody::AlterStore(alter) => match &alter.change {
            quorate_state_machine::StoreAlteration::Complete { name }
            | quorate_state_machine::StoreAlteration::CompleteCopy { name, .. } => {
                (Store, json!({ "action": "complete", "name": name.as_str() }))
            }
            quorate_state_machine::StoreAlteration::SetLimit { relationships } => {
                (Store, json!({ "action": "limit", "relationships": relationships }))
            }
            quorate_state_machine::StoreAlteration::MakeReadOnly { writer } => {
                (Store, json!({ "action": "read_only", "writer": writer }))
            }
            quorate_state_machine::StoreAlteration::Promote => (Store, json!({ "action": "promote" })),
            quorate_state_machine::StoreAlteration::SetState(status) => {
                (Store, json!({ "action": "set_state", "state": status.state.name(), "move_peer": status.peer }))
            }
            quorate_state_machine::StoreAlteration::Count { .. }
            | quorate_state_machine::StoreAlteration::Receive { .. } => return None,
        },
        CommandBody::ChangeBackups(quorate_state_machine::ChangeBackups::Forget { place: location }) => {
            (Cluster, json!({ "action": "forget_backup", "place": location }))
        }
        CommandBody::SetShadow(_) => (Schema, json!({ "action": "stop_shadow" })),
        CommandBody::ChangeReleases(change) => (Schema, describe_release(&change.change)?),
        CommandBody::ChangeSource(change) => (Source, describe_source(change)?),
        CommandBody::ChangeSuspensions(change) => describe_suspensions(change),
        CommandBody::ChangePoints(change) => (Enforcement, describe_points(&change.change)?),
        _ => return None,
    })
}

/// Without the hash, from which an invented secret could be guessed.
fn describe_keys(change: &KeyChange) -> Value {
    match change {
        KeyChange::Create(key) => json!({
            "action": "create_key",
            "name": key.name,
            "scopes": Vec::from_iter(key.scopes.keys()),
            "stores": key.stores.as_ref().map(|stores| Vec::from_iter(stores.iter().map(text))),
            "expires_at": key.expires_at.map(time_text),
        }),
        KeyChange::Remove { name } => json!({ "action": "remove_key", "name": name }),
    }
}

fn describe_copy(change: &quorate_state_machine::CopyChange) -> Option<Value> {
    use quorate_state_machine::{CopyChange, CopyContent};
    Some(match change {
        CopyChange::SetMaxSilence { max_silence_ms } | CopyChange::OfferMaxSilence { max_silence_ms } => {
            json!({ "action": "max_silence", "max_silence_ms": max_silence_ms })
        }
        CopyChange::Begin { position, .. } => {
            json!({ "action": "begin_copy", "primary": text(&position.lineage), "index": position.index.index() })
        }
        CopyChange::Forget => json!({ "action": "forget_primary" }),
        CopyChange::PromoteAnyway => json!({ "action": "promote", "incomplete": true }),
        CopyChange::Step(step) if step.content == CopyContent::Rollout(None) => {
            json!({ "action": "end_copied_rollout" })
        }
        CopyChange::Step(step) => json!({ "action": "complete_copy", "index": step.to.index.index() }),
        CopyChange::Current { .. } => return None,
    })
}

fn describe_release(change: &ReleaseChange) -> Option<Value> {
    let (action, version, share) = match change {
        ReleaseChange::Release { version, .. } => ("release", version, None),
        ReleaseChange::Retire { version } => ("retire", version, None),
        ReleaseChange::StartRollout(start) => ("start_rollout", &start.version, Some(&start.share)),
        ReleaseChange::StepRollout { version, share } => ("step_rollout", version, Some(share)),
        ReleaseChange::FinishRollout { version } => ("finish_rollout", version, None),
        ReleaseChange::StopRollout { version } => ("stop_rollout", version, None),
        ReleaseChange::Keep { .. } | ReleaseChange::KeepOnce { .. } | ReleaseChange::Restore { .. } => return None,
    };
    Some(json!({ "action": action, "version": text(version), "share": share.map(text) }))
}

fn describe_source(ChangeSource { source, change, .. }: &ChangeSource) -> Option<Value> {
    let source = source.as_str();
    Some(match change {
        SourceChange::Register { relations } => {
            let relations: Vec<String> = relations.iter().map(text).collect();
            json!({ "action": "register", "source": source, "relations": relations })
        }
        SourceChange::Remove { keep } => json!({ "action": "remove", "source": source, "keep_relationships": keep }),
        SourceChange::ConfirmSweep => json!({ "action": "confirm_sweep", "source": source }),
        SourceChange::ChooseMaxSilence { max_silence_ms, .. } => {
            json!({ "action": "choose_max_silence", "source": source, "max_silence_ms": max_silence_ms })
        }
        SourceChange::ClearMaxSilence => json!({ "action": "clear_max_silence", "source": source }),
        SourceChange::SetMaxSilence { max_silence_ms } => {
            json!({ "action": "max_silence", "source": source, "max_silence_ms": max_silence_ms })
        }
        _ => return None,
    })
}

fn describe_points(change: &PointChange) -> Option<Value> {
    Some(match change {
        PointChange::SetMode { resource_type, setting } => {
            let mode = setting.map_or_else(|| "default".to_owned(), |setting| text(&setting.mode));
            let share = setting.map(|setting| text(&setting.share));
            json!({ "action": "mode", "type": resource_type.as_str(), "mode": mode, "share": share })
        }
        PointChange::Forget { instance, .. } => json!({ "action": "remove", "point": format!("{instance:016x}") }),
        PointChange::Register(_) | PointChange::RegisterUnawaited { .. } | PointChange::Evict { .. } => return None,
    })
}

fn describe_suspensions(ChangeSuspensions { scope, change, .. }: &ChangeSuspensions) -> (TrailEvent, Value) {
    let (event, origin, until) = match change {
        SuspensionChange::Suspend(terms) | SuspensionChange::Extend(terms) => {
            (TrailEvent::Suspend, terms.origin.as_ref(), terms.until)
        }
        SuspensionChange::Resume { origin } => (TrailEvent::Resume, origin.as_ref(), None),
        SuspensionChange::Expire { .. } => (TrailEvent::SuspensionEnd, None, None),
    };
    let all_stores = *scope == SuspensionScope::AllStores;
    (event, json!({ "all_stores": all_stores, "origin": origin.map(text), "until": until.map(time_text) }))
}
