//! Sample messages between nodes, whose bytes the golden test compares with `golden.txt`.

use super::*;

pub(super) fn messages(golden: &mut Golden) {
    let append = AppendEntriesRequest::<TypeConfig> {
        vote: Vote::new_committed(3, NodeId(2)),
        prev_log_id: Some(log_id(40)),
        entries: vec![Entry { log_id: log_id(41), payload: EntryPayload::Blank }],
        leader_commit: Some(log_id(39)),
    };
    let encode = |append: &AppendEntriesRequest<TypeConfig>| encode_append(append, &[record_of(&append.entries[0])]);
    let hex = encode(&append);
    assert_eq!(encode(&decode_append(&hex).unwrap()), hex);
    golden.record("append_entries", &Bytes(hex));
    golden.record("admitted", &Bytes(codec::encode(&AdmitReply { lineage: Lineage(7), node_id: NodeId(4) })));
    let promote = PromoteRequest { node_id: NodeId(4), address: address(), voter: true };
    golden.record("promote_request", &Bytes(codec::encode(&promote)));
    golden.record("not_leader", &Rejection::NotLeader { leader: Some((NodeId(2), address())) });
    golden.record("demote", &MemberChange::Demote { node_id: NodeId(3) });
    golden.record(
        "changed",
        &Ok::<_, MemberChangeError>(MemberChangeResult { leader: NodeId(2), term: 3, changed: true }),
    );
    golden.record("unknown", &MemberChangeError::Unknown("no answer".into()));
    let forwarded =
        ForwardedProposal { op_id: 7, traceparent: "00-aa-bb-01".into(), body: Arc::new(bodies()[0].1.clone()) };
    golden.record("propose_many", &Bytes(codec::encode(&vec![forwarded])));
    let awaited =
        PointRequest::Await { store: StoreId::DEFAULT, at: Revision::new(6), timeout: Duration::from_millis(900) };
    golden.record("await_points", &Bytes(codec::encode(&awaited)));
    let refused = Outcome::Refused(Refusal::KeyReused);
    for (name, outcome) in [
        ("done", Outcome::Done),
        ("deleted", Outcome::Deleted { count: 2, partial: true }),
        ("deleted_through", Outcome::DeletedThrough { count: 2, last: key() }),
        ("admission", Outcome::Admitted { node_id: NodeId(4) }),
        ("store_created", Outcome::StoreCreated { store: StoreId::new(2) }),
        ("schema_kept", Outcome::SchemaKept { version: version() }),
        ("point_registered", Outcome::PointRegistered { at: Revision::new(6) }),
        ("refused", refused),
    ] {
        let applied = Applied { revision: Revision::new(41), outcome, repeated: false };
        golden.record(name, &Attempt::Applied(applied));
    }
    let attempts = vec![
        Attempt::Abandoned(ProposeError::Unknown("lost".into())),
        Attempt::Rejected(Rejection::NotConfirmed("no quorum".into())),
    ];
    golden.record("proposed_many", &attempts);
}

/// The requests and replies of `Append`, `Vote`, `PreVote` and `TransferLeader`, made from openraft's types.
pub(super) fn raft_messages(golden: &mut Golden) {
    use AppendResponse::{Conflict, HigherVote, PartialSuccess, Success};

    let vote = Vote::new_committed(3, NodeId(2));
    let last = Some(log_id(40));
    golden.message("append_replies", &[Success, PartialSuccess(last.map(position_of)), Conflict, HigherVote(vote)]);
    let request = raft::VoteRequest::<TypeConfig> { vote, last_log_id: last, leadership_transfer_from: Some(vote) };
    golden.message("vote_request", &VoteRequest::from(request));
    golden.message("vote_reply", &VoteResponse::from(raft::VoteResponse::<TypeConfig>::new(vote, last, true)));
    let transfer = TransferLeaderRequest::<TypeConfig>::new(vote, NodeId(4), last);
    golden.message("transfer_request", &TransferRequest::from(transfer));
    let transferred: [Result<(), TransferLeaderError<TypeConfig>>; 3] = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new_committed(4, NodeId(1)) }),
        Err(TransferLeaderError::LogNotFlushed { expected: last, actual: None }),
    ];
    golden.message("transfer_replies", &transferred.map(|response| response.map_err(TransferRefusal::from)));
}

