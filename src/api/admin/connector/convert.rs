//! Converts between the messages of `quorate.v1.ConnectorService` and the types of the service layer. A *source* is a
//! database, topic or file whose rows a connector turns into relationships.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::Timestamp;
use quorate_convert::{from_timestamp, from_tuple, to_tuple};
use quorate_core::caveat::ValueType;
use quorate_core::model::{
    Error, ErrorCode, IdEscaping, Language, ObjectId, RelationName, RowName, RowVersion, SourceFindings, SourceName,
    TimestampMs, TypeName, TypeRelation, millis, needs_escape,
};
use quorate_core::schema::AccessEffect;
use quorate_service::{
    Call, Ingest, IngestResult, JobMark, JobStatus, ListedSource, OpenRequest, OpenResult, Phase, ReadRows,
    ReconcileReason, Row, RowChange, RowPage, RowRemainder, RowRemainders, RowState, RowUpdate, SourceBound,
    SourceCounts, SourceLeaseToken, SourceProgress, SweepAnswer, SweepRequest,
};
use quorate_wire::authzed::v1::Relationship;
use quorate_wire::quorate::v1 as wire;

use super::super::jobs::from_job;

/// The default and maximum number of rows in one answer.
const PAGE: usize = 1_000;
const LARGEST_PAGE: usize = 10_000;
/// A page ends with the row that reaches this size, well below the 16 MiB that clients accept.
const PAGE_BYTES: usize = 8 << 20;

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
}

/// Converts the relations of a source in a store of this language.
pub(super) fn to_relations(
    language: Language,
    relations: Vec<wire::SourceRelation>,
) -> Result<BTreeSet<TypeRelation>, Error> {
    let relation = |wire::SourceRelation { object_type, relation }: wire::SourceRelation| {
        let object_type = TypeName::of(language, &object_type)?;
        Ok(TypeRelation { object_type, relation: RelationName::of(language, &relation)? })
    };
    relations.into_iter().map(relation).collect()
}

pub(super) fn to_session(epoch: u64, holder: String) -> SourceLeaseToken {
    SourceLeaseToken { epoch, holder }
}

pub(super) fn from_session(SourceLeaseToken { epoch, holder }: SourceLeaseToken) -> wire::SourceLost {
    wire::SourceLost { epoch, holder }
}

/// Converts a time; `None` if it is before 1970.
fn to_time(time: Timestamp) -> Option<TimestampMs> {
    let millis = i128::from(time.seconds) * 1000 + i128::from(time.nanos / 1_000_000);
    u64::try_from(millis).ok().map(TimestampMs)
}

pub(super) fn to_open(
    language: Language,
    source: SourceName,
    request: wire::OpenSourceRequest,
) -> Result<OpenRequest, Error> {
    let wire::OpenSourceRequest { source: _, holder, mapping, lineage, relations, hold_ms, take_over } = request;
    let relations = to_relations(language, relations)?;
    Ok(OpenRequest { source, holder, mapping, lineage, relations, hold_ms: hold_ms.into(), take_over })
}

pub(super) fn from_opened(opened: OpenResult, stages_jobs: bool, job: Option<JobStatus>) -> wire::OpenSourceResponse {
    use wire::open_source_response::Result as Answer;
    let result = match opened {
        OpenResult::Yes { epoch, position, phase, reasons, counts, effects } => Answer::Opened(wire::SourceOpened {
            epoch,
            position,
            phase: from_phase(phase).into(),
            reasons: from_reasons(&reasons),
            counts: Some(from_counts(counts)),
            effects: effects.into_iter().map(from_effect).collect(),
            stages_jobs,
            job: job.map(from_job),
        }),
        OpenResult::HeldBy { holder, lapses_in } => {
            let lapses_in_ms = millis(lapses_in);
            Answer::Held(wire::SourceHeld { holder, lapses_in_ms })
        }
    };
    wire::OpenSourceResponse { result: Some(result) }
}

fn from_effect((relation, effect): (TypeRelation, AccessEffect)) -> wire::RelationEffect {
    let relation =
        wire::SourceRelation { object_type: relation.object_type.into(), relation: relation.relation.into() };
    wire::RelationEffect { relation: Some(relation), grants: effect.grants, restricts: effect.restricts }
}

