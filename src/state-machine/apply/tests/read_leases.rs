//! Tests the table of read lease holders: which nodes may register, and that a holder is removed only by its own
//! release, or by an eviction (the leader's record that the lease has ended) of the right Raft term.

use super::feature_level::{members, set_locality};
use super::*;
use crate::{ChangeReadLeases, HolderTable};

fn regions(names: &[&str]) -> CommandBody {
    ChangeReadLeases::SetRegions { regions: names.iter().map(|name| LocalityName::new(name).unwrap()).collect() }.into()
}

fn register(instance: u64, node_id: u64) -> CommandBody {
    ChangeReadLeases::Register { instance, node_id: NodeId(node_id), process: 9 }.into()
}

fn evict(instance: u64, registered_at: u64, term: u64) -> CommandBody {
    ChangeReadLeases::Evict { instance, registered_at: Revision::new(registered_at), term }.into()
}

/// Three members at `level`, of which the last two are far away.
fn cluster(level: u32) -> Vec<Entry> {
    let bodies = [raise(level, &[1, 2, 3]), set_locality(1, "home"), set_locality(2, "far"), set_locality(3, "far")];
    [members(1, &[1, 2, 3])].into_iter().chain((2..).zip(bodies).map(|(index, body)| entry(index, body))).collect()
}

#[test]
fn a_holder_outlasts_its_region_its_membership_and_the_setting() {
    let refused = Outcome::Refused;
    let steps = [
        (entry(6, register(20, 2)), refused(Refusal::MembersChanged), &[][..]),
        (entry(7, regions(&["far"])), Outcome::Done, &[]),
        (entry(8, register(10, 1)), refused(Refusal::MembersChanged), &[]),
        (entry(9, register(20, 2)), Outcome::Done, &[20]),
        (entry(10, register(20, 3)), refused(Refusal::PointTaken), &[20]),
        (entry(11, register(30, 3)), Outcome::Done, &[20, 30]),
        (entry(12, set_locality(2, "home")), Outcome::Done, &[20, 30]),
        (members(13, &[1, 2]), Outcome::Done, &[20, 30]),
        (entry(14, register(31, 3)), refused(Refusal::MembersChanged), &[20, 30]),
        (entry(15, regions(&[])), Outcome::Done, &[20, 30]),
        (entry(16, evict(30, 11, 7)), refused(Refusal::TermPassed), &[20, 30]),
        (entry(17, evict(30, 9, 1)), Outcome::Done, &[20, 30]),
        (entry(18, evict(30, 11, 1)), Outcome::Done, &[20]),
        (entry(19, ChangeReadLeases::Release { instance: 20 }.into()), Outcome::Done, &[]),
    ];
    let memory = Arc::new(MemoryStore::new());
    let mut log = cluster(11);
    apply(&memory, &log, 1);
    for (entry, outcome, holders) in steps {
        let index = entry.position.index;
        log.push(entry);
        assert_eq!(outcomes_of(apply(&memory, &log[log.len() - 1..], 1)), [outcome], "{index}");
        let table = HolderTable::read(&*memory).unwrap();
        assert_eq!(table.holders.keys().copied().collect::<Vec<_>>(), holders, "{index}");
        assert_eq!(table.is_on(), (7..19).contains(&index), "{index}");
    }
    let (_dir, durable) = rocks();
    apply(&durable, &log, log.len());
    assert_eq!(dump(&*memory), dump(&*durable));
}

#[test]
fn there_is_a_limit_on_holders() {
    let limit = limits::READ_LEASE_HOLDERS as u64;
    let mut log = cluster(11);
    log.push(entry(6, regions(&["far"])));
    log.extend((0..=limit).map(|instance| entry(7 + instance, register(instance, 2))));
    let outcomes = outcomes_of(apply(&Arc::new(MemoryStore::new()), &log, 10));
    assert_eq!(outcomes[log.len() - 2..], [Outcome::Done, Outcome::Refused(Refusal::TooManyPoints { limit })]);
}

#[test]
fn a_state_of_the_level_before_opens_and_gets_no_record_until_regions_are_named() {
    let (dir, store) = rocks();
    let earlier = SupportedLevels { highest: FeatureLevel::new(10), ..SupportedLevels::OURS };
    Applier::open(Arc::clone(&store)).unwrap().supporting(earlier).apply(&cluster(10)).unwrap();
    let written = dump(&*store);
    store.sync().unwrap();
    drop(store);

    let store = Arc::new(RocksStore::open(dir.path(), StoreOptions::default()).unwrap());
    assert_eq!(dump(&*store), written);
    let below = Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::new(10) });
    let log = [entry(6, regions(&["far"])), entry(7, raise(11, &[1, 2, 3])), entry(8, regions(&[]))];
    assert_eq!(outcomes_of(apply(&store, &log, 3)), [below, Outcome::Done, Outcome::Done]);
    assert_eq!(store.meta(MetaKey::ReadLeases).unwrap(), None);
    apply(&store, &[entry(9, regions(&["far"]))], 1);
    assert!(Applier::open(store).unwrap().holders().is_on());
}
