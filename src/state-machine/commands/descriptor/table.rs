//! The descriptor of each command.
//!
//! Invariant: no match here has a `_`, and a descriptor has no default. So a new command, or a new variant of one, does
//! not compile until it is described.

use quorate_core::model::TupleKey;
use quorate_core::mutant::Mutant;

use super::{Batching, Descriptor, Exemption, IntentRule, Prefetch, TrailRule, TupleCause};
use crate::{
    AlterStore, ChangeBackups, ChangeCopy, ChangeCounter, ChangeJob, ChangePoints, ChangeReadLeases, ChangeReleases,
    ChangeSource, ChangeSuspensions, CommandBody, CopyChange, CopyContent, CreateStore, DeleteObject, DeleteStep,
    DeleteStore, DeleteTuples, FeatureLevel, GuardedUndo, Ingest, JobChange, MoveTuples, OpenfgaChange, OpenfgaWrite,
    PointChange, PrescannedChange, ReleaseChange, RemoveExpired, SetFloors, SetShadow, SetTuples, SourceChange,
    StoreAlteration, SuspensionChange, TupleChange, UndoTuples, WriteModel, WriteSchema, WriteTuples,
};

impl CommandBody {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Authored(authored) => {
                let change = authored.change.descriptor();
                let of_author = if authored.author.is_extended() {
                    FeatureLevel::EXTENDED_AUTHORS
                } else {
                    FeatureLevel::PROVENANCE
                };
                Descriptor { level: change.level.max(of_author), ..change }
            }

            Self::WriteTuples(write) => write_tuples(write),
            Self::DeleteTuples(delete) => delete_tuples(delete, None),
            Self::DeleteStep(step) => delete_step(step),
            Self::DeleteObject(delete) => delete_object(delete),
            Self::SetTuples(set) => set_tuples(set),
            Self::MoveTuples(step) => move_tuples(step),
            Self::Prescanned(change) => prescanned(change),
            Self::RemoveExpired(remove) => remove_expired(remove),
            Self::UndoTuples(undo) => undo_tuples(undo),
            Self::GuardedUndo(undo) => guarded_undo(undo),
            Self::Ingest(rows) => ingest(rows),
            Self::ChangeSource(change) => change_source(change),
            Self::ChangeJob(change) => change_job(change),

            Self::WriteSchema(write) => write_schema(write),
            Self::ChangeReleases(change) => change_releases(change),
            Self::SetShadow(set) => set_shadow(set),
            Self::Modelled(change) => modelled(change),
            Self::ChangeCounter(change) => change_counter(change),
            Self::SetFloors(set) => set_floors(set),
            Self::ChangePoints(change) => change_points(change),
            Self::ChangeSuspensions(change) => change_suspensions(change),
            Self::KeyedSuspensions { change, request } => Descriptor {
                level: FeatureLevel::KEYED_SUSPENSIONS_AND_UNDOS,
                request: Some(request),
                ..change_suspensions(change)
            },

            Self::CreateStore(create) => create_store(create),
            Self::AlterStore(alter) => alter_store(alter),
            Self::ChangeCopy(change) => change_copy(change),
            Self::DeleteStore(delete) => delete_store(delete),
            Self::ChangeKeys(change) => change.descriptor(),

            Self::RaiseLevel(_) => cluster_setting("raise the feature level", FeatureLevel::FIRST),
            Self::SetHomeRegion { .. } => cluster_setting("set the home region", FeatureLevel::LOCALITIES),
            Self::RepairTime(_) => cluster_setting("repair the log's time", FeatureLevel::TIME_REPAIR),
            Self::OpenCluster => cluster_setting("open the cluster", FeatureLevel::CLOSED_CLUSTERS),
            Self::AdmitNode(address) => housekeeping("admit node", FeatureLevel::FIRST, TrailRule::AdmitNode(address)),
            Self::SetLocality { .. } => housekeeping("place node", FeatureLevel::LOCALITIES, TrailRule::Command),
            Self::AdvanceWatermark { .. } => {
                housekeeping("advance the watermark", FeatureLevel::FIRST, TrailRule::Nothing)
            }
            Self::AnnounceMemberChange => {
                housekeeping("announce a change to the members", FeatureLevel::TRAIL, TrailRule::AuthorOfMemberChange)
            }
            Self::ChangeReadLeases(change) => change_read_leases(change),
            Self::ChangeBackups(change) => change_backups(change),
        }
    }
}