fn from_phase(phase: Phase) -> wire::ReconcilePhase {
    match phase {
        Phase::Idle => wire::ReconcilePhase::None,
        Phase::Due => wire::ReconcilePhase::Due,
        Phase::Sending => wire::ReconcilePhase::Sending,
        Phase::Sweeping => wire::ReconcilePhase::Sweeping,
    }
}

fn from_reasons(reasons: &BTreeSet<ReconcileReason>) -> Vec<i32> {
    let reason = |reason: &ReconcileReason| match reason {
        ReconcileReason::New => wire::ReconcileReason::New.into(),
        ReconcileReason::MappingChanged => wire::ReconcileReason::MappingChanged.into(),
        ReconcileReason::SourceChanged => wire::ReconcileReason::SourceChanged.into(),
        ReconcileReason::ClusterRestored => wire::ReconcileReason::ClusterRestored.into(),
    };
    reasons.iter().map(reason).collect()
}

fn from_counts(counts: SourceCounts) -> wire::SourceCounts {
    wire::SourceCounts {
        applied: counts.applied,
        parked: counts.unaccepted + counts.waiting,
        dead: counts.failed,
        retries: counts.retried,
        tombstones: counts.gone,
    }
}

fn from_findings(findings: SourceFindings) -> wire::SourceFindings {
    let SourceFindings { compared_at, compared_rows, differences, unconfirmed, incomplete } = findings;
    wire::SourceFindings {
        compared_at: (compared_at > 0).then(|| from_timestamp(TimestampMs(compared_at))),
        compared_rows,
        differences,
        unconfirmed,
        incomplete,
    }
}

pub(super) fn from_source(source: ListedSource) -> wire::Source {
    let ListedSource { job, name, state, is_held, silence_limit, silence_choice, is_unavailable, zookie } = source;
    let relation = |TypeRelation { object_type, relation }: &TypeRelation| wire::SourceRelation {
        object_type: object_type.to_string(),
        relation: relation.to_string(),
    };
    let relations = state.relations.iter().filter(|owned| !owned.leaving);
    let findings = from_findings(state.findings());
    wire::Source {
        name: name.to_string(),
        relations: relations.map(|owned| relation(&owned.relation)).collect(),
        holder: state.session.holder,
        mapping: state.mapping,
        lineage: state.source_lineage,
        epoch: state.session.epoch,
        held_until: Some(from_timestamp(state.lapses_at)),
        findings: Some(findings),
        position: state.position,
        progress: Some(wire::SourceProgress {
            position: state.progress.position,
            committed_at: state.progress.committed_at.map(from_timestamp),
            behind: state.progress.behind,
            trouble: state.progress.trouble,
        }),
        heard_at: Some(from_timestamp(state.heard_at)),
        phase: from_phase(state.phase).into(),
        reasons: from_reasons(&state.reasons),
        counts: Some(from_counts(state.counts)),
        zookie: zookie.encode(),
        removing: state.removal_keeps_relationships.is_some(),
        held: is_held,
        confirmed: state.confirmed,
        max_silence_ms: silence_limit.as_ref().map_or(0, |limit| limit.max_silence_ms),
        unavailable_at: silence_limit.map(|limit| from_timestamp(limit.deadline())),
        unavailable: is_unavailable,
        max_silence_overridden: silence_choice.is_overridden,
        chosen_max_silence_ms: silence_choice.chosen_ms,
        job: job.map(from_job),
    }
}

pub(super) fn to_mark(mark: i32) -> Result<JobMark, Error> {
    Ok(match wire::JobMark::try_from(mark).map_err(|_| invalid(format!("the mark {mark} of a job is unknown")))? {
        wire::JobMark::Unspecified => JobMark::None,
        wire::JobMark::Continues => JobMark::Continues,
        wire::JobMark::Reloads => JobMark::Reloads,
        wire::JobMark::Beside => JobMark::Beside,
        wire::JobMark::Ends => JobMark::Ends,
    })
}

