//! Golden test of the binary formats. `golden.txt` has, in hexadecimal, every record of the log and the state, and
//! every message between nodes, as written by the version that introduced it. Each must be readable, and be written
//! identically at the first feature level, so that older and newer versions can share a log, a disk and a connection.

mod peer_messages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write as _};
use std::sync::Arc;
use std::time::Duration;

use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{self, AppendEntriesRequest, TransferLeaderError, TransferLeaderRequest};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use quorate_core::model::{
    CaveatUse, CounterName, EnforcementMode, EnforcementModes, Floor, Floors, IdempotencyKey, Language, Lineage,
    ModelUlid, NodeId, ObjectRef, PointName, Precondition, PreconditionKind, Qualifiers, RelationName, Revision,
    RolloutBy, RowName, RowVersion, SchemaVersionId, SilenceLimit, SourceName, StoreId, StoreName, StoreUlid,
    SubjectRef, Suspension, SuspensionScope, SuspensionStart, SuspensionTerms, TimestampMs, Tuple, TupleFilter,
    TupleKey, TupleUpdate, TypeEnforcementMode, TypeName, TypeRelation, UpdateKind,
};
use quorate_state_machine::apply::{AppliedState, Intent, IntentRecord};
use quorate_state_machine::{
    Applied, ChangeCounter, ChangePoints, ChangeReleases, ChangeSource, ChangeSuspensions, Command, CommandBody,
    CreateStore, DeleteStep, DeleteStore, DeleteTuples, FeatureLevel, FilterMatches, Ingest, KeyedRequest, NodeAddress,
    OpenfgaChange, OpenfgaWrite, Outcome, PointChange, PointRecord, PrescanResult, PrescannedChange, Refusal,
    RegisterPoint, ReleaseChange, RemoveExpired, RowChange, RowUpdate, SetFloors, SetShadow, Shadow, ShadowDefinition,
    SourceBound, SourceChange, SourceLeaseToken, SourceProgress, SourceRefusal, SourceReport, SourceState,
    StartRollout, SupportedLevels, SuspensionChange, SweepStep, TupleChange, WriteModel, WriteSchema, WriteTuples,
    codec,
};
use quorate_storage::store::FileEntry;
use quorate_wire::quorate::peer::Envelope;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::attempt::Attempt;
use crate::enforcement::messages::{
    Confirmations, LeaseRemainder, MissingPoints, NodeSilence, PointRequest, PointState, PointStates, Renewal,
    RenewalResult, RenewalResults,
};
use crate::formats::{
    AppendResponse, SnapshotRecord, TransferRefusal, TransferRequest, VoteRequest, VoteResponse, decode_append,
    encode_append,
};
use crate::forward::ForwardedProposal;
use crate::network::snapshot_delegation::{Delegation, DelegationError, DelegationResult};
use crate::network::{AdmitReply, AdmitRequest, MessageKind, PromoteRequest, Rejection};
use crate::openraft_types::{
    Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, Vote, decode_entry, members_of, meta_of, position_of,
    record_of, to_apply,
};
use crate::{MemberChange, MemberChangeError, MemberChangeResult, ProposeError};

const GOLDEN: &str = include_str!("golden.txt");

/// Compares values with the text, line by line.
struct Golden {
    lines: BTreeMap<&'static str, &'static str>,
    wrong: Vec<String>,
}

impl Golden {
    fn record<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &'static str, value: &T) {
        let bytes = codec::encode(value);
        let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
            write!(hex, "{byte:02x}").expect("writing to a string");
            hex
        });
        if self.lines.remove(name) != Some(hex.as_str()) {
            self.wrong.push(format!("{name} {hex}"));
        }
        assert_eq!(codec::decode::<T>(&bytes).as_ref(), Ok(value), "{name}");
        assert_eq!(bytes, codec::encode_at(FeatureLevel::FIRST, value), "{name}");
    }

    /// Like [`Golden::record`]. The log has the same bytes that the state machine hashes.
    fn entry(&mut self, name: &'static str, entry: Entry) {
        let record = record_of(&entry).into_owned();
        assert_eq!(decode_entry(&record).as_ref(), Ok(&entry), "{name}");
        let entry = to_apply(entry);
        assert_eq!(record, codec::encode(&entry), "{name}");
        self.record(name, &entry);
    }

    /// Like [`Golden::record`], for a type without equality.
    fn message<T: Serialize + DeserializeOwned>(&mut self, name: &'static str, value: &T) {
        let bytes = codec::encode(value);
        assert_eq!(codec::encode(&codec::decode::<T>(&bytes).expect(name)), bytes, "{name}");
        self.record(name, &Bytes(bytes));
    }
}