fn write_tuples(write: &WriteTuples) -> Descriptor<'_> {
    let replaces_values = write.replaces_values();
    Descriptor {
        name: "write tuples",
        level: if replaces_values { FeatureLevel::ATTRIBUTES } else { FeatureLevel::FIRST },
        store: Some(write.store),
        request: write.request.as_ref(),
        batching: if replaces_values || !write.preconditions.is_empty() { Batching::First } else { Batching::Anywhere },
        prefetch: Prefetch::Updates(&write.updates),
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::IdleUpdates,
        trail: TrailRule::Tuples(TupleCause::Write),
    }
}

fn delete_tuples<'a>(delete: &'a DeleteTuples, after: Option<&'a TupleKey>) -> Descriptor<'a> {
    Descriptor {
        name: "delete tuples",
        level: FeatureLevel::FIRST,
        store: Some(delete.store),
        request: delete.request.as_ref(),
        batching: Batching::First,
        prefetch: Prefetch::Nothing,
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Filter { filter: &delete.filter, after },
        trail: TrailRule::Tuples(TupleCause::Delete(&delete.filter)),
    }
}

fn delete_step(step: &DeleteStep) -> Descriptor<'_> {
    Descriptor {
        name: "delete some tuples",
        level: FeatureLevel::DELETION_IN_STEPS,
        ..delete_tuples(&step.delete, step.after.as_ref())
    }
}

fn delete_object(delete: &DeleteObject) -> Descriptor<'_> {
    Descriptor {
        name: "delete an object",
        level: FeatureLevel::OBJECT_DELETION,
        store: Some(delete.store),
        request: delete.request.as_ref(),
        batching: Batching::First,
        prefetch: Prefetch::Nothing,
        concerns_every_check: false,
        awaits_holders: true,
        exemption: if Mutant::ReadOnlyDeletesObjects.is_on() { Exemption::WhileOpen } else { Exemption::Never },
        intent: IntentRule::Object(&delete.object),
        trail: TrailRule::Tuples(TupleCause::DeleteObject(delete)),
    }
}

fn set_tuples(set: &SetTuples) -> Descriptor<'_> {
    Descriptor {
        name: "set a relation",
        level: FeatureLevel::RELATION_COMMANDS,
        batching: Batching::First,
        // Otherwise the undo of an earlier deletion would restore a subject that this command excludes.
        intent: IntentRule::Filter { filter: &set.filter, after: None },
        ..write_tuples(&set.write)
    }
}

fn move_tuples(step: &MoveTuples) -> Descriptor<'_> {
    Descriptor {
        name: "move tuples to other relations",
        level: FeatureLevel::RELATION_COMMANDS,
        batching: Batching::First,
        ..write_tuples(&step.write)
    }
}

fn prescanned(prescanned: &PrescannedChange) -> Descriptor<'_> {
    let change = match &prescanned.change {
        TupleChange::Write(write) => write_tuples(write),
        TupleChange::Delete(delete) => delete_tuples(delete, None),
        TupleChange::DeleteStep(step) => delete_step(step),
        TupleChange::Set(set) => set_tuples(set),
    };
    Descriptor {
        name: "change tuples, prescanned",
        level: change.level.max(FeatureLevel::PRESCANNED_CHANGES),
        batching: Batching::First,
        prefetch: Prefetch::Nothing,
        ..change
    }
}

fn remove_expired(remove: &RemoveExpired) -> Descriptor<'_> {
    Descriptor {
        name: "remove what has expired",
        level: FeatureLevel::EXPIRATION,
        store: Some(remove.store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Keys(&remove.keys),
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Always,
        intent: IntentRule::Nothing,
        trail: TrailRule::Tuples(TupleCause::Expire),
    }
}