/// `Snapshot`, `SnapshotHave`, `SnapshotRest` and `DelegateSnapshot`.
pub(super) fn snapshot_messages(golden: &mut Golden) {
    let vote = Vote::new_committed(3, NodeId(2));
    let last_membership = StoredMembership::new(Some(log_id(40)), membership());
    let meta = SnapshotRecord::from(&SnapshotMeta { last_log_id: Some(log_id(41)), last_membership });
    let files = vec![FileEntry { name: "000007.sst".into(), bytes: 4096, blake3: [6; 32] }];
    golden.message("snapshot_have_request", &files);
    golden.message("snapshot_have_reply", &vec![1024_u64]);
    golden.message("snapshot_header", &(vote, meta.clone(), files.clone()));
    golden.message("snapshot_rest_header", &(vote, meta, files, vec![1024_u64]));
    golden.message("snapshot_reply", &vote);
    golden.message("delegation_request", &Delegation { to: NodeId(4), vote, covering: 41 });
    let delegated: [DelegationResult; 4] = [
        None,
        Some(Ok(vec![1, 2])),
        Some(Err(DelegationError::Unable("why".into()))),
        Some(Err(DelegationError::Interrupted("why".into()))),
    ];
    golden.message("delegation_replies", &delegated);
}

/// `Admit`, `Promote` and `ChangeMembers`, with every variant.
pub(super) fn membership_messages(golden: &mut Golden) {
    golden.message("admit_request", &AdmitRequest { address: address() });
    golden
        .message("admit_replies", &[Ok(AdmitReply { lineage: Lineage(7), node_id: NodeId(4) }), Err("why".to_owned())]);
    golden.message("promote_replies", &[Ok(()), Err(Rejection::NotLeader { leader: None })]);
    let node_id = NodeId(3);
    let level = FeatureLevel::STORES;
    let changes = [
        MemberChange::TransferLeader { to: Some(node_id) },
        MemberChange::Promote { node_id },
        MemberChange::Demote { node_id },
        MemberChange::Remove { node_id },
        MemberChange::RaiseLevel { to: level },
    ];
    golden.message("member_changes", &changes);
    let supported = SupportedLevels { lowest: FeatureLevel::FIRST, highest: FeatureLevel::LOCALITIES };
    let errors = [
        MemberChangeError::NotLeader { leader: Some((NodeId(2), address())) },
        MemberChangeError::Busy,
        MemberChangeError::UnknownNode { node_id },
        MemberChangeError::NotVoter { node_id },
        MemberChangeError::NoOtherVoter,
        MemberChangeError::NotAnswering { node_id },
        MemberChangeError::Behind { node_id, entries: 9 },
        MemberChangeError::NotDrained { waited: Duration::from_millis(1500) },
        MemberChangeError::AnotherLeads { node_id, leader: NodeId(2) },
        MemberChangeError::QuorumAtRisk {
            voters: BTreeSet::from([1, 2].map(NodeId)),
            answering: BTreeSet::from([1].map(NodeId)),
        },
        MemberChangeError::LastVoter,
        MemberChangeError::Removed { node_id },
        MemberChangeError::Interrupted,
        MemberChangeError::Unknown("why".into()),
        MemberChangeError::LevelUnsupported { node_id, supported, level },
        MemberChangeError::LevelPassed { level },
        MemberChangeError::NotThere { node_id, why: "why".into() },
        MemberChangeError::LeaderTooOld { leader: NodeId(2) },
        MemberChangeError::CannotLead { node_id, why: "why".into() },
    ];
    golden.message("member_change_errors", &errors);
}