fn key() -> TupleKey {
    TupleKey {
        resource: ObjectRef::new("document", "plan").unwrap(),
        relation: RelationName::new("viewer").unwrap(),
        subject: SubjectRef::new("group", "eng", "member").unwrap(),
    }
}

fn keyed() -> Option<KeyedRequest> {
    Some(KeyedRequest { key: IdempotencyKey::new("order 17").unwrap(), digest: [9; 32] })
}

fn log_id(index: u64) -> LogId {
    LogId { leader_id: LeaderId::new(3, NodeId(2)).to_committed(), index }
}

fn address() -> NodeAddress {
    NodeAddress { client: "node-2:50051".into(), peer: "node-2:50151".into() }
}

fn membership() -> Membership<NodeId, NodeAddress> {
    let nodes = BTreeMap::from([1, 2, 3].map(|id| (NodeId(id), address())));
    Membership::new(vec![BTreeSet::from([1, 2].map(NodeId)), BTreeSet::from([2].map(NodeId))], nodes).unwrap()
}

fn filter() -> TupleFilter {
    TupleFilter { resource_type: TypeName::new("document").ok(), ..TupleFilter::default() }
}

fn trial() -> ShadowDefinition {
    let name = "next.zed".into();
    let text = "definition user {}".into();
    ShadowDefinition { name, language: Language::Spicedb, text, share: "5%".parse().unwrap() }
}

fn version() -> SchemaVersionId {
    SchemaVersionId::new(Revision::new(5), "definition user {}")
}

fn point() -> RegisterPoint {
    RegisterPoint {
        instance: 7,
        name: PointName::new("gateway").unwrap(),
        version: "0.1.0".into(),
        questions: vec!["document#view".into()],
        lease_ms: 3000,
        successor_of: Some(6),
        key: "edge".into(),
        max_points_of_key: 20,
    }
}

