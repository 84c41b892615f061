//! Tests schema versions other than the active one: a version is kept, released, rolled out and withdrawn, each by one
//! entry.

use quorate_core::model::{RolloutBy, RolloutShare, SchemaVersionId};

use super::*;
use crate::{ChangeReleases, ReleaseChange, StartRollout};

fn text(number: u8) -> String {
    format!("definition user {{}} definition group{number} {{}}")
}

/// The version that the entry at `index` wrote.
fn version(index: u64, number: u8) -> SchemaVersionId {
    SchemaVersionId::new(Revision::new(index), &text(number))
}

fn change(change: ReleaseChange) -> CommandBody {
    CommandBody::ChangeReleases(ChangeReleases { store: STORE, change })
}

pub(super) fn keep(number: u8) -> CommandBody {
    change(ReleaseChange::Keep { text: text(number) })
}

/// The same schema, kept under a key.
pub(super) fn once(change: &mut ChangeReleases, named: Option<KeyedRequest>) {
    let ReleaseChange::Keep { text } = &change.change else { return };
    let text = text.clone();
    if let Some(request) = named {
        change.change = ReleaseChange::KeepOnce { text, request };
    }
}

pub(super) fn release(index: u64, number: u8) -> CommandBody {
    change(ReleaseChange::Release { version: version(index, number), text: Some(text(number)) })
}

pub(super) fn retire(index: u64, number: u8) -> CommandBody {
    change(ReleaseChange::Retire { version: version(index, number) })
}

pub(super) fn start(index: u64, number: u8, replaces: u64, orphan_guards: Vec<TupleFilter>) -> CommandBody {
    change(ReleaseChange::StartRollout(StartRollout {
        version: version(index, number),
        by: RolloutBy::Subject,
        share: RolloutShare::NONE,
        replaces: Some(Revision::new(replaces)),
        orphan_guards,
        validated_at: Revision::ZERO,
        expired_by: TimestampMs(0),
    }))
}

pub(super) fn end(index: u64, number: u8, in_force: bool) -> CommandBody {
    let version = version(index, number);
    change(if in_force { ReleaseChange::FinishRollout { version } } else { ReleaseChange::StopRollout { version } })
}

#[test]
fn a_version_is_kept_released_and_taken_back() {
    let kept = |version| Outcome::SchemaKept { version };
    let refused = Outcome::Refused;
    let cases = [
        (schema(None, vec![]), Outcome::Done),
        (keep(1), refused(Refusal::WrongLevel { current: FeatureLevel::FIRST })),
        (raise(5, &[]), Outcome::Done),
        (keep(1), kept(version(4, 1))),
        (keep(1), kept(version(4, 1))),
        (keep(2), kept(version(6, 2))),
        (release(4, 1), Outcome::Done),
        (release(4, 1), Outcome::Done),
        (retire(4, 1), Outcome::Done),
        (retire(4, 1), refused(Refusal::UnknownVersion)),
        (change(ReleaseChange::Release { version: version(4, 1), text: None }), refused(Refusal::UnknownVersion)),
        (
            change(ReleaseChange::Release { version: version(4, 1), text: Some(text(9)) }),
            refused(Refusal::UnknownVersion),
        ),
        (release(4, 1), Outcome::Done),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);

    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let store = Arc::new(MemoryStore::new());
    apply(&store, &log, log.len());
    let view = store.view(STORE, store.applied()).unwrap();
    let releases = view.metadata().releases().unwrap().expect("there are some");
    let kept: Vec<_> = releases.kept.iter().map(|it| (it.id, it.kept_at.index(), it.released)).collect();
    assert_eq!(kept, [(version(6, 2), 6, false), (version(4, 1), 13, true)]);
    assert!(releases.retired.is_empty(), "it is released again");
    let earlier = store.view(STORE, Revision::new(9)).unwrap().metadata().releases().unwrap().expect("there are some");
    assert_eq!(earlier.retired(version(4, 1)).map(|retired| retired.retired_at.index()), Some(9));
    assert_eq!(&*view.metadata().kept_schema(Revision::new(13)).unwrap().expect("kept").text, text(1));
}

