//! Tests the cluster keys in the state: what a removal and the deletion of a store leave, however the entries are batched.

use quorate_core::model::{Author, ClusterKey, ClusterKeyRecord, ClusterKeyScope, StoreUlid, WriteRecord};

use super::stores::{create as create_store, remove as delete_store};
use super::*;
use crate::codec::encode;
use crate::{AuthoredChange, ChangeKeys, ClusterKeys, KeyChange, KeyRefusal, KeySelection};

fn ulid(number: u8) -> StoreUlid {
    StoreUlid::new(TimestampMs(1), number.into())
}

fn cluster_key(name: &str, secret: u8, stores: &[u8]) -> ClusterKey {
    ClusterKey {
        name: name.to_owned(),
        hash: [secret; 32],
        scopes: [("read".to_owned(), ClusterKeyScope::default())].into(),
        stores: (!stores.is_empty()).then(|| stores.iter().copied().map(ulid).collect()),
        ..ClusterKey::default()
    }
}

fn create_key(name: &str, secret: u8, stores: &[u8]) -> CommandBody {
    ChangeKeys { change: KeyChange::Create(Box::new(cluster_key(name, secret, stores))), request: None }.into()
}

fn remove_key(name: &str) -> CommandBody {
    ChangeKeys { change: KeyChange::Remove { name: name.to_owned() }, request: None }.into()
}

/// A command by the key that the entry `id` created.
fn by_key(name: &str, id: u64) -> CommandBody {
    let author = Author { key: name.to_owned(), cluster_key: Some(Revision::new(id)), ..Author::default() };
    CommandBody::Authored(AuthoredChange { author, change: Box::new(CommandBody::OpenCluster) })
}

#[test]
fn a_key_that_is_gone_writes_nothing_and_a_removed_secret_never_returns() {
    let refused = |refusal| Outcome::Refused(Refusal::ClusterKey(refusal));
    let cases = [
        (create_key("app", 1, &[]), Outcome::Refused(Refusal::WrongLevel { current: crate::FeatureLevel::FIRST })),
        (raise(17, &[]), Outcome::Done),
        (create_key("app", 1, &[]), Outcome::Done),
        (create_key("app", 1, &[]), refused(KeyRefusal::Exists)),
        (create_key("app", 2, &[]), refused(KeyRefusal::NameTaken)),
        (create_key("other", 1, &[]), refused(KeyRefusal::SecretTaken)),
        (by_key("app", 3), Outcome::Done),
        (remove_key("app"), Outcome::Done),
        (by_key("app", 3), refused(KeyRefusal::AuthorRemoved)),
        (remove_key("app"), refused(KeyRefusal::Unknown)),
        (create_key("app", 1, &[]), refused(KeyRefusal::SecretRemoved)),
        (create_key("app", 2, &[]), Outcome::Done),
        (by_key("app", 3), refused(KeyRefusal::AuthorRemoved)),
        (create_key("one", 3, &[1]), Outcome::Refused(Refusal::UnknownStore)),
        (create_store(1, "acme"), Outcome::StoreCreated { store: StoreId::new(2) }),
        (create_store(2, "beta"), Outcome::StoreCreated { store: StoreId::new(3) }),
        (create_key("both", 4, &[1, 2]), Outcome::Done),
        (create_key("one", 3, &[1]), Outcome::Done),
        (create_key("brief", 5, &[1]), Outcome::Done),
        (remove_key("brief"), Outcome::Done),
        (delete_store(1), Outcome::Done),
        (by_key("one", 18), refused(KeyRefusal::AuthorRemoved)),
        (by_key("both", 17), Outcome::Done),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    let log: Vec<_> = bodies.into_iter().zip(1..).map(|(body, index)| entry(index, body)).collect();
    for cut in [1, log.len()] {
        let (_dir, store) = rocks();
        assert_eq!(outcomes_of(apply(&store, &log, cut)), expected);
        let keys = ClusterKeys(&*store);
        assert_eq!(keys.names(KeySelection::All, "", 9).unwrap(), ["app", "both"]);
        assert_eq!(keys.names(KeySelection::All, "app", 9).unwrap(), ["both"]);
        assert_eq!(keys.names(KeySelection::OfStore(ulid(1)), "", 9).unwrap(), [""; 0]);
        assert_eq!(keys.with_hash(&[4; 32]).unwrap().map(|record| record.key), Some(cluster_key("both", 4, &[2])));
        assert_eq!([1, 3, 5].map(|secret| keys.with_hash(&[secret; 32]).unwrap()), [None, None, None]);
        let summary = keys.summary().unwrap();
        assert_eq!((summary.count, summary.last_removal), (2, Revision::new(21)));
    }
}

#[test]
fn cluster_keys_keep_their_bytes() {
    let text = |text: &str| [&(text.len() as u64).to_le_bytes()[..], text.as_bytes()].concat();
    let key = [&text("a")[..], &[7; 32], &1_u64.to_le_bytes(), &text("read"), &[0; 4], &[0; 7]].concat();
    assert_eq!(encode(&create_key("a", 7, &[])), [&b"\x02\x23\0\0\0\0\0\0\0"[..], &key, &[0]].concat());
    assert_eq!(encode(&remove_key("a")), [&b"\x02\x23\0\0\0\x01\0\0\0"[..], &text("a"), &[0]].concat());
    assert_eq!(encode(&Refusal::ClusterKey(KeyRefusal::TooMany)), b"\x02\x23\0\0\0\x06\0\0\0");

    let author = by_key("k", 4).author().cloned().unwrap();
    let extended = [&text("\0")[..], &text("k"), &text(""), &[0; 8], &[1], &4_u64.to_le_bytes(), &[0; 2]].concat();
    let created = WriteRecord { time: TimestampMs(6), author };
    let record = ClusterKeyRecord { key: cluster_key("a", 7, &[]), id: Revision::new(5), created };
    assert_eq!(encode(&record), [&[2][..], &key, &5_u64.to_le_bytes(), &6_u64.to_le_bytes(), &extended].concat());
}