/// Converts rows to the change that is proposed. The services add the schema against which they validate the rows.
pub(super) fn to_ingest(
    call: Call,
    source: SourceName,
    request: wire::IngestRequest,
) -> Result<(Ingest, RowRemainders), Error> {
    let wire::IngestRequest { epoch, holder, from, to, changes, progress, complete_to, settled_below, .. } = request;
    let progress = progress.map(|progress| SourceProgress {
        position: progress.position,
        committed_at: progress.committed_at.and_then(to_time),
        behind: progress.behind,
        trouble: progress.trouble,
    });
    let mut remainders = RowRemainders::default();
    let changes = changes.into_iter().map(|change| to_change(call.language, change, &mut remainders));
    let changes = changes.collect::<Result<_, Error>>()?;
    let ingest = Ingest {
        store: call.store,
        source,
        session: to_session(epoch, holder),
        schema_revision: None,
        from,
        to,
        changes,
        progress,
        complete_to,
        settled_below,
    };
    Ok((ingest, remainders))
}

/// Converts a change of a row, and adds what is known of a failed one to `remainders`. A malformed relationship is an
/// error of its row only, and does not stop other rows.
fn to_change(language: Language, change: wire::RowChange, remainders: &mut RowRemainders) -> Result<RowChange, Error> {
    use wire::row_change::Change;
    let row = RowName::new(&change.table, &change.key)?;
    let mut remainder = RowRemainder { was_read: true, ..RowRemainder::default() };
    let state = match change.change {
        Some(Change::Gives(wire::RowGives { relationships, failure, unknown })) => {
            remainder.lacks_marks = unknown.is_none() && !failure.is_empty();
            add_marks(language, unknown, &mut remainder);
            match add_relationships(language, relationships, &mut remainder) {
                Some(error) => RowUpdate::Fails { reason: error.message },
                None if failure.is_empty() => RowUpdate::Gives(std::mem::take(&mut remainder.made)),
                None => RowUpdate::FailsInPart { given: std::mem::take(&mut remainder.made), reason: failure },
            }
        }
        Some(Change::Gone(wire::RowGone {})) => RowUpdate::Gone,
        Some(Change::Waits(wire::RowWaits { reason, unknown })) => {
            add_marks(language, unknown, &mut remainder);
            RowUpdate::Waits { reason }
        }
        Some(Change::Fails(wire::RowFails { reason, relationships, uncertain, was_read, unknown })) => {
            remainder.lacks_marks = unknown.is_none();
            add_marks(language, unknown, &mut remainder);
            add_relationships(language, uncertain, &mut remainder);
            remainder.uncertain.append(&mut remainder.made);
            add_relationships(language, relationships, &mut remainder);
            remainder.was_read = was_read;
            RowUpdate::Fails { reason }
        }
        None => return Err(invalid(format!("the change of the row {row} is empty; set one of its fields"))),
    };
    if matches!(state, RowUpdate::Fails { .. }) || remainder.lacks_marks || !remainder.marks.is_empty() {
        remainders.insert(row.clone(), remainder);
    }
    let version = RowVersion { number: change.version, part: change.part };
    Ok(RowChange { row, version, state, content: change.content })
}

fn add_marks(language: Language, unknown: Option<wire::UnknownValues>, remainder: &mut RowRemainder) {
    let marks = unknown.into_iter().flat_map(|unknown| unknown.marks);
    remainder.marks.extend(marks.filter_map(|mut mark| {
        escape_invalid_ids(language, &mut mark);
        to_tuple(language, Some(mark)).ok()
    }));
}

/// Escapes the ids that a store of this language cannot hold, and returns the error that fails the row. The row then keeps its
/// restrictions under the ids by which gateways and AuthZEN ask. A connector that may not read the schema cannot tell such ids.
fn escape_invalid_ids(language: Language, relationship: &mut Relationship) -> Option<Error> {
    let subject = relationship.subject.as_mut().and_then(|subject| subject.object.as_mut());
    let subject =
        subject.filter(|it| it.object_id != ObjectId::WILDCARD && ValueType::of_name(&it.object_type).is_none());
    let mut first = None;
    for id in relationship.resource.as_mut().into_iter().chain(subject).map(|object| &mut object.object_id) {
        if needs_escape(id)
            && let Err(error) = ObjectId::of(language, id)
        {
            first.get_or_insert_with(|| Error::from(error));
            *id = IdEscaping::Full.escape(id);
        }
    }
    first
}