fn undo_tuples(undo: &UndoTuples) -> Descriptor<'_> {
    let request = undo.write.request.as_ref();
    Descriptor {
        name: "undo a write",
        level: if request.is_some() { FeatureLevel::KEYED_SUSPENSIONS_AND_UNDOS } else { FeatureLevel::PROVENANCE },
        store: Some(undo.write.store),
        request,
        batching: Batching::First,
        prefetch: Prefetch::Nothing,
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::IdleUpdates,
        trail: TrailRule::Tuples(TupleCause::Undo(undo.of)),
    }
}

fn guarded_undo(guarded: &GuardedUndo) -> Descriptor<'_> {
    let undo = undo_tuples(&guarded.undo);
    Descriptor { level: undo.level.max(FeatureLevel::INTENTS), intent: IntentRule::Undo(guarded.undo.of), ..undo }
}

fn ingest(ingest: &Ingest) -> Descriptor<'_> {
    let has_partial_rows = ingest.changes.iter().any(|change| change.state.is_partial());
    Descriptor {
        name: "take rows of a source",
        level: if has_partial_rows { FeatureLevel::PARTIAL_ROWS } else { FeatureLevel::INGESTION },
        store: Some(ingest.store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        // An undo writes no tuple that a source owns.
        intent: IntentRule::Nothing,
        trail: TrailRule::Tuples(TupleCause::Rows(&ingest.source)),
    }
}

fn change_source(ChangeSource { store, source, change }: &ChangeSource) -> Descriptor<'_> {
    let of_rows = Descriptor {
        name: "change a source",
        level: FeatureLevel::INGESTION,
        store: Some(*store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        // These commands change tuples, or what only the source's connector reads. A maximum silence turns answers into
        // errors, and changes no decision; and connectors report each second.
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        // An undo writes no tuple that a source owns.
        intent: IntentRule::Nothing,
        trail: TrailRule::Tuples(TupleCause::Rows(source)),
    };
    let of_source = Descriptor { trail: TrailRule::Command, ..of_rows };
    match change {
        SourceChange::Open(_)
        | SourceChange::Release(_)
        | SourceChange::BeginReconcile { .. }
        | SourceChange::StartSweep { .. }
        | SourceChange::Sweep(_)
        | SourceChange::Retry { .. }
        | SourceChange::Forget { .. } => of_rows,
        SourceChange::Register { .. } | SourceChange::ConfirmSweep => of_source,
        SourceChange::Remove { .. } => Descriptor { exemption: Exemption::WhileSealed, ..of_source },
        SourceChange::RemoveStep { .. } => Descriptor { exemption: Exemption::WhileSealed, ..of_rows },
        SourceChange::SetMaxSilence { .. } => Descriptor { level: FeatureLevel::MAX_SILENCE, ..of_source },
        SourceChange::Current { .. } => Descriptor { level: FeatureLevel::MAX_SILENCE, ..of_rows },
        SourceChange::ChooseMaxSilence { .. } | SourceChange::ClearMaxSilence => {
            Descriptor { level: FeatureLevel::CHOSEN_SILENCES, ..of_source }
        }
        SourceChange::CurrentInReconcile { .. } => Descriptor { level: FeatureLevel::CHOSEN_SILENCES, ..of_rows },
    }
}

fn change_job(ChangeJob { store, change }: &ChangeJob) -> Descriptor<'_> {
    let level = FeatureLevel::STAGED_JOBS;
    let base = Descriptor {
        name: "change a job",
        level,
        store: Some(*store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        // A gate turns answers into errors, and changes no decision.
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail: TrailRule::Tuples(TupleCause::Write),
    };
    match change {
        JobChange::Begin { .. } | JobChange::BeginDeletion { .. } => base,
        JobChange::Stage(stage) => Descriptor {
            batching: if stage.updates.iter().any(|it| it.kind.replaces()) {
                Batching::First
            } else {
                Batching::Anywhere
            },
            prefetch: Prefetch::Updates(&stage.updates),
            intent: IntentRule::IdleUpdates,
            ..base
        },
        JobChange::Rows { ingest: rows, .. } => Descriptor { level, ..ingest(rows) },
        JobChange::Source { change, .. } => Descriptor { level, ..change_source(change) },
        // No store is paused while a job is being published.
        JobChange::Publish(step) => Descriptor {
            prefetch: Prefetch::Keys(&step.keys),
            exemption: Exemption::Always,
            trail: TrailRule::Tuples(step.source.as_ref().map_or(TupleCause::Write, TupleCause::Rows)),
            ..base
        },
        JobChange::Abandon { .. } | JobChange::Clear { .. } => Descriptor { exemption: Exemption::Always, ..base },
    }
}