/// A repetition does not keep a version again that was retired in between.
#[test]
fn a_candidate_is_kept_once_under_its_key() {
    let named = |number: u8, digest: u8| {
        let request = KeyedRequest { key: IdempotencyKey::new("k").unwrap(), digest: [digest; 32] };
        change(ReleaseChange::KeepOnce { text: text(number), request })
    };
    let bodies = [raise(6, &[]), named(1, 1), raise(7, &[]), named(1, 1), retire(4, 1), named(1, 1), named(2, 2)];
    let kept = Outcome::SchemaKept { version: version(4, 1) };
    let expected = [
        Outcome::Done,
        Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(6) }),
        Outcome::Done,
        kept.clone(),
        Outcome::Done,
        kept,
        Outcome::Refused(Refusal::KeyReused),
    ];
    assert_eq!(outcomes(bodies.to_vec()), expected);
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let store = Arc::new(MemoryStore::new());
    assert_eq!(apply(&store, &log, 2).iter().filter(|it| it.repeated).count(), 1);
    let releases = store.view(STORE, store.applied()).unwrap().metadata().releases().unwrap().expect("there are some");
    assert!(releases.kept.is_empty(), "{releases:?}");
}

#[test]
fn a_rollout_asks_more_of_writes_and_ends_in_force_or_without_a_trace() {
    use UpdateKind::Touch;
    let refused = Outcome::Refused;
    let changed = |current| refused(Refusal::SchemaChanged { current: Some(Revision::new(current)) });
    let under_way = || refused(Refusal::RolloutUnderWay { version: version(3, 1) });
    let cases = [
        (schema(None, vec![]), Outcome::Done),
        (raise(5, &[]), Outcome::Done),
        (keep(1), Outcome::SchemaKept { version: version(3, 1) }),
        (write(1, vec![], vec![(Touch, key(1, 1))]), Outcome::Done),
        (start(3, 1, 1, vec![on_document(1)]), refused(Refusal::WouldOrphan { position: 0, example: key(1, 1) })),
        (start(3, 2, 1, vec![]), refused(Refusal::UnknownVersion)),
        (end(3, 1, false), refused(Refusal::NoRollout)),
        (start(3, 1, 1, vec![on_document(2)]), Outcome::Done),
        // A write that was validated only against the active schema must be validated again.
        (write(1, vec![], vec![(Touch, key(1, 2))]), changed(8)),
        (write(8, vec![], vec![(Touch, key(1, 2))]), Outcome::Done),
        (schema(Some(1), vec![]), changed(8)),
        (schema(Some(8), vec![]), under_way()),
        (retire(3, 1), under_way()),
        (start(3, 1, 8, vec![]), under_way()),
        (end(3, 1, false), Outcome::Done),
        (write(8, vec![], vec![(Touch, key(1, 3))]), Outcome::Done),
        (start(3, 1, 8, vec![]), Outcome::Done),
        (end(3, 2, true), refused(Refusal::NoRollout)),
        (end(3, 1, true), Outcome::Done),
        (write(17, vec![], vec![(Touch, key(1, 4))]), changed(19)),
        (write(19, vec![], vec![(Touch, key(1, 4))]), Outcome::Done),
        (schema(Some(19), vec![]), Outcome::Done),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(outcomes(bodies.clone()), expected);

    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    let store = Arc::new(MemoryStore::new());
    apply(&store, &log, 4);
    let schema = store.view(STORE, Revision::new(19)).unwrap().metadata().schema().unwrap().expect("there is one");
    assert_eq!((schema.id(), schema.revision.index()), (version(3, 1), 19), "it keeps its name");
}