/// The mark for a relationship, if its subject may be the value of an attribute.
fn mark_of(relationship: &Relationship) -> Option<Relationship> {
    ValueType::of_name(&relationship.subject.as_ref()?.object.as_ref()?.object_type)?;
    let mut mark = Relationship { optional_caveat: None, optional_expires_at: None, ..relationship.clone() };
    ValueType::UNKNOWN_ID.clone_into(&mut mark.subject.as_mut()?.object.as_mut()?.object_id);
    Some(mark)
}

/// Adds relationships as made, with invalid ids escaped; malformed ones as uncertain if their names are valid, or else as marks.
/// Returns the first error.
fn add_relationships(
    language: Language,
    relationships: Vec<Relationship>,
    remainder: &mut RowRemainder,
) -> Option<Error> {
    let mut first = None;
    for mut relationship in relationships {
        first = first.or(escape_invalid_ids(language, &mut relationship));
        let is_qualified = relationship.optional_caveat.is_some() || relationship.optional_expires_at.is_some();
        let bare = is_qualified.then(|| Relationship {
            optional_caveat: None,
            optional_expires_at: None,
            ..relationship.clone()
        });
        let mark = mark_of(&relationship);
        match to_tuple(language, Some(relationship)) {
            Ok(tuple) => remainder.made.push(tuple),
            Err(error) => {
                match bare.and_then(|bare| to_tuple(language, Some(bare)).ok()) {
                    Some(bare) => remainder.uncertain.push(bare),
                    None => remainder.marks.extend(mark.and_then(|mark| to_tuple(language, Some(mark)).ok())),
                }
                first.get_or_insert(error);
            }
        }
    }
    first
}

pub(super) fn from_ingested(
    ingested: IngestResult,
    cluster_time: Option<TimestampMs>,
    max_silence_accepted: bool,
    stages_jobs: bool,
) -> wire::IngestResponse {
    use wire::ingest_response::Result as Answer;
    let result = match ingested {
        IngestResult::Stored { zookie, repeated, outdated, counts, job } => {
            let counts = Some(from_counts(counts));
            let cluster_time_ms = cluster_time.map_or(0, |time| time.0);
            Answer::Stored(wire::IngestStored {
                zookie: zookie.encode(),
                repeated,
                outdated,
                counts,
                cluster_time_ms,
                max_silence_accepted,
                job: job.map(from_job),
                stages_jobs,
            })
        }
        IngestResult::Elsewhere(position) => Answer::Elsewhere(wire::IngestElsewhere { position }),
        IngestResult::Lost(session) => Answer::Lost(from_session(session)),
        IngestResult::Publishing => {
            let message = "the source's job is still being published".to_owned();
            Answer::Pause(wire::IngestPause { what: "publishing".to_owned(), limit: 0, message })
        }
        IngestResult::Full { what, limit } => Answer::Pause(from_full(what, limit)),
        IngestResult::ReconcileDue(reasons) => {
            Answer::Reconcile(wire::ReconcileDue { reasons: from_reasons(&reasons) })
        }
    };
    wire::IngestResponse { result: Some(result) }
}

fn from_full(what: SourceBound, limit: u64) -> wire::IngestPause {
    let (what, message) = match what {
        SourceBound::Parked => (
            "parked",
            format!("{limit} rows wait for the schema or for other rows; list them, and add what is missing"),
        ),
        SourceBound::Dead => {
            ("dead", format!("{limit} rows failed; list them, correct the mapping or the rows, and retry them"))
        }
        SourceBound::Tombstones => (
            "tombstones",
            format!(
                "{limit} deleted rows are remembered, since the source may repeat older changes of them; if one transaction \
                 deleted so many, have the connector read all rows again"
            ),
        ),
    };
    wire::IngestPause { what: what.to_owned(), limit, message }
}

pub(super) fn to_sweep(source: SourceName, request: wire::SweepRequest) -> SweepRequest {
    let wire::SweepRequest { source: _, epoch, holder, version, share, confirmed, cursor, incomplete, job_continues } =
        request;
    SweepRequest {
        source,
        session: to_session(epoch, holder),
        version,
        share,
        confirmed,
        cursor,
        incomplete,
        job_continues,
    }
}

pub(super) fn from_sweep(answer: SweepAnswer) -> wire::SweepResponse {
    use wire::sweep_response::Result as Answer;
    let result = match answer {
        SweepAnswer::Swept(swept) => Answer::Swept(swept),
        SweepAnswer::Lost(session) => Answer::Lost(from_session(session)),
        SweepAnswer::Asks(asks) => Answer::Asks(asks),
    };
    wire::SweepResponse { result: Some(result) }
}