fn bodies() -> Vec<(&'static str, CommandBody)> {
    let caveat = CaveatUse { name: "on_call".into(), context_json: "{\"a\":1}".into() };
    let qualifiers = Qualifiers { caveat: Some(caveat), expires_at: Some(TimestampMs(77)) };
    let update = TupleUpdate { kind: UpdateKind::Touch, tuple: Tuple { key: key(), qualifiers } };
    let condition = Precondition { kind: PreconditionKind::MustNotMatch, filter: filter() };
    let store = StoreId::DEFAULT;
    let revision = Revision::new(5);
    let write = WriteTuples {
        store,
        schema_revision: revision,
        preconditions: vec![condition.clone()],
        updates: vec![update],
        metadata_json: "{}".into(),
        request: keyed(),
    };
    let delete = DeleteTuples {
        store,
        preconditions: vec![condition],
        filter: filter(),
        limit: 10,
        allow_partial: true,
        metadata_json: String::new(),
        request: None,
    };
    let schema = WriteSchema {
        store,
        replaces: Some(revision),
        orphan_guards: vec![filter()],
        validated_at: revision,
        expired_by: TimestampMs(6),
        text: "definition user {}".into(),
        request: keyed(),
    };
    let name = CounterName::new("documents").unwrap();
    let counter = ChangeCounter { store, name, filter: Some(filter()), request: None };
    let floors = BTreeMap::from([(TypeName::new("payment").unwrap(), Floor::FullyConsistent)]);
    let ulid = StoreUlid::new(TimestampMs(1234), 7);
    let create = CreateStore { ulid, name: StoreName::new("acme").unwrap(), language: Language::Spicedb };
    let found = PrescanResult {
        at: revision,
        conditions: vec![Some(FilterMatches { keys: vec![key()], all: false })],
        removed: Some(FilterMatches { keys: vec![], all: true }),
    };
    let rollout = ReleaseChange::StartRollout(StartRollout {
        version: version(),
        by: RolloutBy::Resource,
        share: "10%".parse().unwrap(),
        replaces: Some(revision),
        orphan_guards: vec![filter()],
        validated_at: revision,
        expired_by: TimestampMs(6),
    });
    let rollout = ChangeReleases { store, change: rollout };
    let keep = ReleaseChange::KeepOnce { text: "definition user {}".into(), request: keyed().expect("it is one") };
    vec![
        ("write_tuples", CommandBody::WriteTuples(write)),
        ("delete_tuples", CommandBody::DeleteTuples(delete.clone())),
        ("write_schema", CommandBody::WriteSchema(schema)),
        ("change_counter", CommandBody::ChangeCounter(counter)),
        ("admit_node", CommandBody::AdmitNode(address())),
        ("advance_watermark", CommandBody::AdvanceWatermark { oldest: revision }),
        ("set_floors", CommandBody::SetFloors(SetFloors { store, replaces: revision, floors })),
        (
            "remove_expired",
            CommandBody::RemoveExpired(RemoveExpired { store, until: TimestampMs(78), keys: vec![key()] }),
        ),
        ("delete_step", CommandBody::DeleteStep(DeleteStep { delete: delete.clone(), after: Some(key()) })),
        ("create_store", CommandBody::CreateStore(create)),
        ("delete_store", CommandBody::DeleteStore(DeleteStore { ulid })),
        ("judged_change", CommandBody::Prescanned(PrescannedChange { change: TupleChange::Delete(delete), found })),
        ("set_shadow", CommandBody::SetShadow(SetShadow { store, trial: Some(trial()) })),
        ("change_releases", CommandBody::ChangeReleases(rollout)),
        ("keep_once", CommandBody::ChangeReleases(ChangeReleases { store, change: keep })),
        ("change_points", CommandBody::ChangePoints(ChangePoints { store, change: PointChange::Register(point()) })),
    ]
}

