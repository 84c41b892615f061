//! Tests the cluster's feature level: it is never lowered, a raise must name all members, and no feature works below
//! the level that introduces it.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

pub(super) fn raise(to: u32, members: &[u64]) -> CommandBody {
    CommandBody::RaiseLevel(RaiseLevel {
        to: FeatureLevel::new(to),
        members: members.iter().copied().map(NodeId).collect(),
    })
}

pub(super) fn home(region: Option<&str>) -> CommandBody {
    CommandBody::SetHomeRegion { region: region.map(|region| LocalityName::new(region).unwrap()) }
}

fn at(region: &str) -> Locality {
    Locality { region: LocalityName::new(region).ok(), zone: None }
}

pub(super) fn set_locality(node_id: u64, region: &str) -> CommandBody {
    CommandBody::SetLocality { node_id: NodeId(node_id), locality: at(region) }
}

pub(super) fn members(index: u64, ids: &[u64]) -> Entry {
    let voters: BTreeSet<NodeId> = ids.iter().copied().map(NodeId).collect();
    let nodes: BTreeMap<NodeId, NodeAddress> = ids.iter().map(|id| (NodeId(*id), NodeAddress::default())).collect();
    Entry { payload: Payload::Members(Members { voters: vec![voters], nodes }), ..entry(index, home(None)) }
}

const BELOW: Outcome = Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::FIRST });
const ABOVE: Outcome = Outcome::Refused(Refusal::WrongLevel { current: FeatureLevel::LOCALITIES });
const OTHERS: Outcome = Outcome::Refused(Refusal::MembersChanged);

#[test]
fn commands_are_refused_below_their_feature_level_and_a_level_is_never_lowered() {
    let log = [
        members(1, &[1, 2]),
        entry(2, home(Some("north"))),
        entry(3, set_locality(1, "north")),
        entry(4, raise(2, &[1])),
        entry(5, raise(2, &[1, 2, 3])),
        entry(6, raise(1, &[1, 2])),
        entry(7, raise(2, &[1, 2])),
        entry(8, set_locality(1, "north")),
        entry(9, set_locality(3, "north")),
        entry(10, set_locality(2, "south")),
        entry(11, home(Some("north"))),
        members(12, &[1, 4]),
        entry(13, CommandBody::SetLocality { node_id: NodeId(4), locality: Locality::default() }),
    ];
    let done = || Outcome::Done;
    let expected = [done(), BELOW, BELOW, OTHERS, done(), ABOVE, ABOVE, done(), OTHERS, done(), done(), done(), done()];
    let (_dir, durable) = rocks();
    let memory = Arc::new(MemoryStore::new());
    assert_eq!(outcomes_of(apply(&memory, &log, 1)), expected);
    assert_eq!(outcomes_of(apply(&durable, &log, log.len())), expected);
    assert_eq!(dump(&*memory), dump(&*durable));
    let settings = ClusterSettings::read(&*durable).unwrap();
    assert_eq!(settings.level, FeatureLevel::LOCALITIES);
    assert_eq!(settings.localities, BTreeMap::from([(NodeId(1), at("north"))]), "who is gone is nowhere");
    assert!(settings.is_home(NodeId(1)) && !settings.is_home(NodeId(4)));
    assert_eq!(Applier::open(durable).unwrap().settings().as_ref(), &settings, "the store has what is in memory");
}

#[test]
fn at_the_first_level_nothing_is_written_that_was_not_before() {
    let store = Arc::new(MemoryStore::new());
    let log = [members(1, &[1, 2]), entry(2, schema(None, vec![])), entry(3, raise(2, &[1])), members(4, &[1])];
    apply(&store, &log, 2);
    assert_eq!(store.meta(MetaKey::Settings).unwrap(), None);
    let version = |store: &Arc<MemoryStore>| store.meta(MetaKey::Applied).unwrap().expect("it is there")[0];
    assert_eq!(version(&store), 2, "the version that programs of before read");
    apply(&store, &[entry(5, raise(2, &[1]))], 1);
    assert_eq!(version(&store), 3, "the version that they refuse");
}

#[test]
fn a_program_that_supports_less_stops_before_the_first_entry_that_it_may_misread() {
    let store = Arc::new(MemoryStore::new());
    let mut applier = Applier::open(Arc::clone(&store)).unwrap().supporting(SupportedLevels::UNANNOUNCED);
    let refused = [members(1, &[1, 2]), entry(2, raise(2, &[1]))];
    applier.apply(&refused).expect("what apply refuses raises nothing");
    let before = dump(&*store);
    let raised = [entry(3, schema(None, vec![])), entry(4, raise(2, &[1, 2])), entry(5, home(Some("north")))];
    let error = applier.apply(&raised).expect_err("it cannot follow");
    assert!(matches!(error, ApplyError::Level { level: FeatureLevel::LOCALITIES, .. }), "{error}");
    assert_eq!(dump(&*store), before, "nothing of it is there");
}