fn write_schema(write: &WriteSchema) -> Descriptor<'_> {
    Descriptor {
        name: "write schema",
        level: FeatureLevel::FIRST,
        store: Some(write.store),
        request: write.request.as_ref(),
        batching: if write.orphan_guards.is_empty() { Batching::Anywhere } else { Batching::First },
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail: TrailRule::WriteSchema { text: &write.text, model: None },
    }
}

fn change_releases(ChangeReleases { store, change }: &ChangeReleases) -> Descriptor<'_> {
    let base = Descriptor {
        name: "change the versions of a schema",
        level: FeatureLevel::SCHEMA_VERSIONS,
        store: Some(*store),
        request: None,
        batching: Batching::First,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail: TrailRule::Command,
    };
    match change {
        ReleaseChange::Keep { text } => Descriptor { trail: TrailRule::KeepSchemaIfNew(text), ..base },
        ReleaseChange::KeepOnce { text, request } => Descriptor {
            level: FeatureLevel::KEYED_MODELS,
            request: Some(request),
            trail: TrailRule::KeepSchemaIfNew(text),
            ..base
        },
        ReleaseChange::Restore { text, is_active, .. } => Descriptor {
            level: FeatureLevel::STORE_COPIES,
            trail: if *is_active { TrailRule::WriteSchema { text, model: None } } else { TrailRule::KeepSchema(text) },
            ..base
        },
        ReleaseChange::Release { version, .. } => {
            Descriptor { trail: TrailRule::ReleaseSchema(*store, *version), ..base }
        }
        ReleaseChange::Retire { .. }
        | ReleaseChange::StartRollout(_)
        | ReleaseChange::StepRollout { .. }
        | ReleaseChange::FinishRollout { .. }
        | ReleaseChange::StopRollout { .. } => base,
    }
}

fn set_shadow(set: &SetShadow) -> Descriptor<'_> {
    Descriptor {
        name: "set a shadow",
        level: FeatureLevel::SHADOWS,
        store: Some(set.store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::WhileOpen,
        intent: IntentRule::Nothing,
        trail: set.trial.as_ref().map_or(TrailRule::Command, TrailRule::StartShadow),
    }
}

fn modelled<'a>(change: &'a OpenfgaChange) -> Descriptor<'a> {
    let base = |trail| Descriptor {
        name: "change a store with models",
        level: FeatureLevel::LANGUAGES,
        store: change.store(),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail,
    };
    let of_model = |write: &'a WriteModel| base(TrailRule::WriteSchema { text: &write.text, model: Some(write.id) });
    let of_tuples = |write: &'a OpenfgaWrite| Descriptor {
        request: write.request.as_ref(),
        prefetch: Prefetch::OpenfgaWrite(write),
        concerns_every_check: false,
        intent: IntentRule::IdleUpdates,
        ..base(TrailRule::Tuples(TupleCause::Write))
    };
    match change {
        OpenfgaChange::CreateStore { create, .. } => {
            Descriptor { batching: Batching::Last, ..base(TrailRule::CreateStore(create)) }
        }
        OpenfgaChange::WriteModel(write) => of_model(write),
        OpenfgaChange::WriteModelOnce { write, request } => {
            Descriptor { level: FeatureLevel::KEYED_MODELS, request: Some(request), ..of_model(write) }
        }
        OpenfgaChange::ReplaceModel { write, request, .. } => {
            Descriptor { level: FeatureLevel::MODEL_REPLACEMENTS, request: request.as_ref(), ..of_model(write) }
        }
        OpenfgaChange::WriteTuples(write) => of_tuples(write),
        OpenfgaChange::WriteDated { write, .. } => Descriptor { level: FeatureLevel::WRITE_TIMES, ..of_tuples(write) },
        OpenfgaChange::WriteAssertions { model, .. } => base(TrailRule::WriteAssertions(*model)),
    }
}