pub(super) fn to_read(source: SourceName, request: wire::ReadSourceRowsRequest) -> Result<ReadRows, Error> {
    let wire::ReadSourceRowsRequest { source: _, only_unapplied, table, keys, cursor, limit } = request;
    let limit = if limit == 0 { PAGE } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    if limit > LARGEST_PAGE {
        return Err(invalid(format!("limit is {limit}; use at most {LARGEST_PAGE}")));
    }
    let named = keys.iter().map(|key| RowName::new(&table, key)).collect::<Result<Vec<_>, Error>>()?;
    let after = match cursor.as_slice() {
        [] => None,
        cursor => {
            let after = std::str::from_utf8(cursor).ok().and_then(RowName::kept);
            const MESSAGE: &str = "the cursor is not one of a list of rows; use the one from the last answer";
            Some(after.ok_or_else(|| Error::new(ErrorCode::InvalidCursor, MESSAGE))?)
        }
    };
    let table = if table.is_empty() { None } else { Some(table) };
    Ok(ReadRows { source, only_unapplied, table, named, after, limit })
}

/// Rows that were requested by their keys have no cursor, so their page stays whole.
pub(super) fn from_page(page: RowPage, is_by_keys: bool) -> wire::ReadSourceRowsResponse {
    let RowPage { rows: found, mut more, position, confirmed, max_silence_ms } = page;
    let (mut rows, mut bytes, mut last) = (Vec::with_capacity(found.len()), 0, None);
    for (name, row) in found {
        if bytes >= PAGE_BYTES && !is_by_keys {
            more = true;
            break;
        }
        let row = from_row(&name, row);
        bytes += row.encoded_len();
        rows.push(row);
        last = Some(name);
    }
    let cursor = last.filter(|_| more).map(|name| name.as_str().as_bytes().to_vec()).unwrap_or_default();
    wire::ReadSourceRowsResponse { rows, cursor, position, confirmed, max_silence_ms }
}

fn from_row(name: &RowName, row: Row) -> wire::SourceRow {
    let Row { round: _, version, state, content } = row;
    let (shown, tuples, why) = match state {
        RowState::Applied(tuples) => (wire::RowState::Applied, tuples, None),
        RowState::Unaccepted { tuples, reason, since, .. } => {
            (wire::RowState::ParkedForSchema, tuples, Some((reason, since)))
        }
        RowState::Waits { reason, since } => (wire::RowState::Parked, Vec::new(), Some((reason, since))),
        RowState::Failed { given, reason, since } => (wire::RowState::Dead, given, Some((reason, since))),
        RowState::Retried { given, reason, since } => (wire::RowState::Retry, given, Some((reason, since))),
        RowState::Gone { since } => (wire::RowState::Unspecified, Vec::new(), Some((String::new(), since))),
    };
    let (reason, since) = why.map_or((String::new(), None), |(reason, since)| (reason, Some(from_timestamp(since))));
    wire::SourceRow {
        table: name.table().to_owned(),
        key: name.key().to_owned(),
        version: version.number,
        part: version.part,
        state: shown.into(),
        reason,
        since,
        relationships: tuples.iter().map(from_tuple).collect(),
        content,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_large_rows_ends_early_with_the_cursor_of_its_last_row() {
        let row = |number: usize| {
            let (version, state) = (RowVersion { number: 1, part: 0 }, RowState::Applied(Vec::new()));
            let name = RowName::new("t", &format!("{number:04}")).expect("valid");
            (name, Row { round: 0, version, state, content: vec![b'x'; 16 << 10] })
        };
        for (count, is_by_keys, expected) in [(500, false, 500), (1_000, false, 512), (1_000, true, 1_000)] {
            let rows = (0..count).map(row).collect();
            let found = RowPage { rows, more: false, position: Vec::new(), confirmed: false, max_silence_ms: 0 };
            let page = from_page(found, is_by_keys);
            let cursor = if expected < count { row(expected - 1).0.as_str().as_bytes().to_vec() } else { Vec::new() };
            assert_eq!((page.rows.len(), page.cursor), (expected, cursor));
        }
    }
}