fn modelled() -> [(&'static str, OpenfgaChange); 7] {
    let store = StoreId::new(2);
    let model = ModelUlid::new(TimestampMs(1234), 7);
    let ulid = StoreUlid::new(TimestampMs(1234), 8);
    let name = StoreName::new("acme").unwrap();
    let write = OpenfgaWrite {
        store,
        latest: Some(Revision::new(5)),
        deletes: vec![key()],
        ignores_missing: true,
        writes: vec![Tuple::unqualified(key())],
        ignores_existing: false,
        request: keyed(),
    };
    let create = CreateStore { ulid, name, language: Language::Openfga };
    let new = WriteModel { store, id: model, text: "{}".into() };
    [
        ("create_named_store", OpenfgaChange::CreateStore { create, label: "Acme & Co".into() }),
        ("write_model", OpenfgaChange::WriteModel(new.clone())),
        ("write_strictly", OpenfgaChange::WriteTuples(write.clone())),
        ("write_dated", OpenfgaChange::WriteDated { write, times: vec![Some(TimestampMs(77))] }),
        ("write_assertions", OpenfgaChange::WriteAssertions { store, model, bytes: vec![1, 2] }),
        (
            "replace_model",
            OpenfgaChange::ReplaceModel { write: new.clone(), replaces: Some(Revision::new(5)), request: keyed() },
        ),
        ("write_model_once", OpenfgaChange::WriteModelOnce { write: new, request: keyed().expect("it is one") }),
    ]
}

fn sourced() -> [(&'static str, CommandBody); 3] {
    let store = StoreId::DEFAULT;
    let source = SourceName::new("crm").unwrap();
    let session = SourceLeaseToken { epoch: 3, holder: "one".into() };
    let row = RowName::new("members", "17").unwrap();
    let version = RowVersion { number: 9, part: 1 };
    let state = RowUpdate::Gives(vec![Tuple::unqualified(key())]);
    let ingest = Ingest {
        store,
        source: source.clone(),
        session: session.clone(),
        schema_revision: Some(Revision::new(5)),
        from: vec![1],
        to: vec![2],
        changes: vec![RowChange { row: row.clone(), version, state, content: vec![7] }],
        progress: Some(SourceProgress { position: "0/9".into(), ..SourceProgress::default() }),
        complete_to: 9,
        settled_below: 8,
    };
    let given = vec![Tuple::unqualified(key())];
    let states = [
        RowUpdate::FailsInPart { given: given.clone(), reason: "why".into() },
        RowUpdate::UnacceptedInPart { given, tuples: Vec::new(), reason: "why".into() },
    ];
    let changes = states.map(|state| RowChange { row: row.clone(), version, state, content: vec![7] }).to_vec();
    let partial = Ingest { changes, ..ingest.clone() };
    let step = SweepStep { session, version: 9, rows: vec![row], strays: vec![key()], last: true };
    let change = ChangeSource { store, source, change: SourceChange::Sweep(step) };
    [
        ("ingest", CommandBody::Ingest(ingest)),
        ("ingest_partial_rows", CommandBody::Ingest(partial)),
        ("change_source", CommandBody::ChangeSource(change)),
    ]
}

fn jobs(golden: &mut Golden) {
    use quorate_state_machine::{ChangeJob, EarlyRevocations, JobChange, JobPart, JobStage, PublishStep, StageUpdates};
    let early = EarlyRevocations { schema_revision: None, grants: [].into(), bans: [].into(), is_beside: true };
    let (schema_revision, times) = (Some(Revision::new(5)), vec![Some(TimestampMs(77))]);
    let part = JobPart { continues: true, early: Some(early) };
    let stage =
        StageUpdates { job: 9, sequence: 2, schema_revision, updates: Vec::new(), times, part, write_now: true };
    let next = Some(JobStage::GatedRestrictions.into());
    let step = PublishStep { job: 9, source: None, version: 3, keys: Vec::new(), next, gated: Vec::new() };
    for (name, change) in [("stage_job", JobChange::Stage(stage)), ("publish_job", JobChange::Publish(step))] {
        golden.record(name, &CommandBody::from(ChangeJob { store: StoreId::new(7), change }));
    }
}

fn copies(golden: &mut Golden) {
    use quorate_state_machine::{ChangeCopy, CopyChange, CopyContent, CopyStep, PrimaryPosition};
    let (lineage, index) = (Lineage(3), Revision::new(9));
    let to = PrimaryPosition { lineage, store: StoreId::new(4), index, history_hash: 6 };
    let (from, content) = (Revision::new(5), CopyContent::Schema { text: "s".to_owned() });
    let step = CopyStep { copy_id: 1, run: 2, from, to, content, gate: Vec::new(), current_at: Some(TimestampMs(77)) };
    golden
        .record("copy_step", &CommandBody::from(ChangeCopy { store: StoreId::new(7), change: CopyChange::Step(step) }));
}

fn suspended(golden: &mut Golden) {
    let subject = ObjectRef::new("user", "tom").unwrap();
    let scope = SuspensionScope::Store(StoreId::DEFAULT);
    let origin = SourceName::new("crm").ok();
    let until = TimestampMs(77);
    let terms =
        SuspensionTerms { origin: origin.clone(), key: "oncall".into(), reason: "why".into(), until: Some(until) };
    let terms = Arc::new(terms);
    for (name, scope, change) in [
        ("suspend", scope, SuspensionChange::Suspend(Arc::clone(&terms))),
        ("extend_suspensions", scope, SuspensionChange::Extend(Arc::clone(&terms))),
        ("resume", SuspensionScope::AllStores, SuspensionChange::Resume { origin }),
        ("expire_suspensions", scope, SuspensionChange::Expire { until }),
    ] {
        golden
            .record(name, &CommandBody::from(ChangeSuspensions { scope, subjects: [subject.clone()].into(), change }));
    }
    let change = SuspensionChange::Resume { origin: None };
    let change = ChangeSuspensions { scope, subjects: [subject.clone()].into(), change };
    golden.record("keyed_resume", &CommandBody::KeyedSuspensions { change, request: keyed().unwrap() });
    golden.record("open_cluster", &CommandBody::OpenCluster);
    let start = SuspensionStart { index: Revision::new(5), time: TimestampMs(55) };
    let from = Revision::new(6);
    let to = Some(Revision::new(9));
    golden.record("suspension", &Suspension { subject, scope, terms, start, from, to });
}

fn clocks_and_votes(golden: &mut Golden) {
    use quorate_state_machine::RepairTime;

    use crate::ClockAnswer;
    use crate::leader_confirmation::VoteReport;
    use crate::node_clock::SavedJump;
    use crate::time_repair::ClockQuery;

    let time = TimestampMs(55);
    golden.record("repair_time", &CommandBody::RepairTime(RepairTime { from: TimestampMs(77), to: time }));
    golden.record("saved_jump", &SavedJump { to: time, ahead_ms: 7 });
    golden.record("clock_question", &ClockQuery { time, confirm: true });
    golden.record("clock_answers", &[ClockAnswer::Differs, ClockAnswer::Agrees, ClockAnswer::Confirmed]);
    golden.record("vote_report", &VoteReport { vote: Vote::new_committed(3, NodeId(2)), disk_is_prompt: true });
}

fn read_leases(golden: &mut Golden) {
    use quorate_state_machine::{ChangeReadLeases, HolderRecord, HolderTable};

    use crate::read_leases::messages::{LeaseMessage, RenewalAnswer};

    let (instance, node_id, process, at) = (7, NodeId(2), 8, Revision::new(6));
    let regions = BTreeSet::from([quorate_core::model::LocalityName::new("far").unwrap()]);
    let changes = [
        ChangeReadLeases::SetRegions { regions: regions.clone() },
        ChangeReadLeases::Register { instance, node_id, process },
        ChangeReadLeases::Release { instance },
        ChangeReadLeases::Evict { instance, registered_at: at, term: 3 },
    ];
    golden.record("change_read_leases", &changes.map(CommandBody::from));
    let holders = [(instance, HolderRecord { node_id, process, registered_at: at })].into();
    golden.record("holders", &HolderTable { regions, holders });
    let messages = [
        LeaseMessage::Renew { instance, applied: at },
        LeaseMessage::Applied { instance, applied: at },
        LeaseMessage::Stable(at),
        LeaseMessage::Resign,
    ];
    golden.record("lease_messages", &messages);
    let answers = [RenewalAnswer::Granted { floor: at }, RenewalAnswer::NotNow, RenewalAnswer::Evicted];
    golden.record("lease_answers", &(answers, true));
    golden.record("unstable", &Attempt::Unstable(Applied::first(at, Outcome::Done)));
}

fn history(golden: &mut Golden) {
    let write = WriteTuples {
        store: StoreId::DEFAULT,
        schema_revision: Revision::new(5),
        preconditions: Vec::new(),
        updates: Vec::new(),
        metadata_json: String::new(),
        request: None,
    };
    let set = quorate_state_machine::SetTuples { write: write.clone(), filter: Default::default(), limit: 7 };
    golden.record("set_tuples", &CommandBody::SetTuples(set));
    let step = quorate_state_machine::MoveTuples { planned_at: Revision::new(7), write: write.clone() };
    golden.record("move_tuples", &CommandBody::MoveTuples(step));
    let undo = quorate_state_machine::UndoTuples { of: Revision::new(6), planned_at: Revision::new(7), write };
    let guarded =
        quorate_state_machine::GuardedUndo { undo: undo.clone(), deletions: [key()].into(), touches: BTreeSet::new() };
    golden.record("guarded_undo", &CommandBody::from(guarded));
    golden.record("undone", &Outcome::Undone { planned_at: Revision::new(7), time: TimestampMs(8) });
    golden.record("trace_of_keys", &IntentRecord { operation: 9, intent: Intent::Keys(vec![key()]) });
    let intent = Intent::Filter { filter: Box::default(), after: Some(Box::new(key())) };
    golden.record("trace_of_filter", &IntentRecord { operation: 9, intent });
    golden.record("trace_of_undo", &IntentRecord { operation: 9, intent: Intent::Undo(Revision::new(6)) });
    let object = key().subject.object;
    golden.record("intent_of_object", &IntentRecord { operation: 9, intent: Intent::Object(object.clone()) });
    let delete = quorate_state_machine::DeleteObject { store: StoreId::new(2), object, limit: 7, request: None };
    golden.record("delete_object", &CommandBody::DeleteObject(delete));
    golden.record("time_gap", &super::TimeGap { after: TimestampMs(5), before: TimestampMs(7) });
    let change = Box::new(undo.into());
    let author = quorate_core::model::Author::new("hr".into(), "why".into(), 9);
    golden.record("authored_undo", &CommandBody::Authored(quorate_state_machine::AuthoredChange { author, change }));
}

fn backups_and_sizes(golden: &mut Golden) {
    use quorate_state_machine::{
        AlterStore, BackupProgress, BackupRecord, BackupTable, ChangeBackups, DeletedStore, StoreAlteration, StoreSize,
    };

    let (at, time, place) = (Revision::new(5), TimestampMs(7), || "gs://b".to_owned());
    let progress = Some(BackupProgress { through: at, until: time });
    let report = ChangeBackups::Report { place: place(), process: 9, replaces: at, progress, is_last: true };
    golden.record("change_backups", &[report, ChangeBackups::Forget { place: place() }].map(CommandBody::from));
    let record = BackupRecord { process: Some(9), reported_at: at, since: time, progress };
    let full = quorate_state_machine::FullBackup { taken: time, interval_ms: 3 };
    golden.record("record_full_backup", &CommandBody::from(ChangeBackups::RecordFull { place: place(), full }));
    golden.record("backup_table", &BackupTable::from([(place(), record)]));
    let changes = [
        StoreAlteration::Complete { name: StoreName::new("acme").unwrap() },
        StoreAlteration::SetLimit { relationships: Some(3) },
        StoreAlteration::Count { earlier: 4 },
    ];
    golden
        .record("alter_store", &changes.map(|change| CommandBody::from(AlterStore { store: StoreId::new(2), change })));
    let (name, origin) = (StoreName::new("acme").unwrap(), StoreUlid::new(time, 8));
    golden.record("complete_copy", &StoreAlteration::CompleteCopy { name: name.clone(), origin });
    let keyed = keyed().unwrap();
    let state = quorate_state_machine::MovedState::RowData(vec![(vec![1], Some(vec![2]))]);
    golden.record("receive_rows", &StoreAlteration::Receive { request: keyed.clone(), state });
    let (crm, state) = (SourceName::new("crm").unwrap(), SourceState::new(Revision::new(5)));
    let sources = vec![quorate_state_machine::MovedSource { name: crm, state, silence_limit: None }];
    let settings = quorate_state_machine::MovedState::Settings { sources, counters: Vec::new(), is_final: true };
    golden.record("moved_settings", &settings);
    golden.record("moved_requests", &quorate_state_machine::MovedState::Requests(vec![(keyed, Outcome::Done)]));
    golden.record("restore_schema", &ReleaseChange::Restore { written_at: at, text: "x".into(), is_active: true });
    golden.record("restored_store", &quorate_state_machine::RestoredStore { origin, completed_at: at, time });
    golden.record("deleted_copy", &quorate_state_machine::DeletedCopy { ulid: origin, name, suspensions: 3 });
    golden.record("store_size", &StoreSize { counted: 4, is_complete: true, limit: Some(3) });
    let record = quorate_core::model::StoreRecord::of_default();
    golden.record("deleted_store", &DeletedStore { record, floors: std::sync::Arc::default(), at, time });
}

fn trail(golden: &mut Golden) {
    use quorate_state_machine::{
        Founding, FoundingKind, MemberAnnouncement, SchemaDigest, TrailAction, TrailHead, TrailMembers, TrailRecord,
        TrailStore,
    };

    let (since, newest, time) = (Revision::new(5), Revision::new(6), TimestampMs(7));
    let author = quorate_core::model::Author::new("hr".into(), "why".into(), 9);
    golden.record("announce_member_change", &CommandBody::AnnounceMemberChange);
    golden.record("author_in_envelope", &author);
    let announcement = Some(MemberAnnouncement { author: author.clone(), term: 3 });
    golden.record("trail_head", &TrailHead { since, newest, newest_time: time, announcement });
    let founding =
        |kind| Founding { kind, from: Lineage(1), lineage: Lineage(2), through: newest, newest: since, time };
    golden.record("trail_foundings", &vec![founding(FoundingKind::Restore), founding(FoundingKind::Recovery)]);
    let names = Some((StoreUlid::new(time, 8), StoreName::new("acme").unwrap()));
    let store = Some(TrailStore { id: StoreId::new(2), names });
    let action = TrailAction::Write;
    golden.record("trail_record", &TrailRecord { previous: since, time, author, store, is_in_changelog: true, action });
    let text = SchemaDigest { hash: [4; 32], bytes: 5 };
    let model = ModelUlid::new(time, 8);
    let members = TrailMembers { nodes: [(NodeId(2), address())].into(), voters: [2].map(NodeId).into() };
    let actions = [
        TrailAction::Delete(Box::new(filter())),
        TrailAction::Undo(since),
        TrailAction::Expire,
        TrailAction::Rows(SourceName::new("crm").unwrap()),
        TrailAction::WriteSchema { text, model: Some(model) },
        TrailAction::KeepSchema(text),
        TrailAction::StartShadow { text, share: trial().share },
        TrailAction::WriteAssertions(model),
        TrailAction::AdmitNode { node_id: NodeId(2), address: address() },
        TrailAction::Members { before: members.clone(), after: members },
        TrailAction::Command(Box::new(CommandBody::SetHomeRegion { region: None })),
    ];
    golden.record("trail_actions", &actions);
}

fn log_and_state(golden: &mut Golden) {
    let entry = |payload| Entry { log_id: log_id(41), payload };
    let modelled = modelled().map(|(name, change)| (name, CommandBody::Modelled(change)));
    for (name, body) in bodies().into_iter().chain(modelled).chain(sourced()) {
        let command = Command::new(7, TimestampMs(1234), Arc::new(body));
        golden.entry(name, entry(EntryPayload::Normal(command)));
    }
    golden.record("source", &SourceState::new(Revision::new(5)));
    golden.entry("blank", entry(EntryPayload::Blank));
    golden.entry("membership", entry(EntryPayload::Membership(membership())));
    golden.record("vote", &Vote::new_committed(3, NodeId(2)));
    golden.record("identity", &(Lineage(0xfeed), NodeId(3)));
    let state = AppliedState {
        last: Some(position_of(log_id(41))),
        members_since: Some(position_of(log_id(40))),
        members: members_of(&membership()),
        chain: [8; 32],
        cluster_time: TimestampMs(55),
        next_node_id: NodeId(4),
        oldest_request: Some((Revision::new(9), TimestampMs(10))),
        retired: BTreeSet::from([2, 9].map(NodeId)),
    };
    golden.record("applied_state", &state);
    let snapshot = SnapshotRecord::from(&meta_of(&state));
    golden.record("snapshot_meta", &snapshot);
    assert_eq!(snapshot.into_meta(), Ok(meta_of(&state)));
    let by_type = BTreeMap::from([(TypeName::new("payment").unwrap(), Floor::FullyConsistent)]);
    let floors = Arc::new(Floors { version: Revision::new(6), by_type });
    golden.record("floors", &BTreeMap::from([(StoreId::DEFAULT, floors)]));
    let shadow = Arc::new(Shadow { since: Revision::new(6), trial: trial() });
    golden.record("shadows", &BTreeMap::from([(StoreId::DEFAULT, shadow)]));
    let RegisterPoint { instance, name, version, questions, lease_ms, key, .. } = point();
    let registered_at = Revision::new(6);
    let evicted_at = Some(Revision::new(9));
    let store = StoreId::DEFAULT;
    let point = PointRecord { store, name, version, questions, lease_ms, key, registered_at, evicted_at };
    let setting = TypeEnforcementMode { mode: EnforcementMode::Shadow, share: "10%".parse().unwrap() };
    let modes = EnforcementModes {
        since: Revision::new(8),
        by_type: BTreeMap::from([(TypeName::new("document").unwrap(), setting)]),
    };
    let modes = BTreeMap::from([(store, Arc::new(modes))]);
    golden.record("points", &(BTreeMap::from([(instance, Arc::new(point))]), modes));
}

/// `Compare`, `Discover` and `CopyNotice`, and the records of a fence.
fn fencing(golden: &mut Golden) {
    use quorate_state_machine::entry::LogPosition;

    use crate::fencing::Fence;
    use crate::fencing::comparison::{Comparison, Progress};
    use crate::fencing::old_address::CopyNotice;
    use crate::members::discovery::{DiscoveryAnswer, Sighting};
    use crate::network::Acknowledgement;

    let (node_id, term, index) = (NodeId(1), 2, 3);
    let entry = LogPosition { term, index };
    let acknowledged = Some(Acknowledgement { leader_term: 4, entry, is_synced: true });
    let progress = Progress { applied: Some(entry), acknowledged, reported: Some(entry) };
    golden.record("compare_request", &progress);
    let asker_address = Some("a:1".to_owned());
    let hash = Some([6; 32]);
    let durable = Some(entry);
    let reply = Comparison { progress, hash, needs_resend: true, membership: None, asker_address, durable };
    golden.record("compare_reply", &reply);
    let sighting = Sighting { node_id, address: "a:1".into(), process: 5 };
    let sightings = std::collections::BTreeSet::from([sighting.clone()]);
    golden.record("discover", &sightings);
    golden.record("discover_reply", &DiscoveryAnswer { sightings, confirmed: Some(sighting) });
    golden.record("copy_notice", &CopyNotice { process: 5, original: "a:1".into() });
    let fences = [
        Some(Fence::Copy { node_id, original: "a:1".into() }),
        Some(Fence::LostEntries { node_id, term, index }),
        Some(Fence::LeaderLacksEntry { node_id, leader: NodeId(4), term, index }),
        Some(Fence::HashDiffers { node_id, index }),
        None,
    ];
    golden.record("fences", &fences);
    golden.record("waiver", &entry);
}

/// The number of each kind in an envelope. A new kind fails here, until its messages are pinned above. The payload of
/// `Status` is protobuf, as the envelope is.
fn message_kinds(golden: &mut Golden) {
    let kinds = (0..=u32::from(u8::MAX)).filter_map(|kind| {
        let known = MessageKind::of(&Envelope { kind, ..Envelope::default() }).ok()?;
        Some((kind, format!("{known:?}")))
    });
    golden.record("message_kinds", &kinds.collect::<Vec<_>>());
}

/// Bytes of a record whose type has no equality.
#[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
struct Bytes(Vec<u8>);

#[test]
fn records_and_messages_keep_their_bytes() {
    let lines = GOLDEN.lines().filter(|line| !line.starts_with('#'));
    let lines = lines.filter_map(|line| line.split_once(' ')).collect();
    let mut golden = Golden { lines, wrong: Vec::new() };
    log_and_state(&mut golden);
    history(&mut golden);
    trail(&mut golden);
    suspended(&mut golden);
    jobs(&mut golden);
    copies(&mut golden);
    clocks_and_votes(&mut golden);
    read_leases(&mut golden);
    backups_and_sizes(&mut golden);
    peer_messages::messages(&mut golden);
    peer_messages::raft_messages(&mut golden);
    fencing(&mut golden);
    peer_messages::snapshot_messages(&mut golden);
    peer_messages::membership_messages(&mut golden);
    peer_messages::proposal_messages(&mut golden);
    peer_messages::point_messages(&mut golden);
    message_kinds(&mut golden);
    assert!(golden.wrong.is_empty(), "these are other bytes than before:\n{}", golden.wrong.join("\n"));
    assert!(golden.lines.is_empty(), "nothing is compared with {:?}", golden.lines.keys());
}