fn change_counter(change: &ChangeCounter) -> Descriptor<'_> {
    Descriptor {
        name: "change counter",
        level: FeatureLevel::FIRST,
        store: Some(change.store),
        request: change.request.as_ref(),
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail: TrailRule::Command,
    }
}

fn set_floors(set: &SetFloors) -> Descriptor<'_> {
    Descriptor {
        name: "set floors",
        level: FeatureLevel::FIRST,
        store: Some(set.store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::WhileOpen,
        intent: IntentRule::Nothing,
        trail: TrailRule::Command,
    }
}

fn change_points(ChangePoints { store, change }: &ChangePoints) -> Descriptor<'_> {
    let base = Descriptor {
        name: "change the enforcement points",
        level: FeatureLevel::POINTS,
        store: Some(*store),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        // The cluster proposes some of these just when an edge fails: checks must not stall then.
        concerns_every_check: false,
        awaits_holders: true,
        exemption: Exemption::Always,
        intent: IntentRule::Nothing,
        // Points come and go by themselves all the time.
        trail: TrailRule::Nothing,
    };
    match change {
        PointChange::Register(_) => base,
        PointChange::RegisterUnawaited { .. } => Descriptor { level: FeatureLevel::UNAWAITED_POINTS, ..base },
        PointChange::Evict { .. } => Descriptor { awaits_holders: false, ..base },
        PointChange::Forget { .. } => Descriptor { trail: TrailRule::CommandOfOperator, ..base },
        PointChange::SetMode { .. } => {
            Descriptor { exemption: Exemption::WhileOpen, trail: TrailRule::Command, ..base }
        }
    }
}

fn change_suspensions(change: &ChangeSuspensions) -> Descriptor<'_> {
    let base = Descriptor {
        name: "change suspensions",
        level: FeatureLevel::SUSPENSIONS,
        store: change.store(),
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::WhileOpen,
        intent: IntentRule::Nothing,
        trail: TrailRule::Suspensions(change),
    };
    match change.change {
        SuspensionChange::Suspend(_) | SuspensionChange::Resume { .. } => base,
        SuspensionChange::Extend(_) => Descriptor { level: FeatureLevel::SUSPENSION_EXTENSIONS, ..base },
        SuspensionChange::Expire { .. } => Descriptor { exemption: Exemption::Always, ..base },
    }
}

fn create_store(create: &CreateStore) -> Descriptor<'_> {
    Descriptor {
        batching: Batching::Last,
        trail: TrailRule::CreateStore(create),
        ..cluster_setting("create a store", FeatureLevel::STORES)
    }
}

fn alter_store(AlterStore { store, change }: &AlterStore) -> Descriptor<'_> {
    let base = |level| Descriptor {
        name: "alter a store",
        level,
        store: Some(*store),
        request: change.request(),
        batching: Batching::Last,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Always,
        intent: IntentRule::Nothing,
        trail: TrailRule::Command,
    };
    match change {
        StoreAlteration::Complete { .. } | StoreAlteration::SetLimit { .. } => base(FeatureLevel::STORE_SIZES),
        StoreAlteration::Count { .. } => Descriptor { trail: TrailRule::Nothing, ..base(FeatureLevel::STORE_SIZES) },
        StoreAlteration::CompleteCopy { .. } => base(FeatureLevel::STORE_COPIES),
        StoreAlteration::MakeReadOnly { .. } | StoreAlteration::Promote => base(FeatureLevel::READ_ONLY_STORES),
        StoreAlteration::SetState(_) => base(FeatureLevel::STORE_STATES),
        // A store that is receiving answers no check.
        StoreAlteration::Receive { .. } => {
            Descriptor { concerns_every_check: false, trail: TrailRule::Nothing, ..base(FeatureLevel::MOVED_STATE) }
        }
    }
}