/// `Propose` and `ReadIndex`, with every reason for which a proposal fails or a command is refused.
pub(super) fn proposal_messages(golden: &mut Golden) {
    let revision = Revision::new(5);
    golden.message("propose_request", &(7_u128, Arc::new(CommandBody::AdvanceWatermark { oldest: revision })));
    golden.message("read_index_request", &());
    golden.record("read_index_request_of_voter", &Vote::new_committed(3, NodeId(2)));
    golden.message("read_index_replies", &[Ok(revision), Err(Rejection::NotConfirmed("why".into()))]);
    let errors = [
        ProposeError::NotProposed("why".into()),
        ProposeError::Unknown("why".into()),
        ProposeError::Overloaded,
        ProposeError::TooLarge { bytes: 9, limit: 8 },
    ];
    golden.message("propose_errors", &errors.map(Attempt::Abandoned));
    golden.message("propose_expired", &Attempt::Abandoned(ProposeError::Expired));
    let limit = 8;
    let source = SourceName::new("crm").unwrap();
    let relation = TypeRelation { object_type: TypeName::new("document").unwrap(), relation: key().relation };
    let refusals = [
        Refusal::SchemaChanged { current: Some(revision) },
        Refusal::PreconditionFailed { position: 1 },
        Refusal::AlreadyExists { key: key() },
        Refusal::TooManyDeletes { limit },
        Refusal::CounterExists,
        Refusal::UnknownCounter,
        Refusal::TooManyCounters { limit },
        Refusal::WouldOrphan { position: 1, example: key() },
        Refusal::FloorsChanged { current: revision },
        Refusal::ValidationOutdated,
        Refusal::KeyReused,
        Refusal::WrongLevel { current: FeatureLevel::STORES },
        Refusal::MembersChanged,
        Refusal::UnknownStore,
        Refusal::StoreExists,
        Refusal::TooManyStores { limit },
        Refusal::TooManyFloors { limit },
        Refusal::TooManyShadows { limit },
        Refusal::UnknownVersion,
        Refusal::TooManyVersions { limit },
        Refusal::RolloutUnderWay { version: version() },
        Refusal::NoRollout,
        Refusal::TooManyPoints { limit },
        Refusal::PointTaken,
        Refusal::TermPassed,
        Refusal::TupleMissing { key: key() },
        Refusal::TupleDiffers { key: key() },
        Refusal::ModelExists,
        Refusal::OwnedBySource { relation: relation.clone(), source: source.clone() },
        Refusal::TooManySuspensions { limit },
    ];
    golden.message("refusals", &refusals);
    let refusals = [
        SourceRefusal::Unknown,
        SourceRefusal::Lost(SourceLeaseToken { epoch: 3, holder: "one".into() }),
        SourceRefusal::Elsewhere { position: vec![1], stored_at: revision },
        SourceRefusal::ReconcileDue { reasons: BTreeSet::new() },
        SourceRefusal::Full { what: SourceBound::Tombstones, limit },
        SourceRefusal::NotOwned { relation: relation.clone() },
        SourceRefusal::OwnedBy { relation, source },
        SourceRefusal::TooMany { limit },
        SourceRefusal::WouldSweep { rows: 7, of_rows: 9 },
        SourceRefusal::NoReconcile,
    ];
    golden.message("source_refusals", &refusals.map(Refusal::Source));
    let report = SourceReport { rows: 1, outdated: 2, strays: 3, finished: true, epoch: 4, ..SourceReport::default() };
    golden.message("source_changed", &Outcome::SourceChanged(report));
    let current =
        SourceChange::Current { session: SourceLeaseToken { epoch: 3, holder: "one".into() }, time: TimestampMs(77) };
    let limit = SilenceLimit {
        source: SourceName::new("crm").unwrap(),
        relations: Vec::new(),
        max_silence_ms: 5_000,
        counted_from: TimestampMs(77),
        resumed_at: Revision::new(9),
    };
    golden.message("source_silence", &(SourceChange::SetMaxSilence { max_silence_ms: 5_000 }, current, limit));
    let session = SourceLeaseToken { epoch: 3, holder: "one".into() };
    let changes = (
        SourceChange::ChooseMaxSilence { session: session.clone(), max_silence_ms: 5_000 },
        SourceChange::ClearMaxSilence,
        SourceChange::CurrentInReconcile { session, time: TimestampMs(77) },
    );
    let choice = quorate_state_machine::SilenceChoice { chosen_ms: 5_000, is_overridden: true };
    golden.message("source_silence_choice", &(changes, choice));
}

/// The requests and replies of `Points`.
pub(super) fn point_messages(golden: &mut Golden) {
    let store = StoreId::new(2);
    let at = Revision::new(6);
    let timeout = Duration::from_millis(900);
    let requests = [
        PointRequest::Renew(vec![Renewal { instance: 7, registered_at: at, confirmed: 9 }]),
        PointRequest::Await { store, at, timeout },
        PointRequest::Confirm(vec![(store, at)]),
        PointRequest::Survey(store),
        PointRequest::End { store, instance: 7 },
        PointRequest::Applied { at, timeout },
    ];
    golden.message("point_requests", &requests);
    let renewed = vec![RenewalResult::Granted, RenewalResult::Evicted, RenewalResult::NotNow];
    golden.message::<RenewalResults>("renew_reply", &Ok(renewed));
    golden.message::<MissingPoints>("await_reply", &Ok(vec![7]));
    golden.message("confirm_reply", &Confirmations { points: vec![(7, 9)], complete: true });
    let state = PointState { confirmed: 9, lease_left: timeout, node: NodeId(3) };
    golden.message::<PointStates>("survey_reply", &Ok(vec![(7, state)]));
    golden.message::<LeaseRemainder>("end_reply", &Ok(timeout));
    golden.message("applied_reply", &true);
    golden.message(
        "point_report_requests",
        &[PointRequest::Silence { node_id: NodeId(3), at }, PointRequest::InShadowMode],
    );
    golden.message::<NodeSilence>("silence_reply", &Ok(timeout));
    golden.message("shadows_reply", &vec![7_u64]);
    golden.message("clock_jumps_request", &PointRequest::ClockJumps);
    golden.message("clock_jumps_reply", &vec![(7_u64, -2_i64)]);
    let of_nodes =
        [PointRequest::RequireIfStale { at, ceiling: timeout }, PointRequest::Stopped { process: 7, term: 3 }];
    golden.message("unserving_node_requests", &of_nodes);
}