fn change_copy(ChangeCopy { store, change }: &ChangeCopy) -> Descriptor<'_> {
    let base = Descriptor {
        store: Some(*store),
        batching: Batching::Last,
        exemption: Exemption::KeepsPosition,
        ..cluster_setting("change a copy", FeatureLevel::COPY_POSITIONS)
    };
    // As with the maximum silence of a source, a report changes no decision.
    let report =
        Descriptor { batching: Batching::Anywhere, concerns_every_check: false, trail: TrailRule::Nothing, ..base };
    let content = match change {
        CopyChange::SetMaxSilence { .. } | CopyChange::PromoteAnyway => {
            return Descriptor { exemption: Exemption::Always, ..base };
        }
        CopyChange::OfferMaxSilence { .. } | CopyChange::Begin { .. } | CopyChange::Forget => return base,
        CopyChange::Current { .. } => return report,
        CopyChange::Step(step) => &step.content,
    };
    let of_tuples = Descriptor { trail: TrailRule::Tuples(TupleCause::Write), ..report };
    match content {
        CopyContent::Nothing => report,
        CopyContent::Clear { .. } => Descriptor { batching: Batching::First, ..of_tuples },
        CopyContent::Tuples { updates, .. } => {
            Descriptor { prefetch: Prefetch::Updates(updates), intent: IntentRule::IdleUpdates, ..of_tuples }
        }
        CopyContent::Schema { text } => {
            Descriptor { batching: Batching::First, trail: TrailRule::WriteSchema { text, model: None }, ..base }
        }
        CopyContent::Rollout(Some(rollout)) => Descriptor { trail: TrailRule::KeepSchema(&rollout.text), ..base },
        CopyContent::Suspensions(_) => Descriptor { trail: TrailRule::CopiedSuspensions(*store), ..base },
        CopyContent::Rollout(None) | CopyContent::Complete { .. } => base,
    }
}

/// Has no `store`: the command names the store by its permanent id, which only the state can resolve.
fn delete_store(delete: &DeleteStore) -> Descriptor<'_> {
    Descriptor {
        batching: Batching::Last,
        exemption: Exemption::WhileOutOfService,
        trail: TrailRule::DeleteStore(delete.ulid),
        ..cluster_setting("delete a store", FeatureLevel::STORES)
    }
}

fn change_read_leases(change: &ChangeReadLeases) -> Descriptor<'_> {
    let base = |trail| housekeeping("change the read leases", FeatureLevel::LOCAL_READS, trail);
    match change {
        ChangeReadLeases::SetRegions { .. } => base(TrailRule::Command),
        // Holders come and go by themselves.
        ChangeReadLeases::Register { .. } | ChangeReadLeases::Release { .. } | ChangeReadLeases::Evict { .. } => {
            Descriptor { awaits_holders: false, ..base(TrailRule::Nothing) }
        }
    }
}

fn change_backups(change: &ChangeBackups) -> Descriptor<'_> {
    let (level, trail) = match change {
        ChangeBackups::Report { .. } => (FeatureLevel::CONTINUOUS_BACKUP, TrailRule::Nothing),
        ChangeBackups::Forget { .. } => (FeatureLevel::CONTINUOUS_BACKUP, TrailRule::Command),
        ChangeBackups::RecordFull { .. } => (FeatureLevel::FULL_BACKUP_AGE, TrailRule::Nothing),
    };
    housekeeping("change the continuous backups", level, trail)
}

/// An operator's change to the cluster, outside the content of any store.
fn cluster_setting<'a>(name: &'static str, level: FeatureLevel) -> Descriptor<'a> {
    Descriptor {
        name,
        level,
        store: None,
        request: None,
        batching: Batching::Anywhere,
        prefetch: Prefetch::Nothing,
        concerns_every_check: true,
        awaits_holders: true,
        exemption: Exemption::Never,
        intent: IntentRule::Nothing,
        trail: TrailRule::Command,
    }
}

/// The cluster's own work, outside the content of any store. The cluster proposes some of it just when a member fails:
/// checks must not stall then.
fn housekeeping<'a>(name: &'static str, level: FeatureLevel, trail: TrailRule<'a>) -> Descriptor<'a> {
    Descriptor { concerns_every_check: false, trail, ..cluster_setting(name, level) }
}
