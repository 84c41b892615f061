//! Tests the export and the import of a moving store's sources and schema versions, between two nodes in memory.

use std::collections::BTreeSet;

use quorate_core::model::{Author, NodeId, RowName, RowVersion, Tuple, TypeRelation, UpdateKind};
use quorate_raft::DiskShortage;
use quorate_state_machine::{
    ChangeSource, Ingest, OpenSource, RowChange, RowUpdate, SourceChange, SourceLeaseToken, StoreStatus, find_source,
};
use quorate_wire::quorate::v1::ExportedSettings;

use super::*;
use crate::backend::{is_lack_of_space, with_author};
use crate::testing::{SCHEMA, TestNode, key};
use crate::{Services, StoreUse};

const MEMBER: &str = "group:a#member@user:ann";

struct Side {
    node: Arc<TestNode>,
    services: Arc<Services>,
}

/// A call about the cluster, which a store serves in any state.
fn call() -> Call {
    Call { store_use: StoreUse::Administration, ..crate::testing::call() }
}

fn default() -> StoreRef {
    "default".parse().expect("valid")
}

fn run(name: &str) -> Author {
    Author::new("mover".into(), format!("{}{name}", Author::MOVE_RUN_PREFIX), Author::MOVE)
}

fn name(text: &str) -> SourceName {
    SourceName::new(text).expect("valid")
}

fn session() -> SourceLeaseToken {
    SourceLeaseToken { epoch: 1, holder: "one".into() }
}

fn relations(tuple: &str) -> BTreeSet<TypeRelation> {
    let key = key(tuple);
    BTreeSet::from([TypeRelation { object_type: key.resource.object_type, relation: key.relation }])
}

fn all_rows() -> RowRange {
    RowRange { from: Vec::new(), until: vec![u8::MAX], digest: Vec::new() }
}

impl Side {
    async fn start() -> Self {
        let (node, services) = TestNode::start();
        services.schemas.write_schema(call(), SCHEMA.to_owned()).await.expect("valid");
        Self { node, services }
    }

    /// A node with the source `crm`, which is being read.
    async fn with_source() -> Self {
        let side = Self::start().await;
        side.change("crm", SourceChange::Register { relations: relations(MEMBER) });
        let (holder, cluster) = (session().holder, side.node.lineage());
        let (mapping, lineage, relations) = (Vec::new(), "db".to_owned(), relations(MEMBER));
        let open = OpenSource { replaces: 0, holder, hold_ms: 1_000, mapping, lineage, cluster, relations };
        side.change("crm", SourceChange::Open(open));
        side.change("crm", SourceChange::BeginReconcile { session: session(), position: vec![0] });
        side
    }

    async fn receiving() -> Self {
        let side = Self::start().await;
        side.set_state(StoreState::Receiving).await;
        side
    }

    async fn set_state(&self, state: StoreState) {
        let version = self.services.stores.status(StoreId::DEFAULT).expect("readable").version;
        let status = StoreStatus { state, peer: "other".into(), version, run: String::new() };
        let author = Author { operation: 0, ..run("first") };
        with_author(author, self.services.stores.set_status(call(), &default(), status)).await.expect("current");
    }

    fn change(&self, source: &str, change: SourceChange) {
        let applied = self.node.apply(ChangeSource { store: StoreId::DEFAULT, source: name(source), change }.into());
        assert_eq!(applied.outcome.refusal(), None);
    }

    /// Stores rows of 1 KiB, which all give the same relationship; or deletes them without a trace.
    fn ingest(&self, version: u8, rows: std::ops::Range<u32>, exist: bool) {
        let change = |row: u32| RowChange {
            row: RowName::new("members", &format!("{row:0900}")).expect("valid"),
            version: RowVersion { number: version.into(), part: 0 },
            state: if exist { RowUpdate::Gives(vec![Tuple::unqualified(key(MEMBER))]) } else { RowUpdate::Gone },
            content: vec![version; 100],
        };
        let ingest = Ingest {
            store: StoreId::DEFAULT,
            source: name("crm"),
            session: session(),
            schema_revision: None,
            from: vec![version - 1],
            to: vec![version],
            changes: rows.map(change).collect(),
            progress: None,
            complete_to: 0,
            settled_below: u64::from(version) + 1,
        };
        assert_eq!(self.node.apply(CommandBody::Ingest(ingest)).outcome.refusal(), None);
    }

    async fn export(&self, part: Part) -> Result<ExportStoreResponse, Error> {
        self.services.stores.export_store(call(), &default(), part).await
    }

    async fn import(&self, records: Vec<u8>) -> Result<bool, Error> {
        with_author(run("first"), self.services.stores.import_store(call(), &default(), records)).await
    }

    async fn write(&self, author: Author, updates: &[(UpdateKind, &str)]) -> Result<(), Error> {
        let updates = updates.iter().map(|(kind, text)| crate::testing::update(*kind, text)).collect();
        let request = crate::WriteTuples { updates, ..Default::default() };
        with_author(author, self.services.tuples.write_tuples(call(), request)).await.map(drop)
    }

    fn row_data(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        let mut add = |key: &[u8], value: &[u8]| {
            found.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        visit_row_data(self.node.key_values(), StoreId::DEFAULT, &[], &[u8::MAX], &mut add).expect("readable");
        found
    }
}

#[tokio::test]
async fn a_later_round_gets_only_the_changed_ranges_and_a_delayed_import_has_no_effect() {
    let (source, target) = (Side::with_source().await, Side::receiving().await);
    source.ingest(1, 0..1_500, true);
    let (mut ranges, mut first, mut rest) = (Vec::new(), None, Some(all_rows()));
    while let Some(asked) = rest {
        let page = source.export(Part::Rows(asked)).await.expect("exported");
        first.get_or_insert(page.records.clone());
        assert_eq!(target.import(page.records).await, Ok(false));
        let range = page.range.expect("a range");
        rest = page.has_more.then(|| RowRange { from: range.until.clone(), ..all_rows() });
        ranges.push(range);
    }
    assert!(ranges.len() > 4 && target.row_data() == source.row_data());

    source.ingest(2, 0..1, false);
    let mut changed = Vec::new();
    for range in ranges {
        let page = source.export(Part::Rows(range)).await.expect("exported");
        changed.extend(Some(page.records).filter(|records| !records.is_empty()));
    }
    assert_eq!(changed.len(), 1);
    assert_eq!(target.import(changed.remove(0)).await, Ok(false));
    assert_eq!(target.import(first.expect("a page")).await, Ok(true), "the import is a repetition");
    assert!(target.row_data() == source.row_data());

    source.ingest(3, 1..1_500, false);
    for is_partial in [true, false] {
        let page = source.export(Part::Rows(all_rows())).await.expect("exported");
        assert_eq!(target.import(page.records).await, Ok(is_partial));
    }
    assert_eq!(target.row_data(), []);
}

#[tokio::test]
async fn a_source_is_installed_last_and_a_new_one_does_not_get_its_number() {
    let source = Side::start().await;
    for _ in 0..20 {
        source.node.apply(CommandBody::AnnounceMemberChange);
    }
    source.change("crm", SourceChange::Register { relations: relations(MEMBER) });
    let target = Side::receiving().await;
    let find = |source| find_source(target.node.key_values(), StoreId::DEFAULT, &name(source)).expect("readable");
    for is_final in [false, true, false, true] {
        let settings = source.export(Part::Settings(ExportedSettings { is_final })).await.expect("exported");
        target.import(settings.records).await.expect("imported");
        assert_eq!(find("crm").is_some(), is_final);
    }
    target.set_state(StoreState::Open).await;
    let number = find("crm").expect("installed").number;
    while target.node.applied().index() + 1 < number {
        target.node.apply(CommandBody::AnnounceMemberChange);
    }
    target.change("erp", SourceChange::Register { relations: relations("document:a#viewer@user:ann") });
    assert_eq!((target.node.applied().index(), find("erp").expect("registered").number), (number, number + 1));
}

#[tokio::test]
async fn strays_damaged_rows_and_other_runs_are_refused() {
    let source = Side::start().await;
    let updates = vec![crate::testing::update(UpdateKind::Touch, MEMBER)];
    source
        .services
        .tuples
        .write_tuples(call(), crate::WriteTuples { updates, ..Default::default() })
        .await
        .expect("valid");
    source.change("crm", SourceChange::Register { relations: relations(MEMBER) });
    let refused =
        source.export(Part::Settings(ExportedSettings::default())).await.expect_err("no row gives the member");
    assert!(refused.message.contains("the source crm has not finished its reconcile"), "{refused}");

    let target = Side::receiving().await;
    for key in [&b"Z"[..], b"scrm", b"r\0\0\0\0\0\0\0\x07t\x001"] {
        let entries = BTreeMap::from([(key.to_vec(), vec![9])]);
        let records = Records::RowData { from: Vec::new(), until: vec![u8::MAX], entries }.exported().records;
        assert_eq!(target.import(records).await.map_err(|error| error.code), Err(ErrorCode::InvalidArgument));
    }
    let records = || Records::Requests(Vec::new()).exported().records;
    for author in [run("earlier"), Author::default()] {
        let imported = with_author(author, target.services.stores.import_store(call(), &default(), records())).await;
        assert_eq!(imported.map_err(|error| error.code), Err(ErrorCode::WrongState));
    }
    assert_eq!(source.import(records()).await.map_err(|error| error.code), Err(ErrorCode::WrongState), "it is open");
    assert_eq!(target.import(records()).await, Ok(false));
}

#[tokio::test]
async fn below_the_reserve_a_copy_takes_only_deletions_until_it_is_complete() {
    let (source, target) = (Side::with_source().await, Side::receiving().await);
    let copy = async |part: Part| target.import(source.export(part).await.expect("exported").records).await;
    source.ingest(1, 0..2, true);
    copy(Part::Rows(all_rows())).await.expect("there is room");
    *target.node.shortage.lock() = Some(DiskShortage { nodes: [NodeId(1)].into() });

    source.ingest(2, 2..3, true);
    for part in [Part::Rows(all_rows()), Part::ActiveSchema(true)] {
        assert!(is_lack_of_space(&copy(part).await.expect_err("no room")));
    }
    let mixed = [(UpdateKind::Delete, MEMBER), (UpdateKind::Touch, "group:a#member@user:bob")];
    assert!(is_lack_of_space(&target.write(run("first"), &mixed).await.expect_err("no room")));
    target.write(run("first"), &mixed[..1]).await.expect("a deletion");
    source.ingest(3, 0..3, false);
    copy(Part::Rows(all_rows())).await.expect("only deletions");
    assert_eq!(target.row_data(), []);

    target.set_state(StoreState::Open).await;
    target.write(Author::default(), &mixed).await.expect("the write revokes access now");
}

#[tokio::test]
async fn moved_versions_stay_readable_and_only_own_versions_have_authors() {
    let by = |key: &str| Author { key: key.into(), ..Author::default() };
    let text = |name: &str| format!("{SCHEMA} definition {name} {{}}");
    let (node, services) = TestNode::start();
    let target = Side { node, services };
    let (node, services) = (&target.node, &target.services);
    target.set_state(StoreState::Receiving).await;
    let written_at = Revision::new(node.applied().index() + 20);
    let moved = SchemaVersionId::new(written_at, SCHEMA);
    for _ in 0..2 {
        let schema = Records::Schema { written_at, text: SCHEMA.to_owned(), role: SchemaRole::Active };
        target.import(schema.exported().records).await.expect("imported");
    }
    target.set_state(StoreState::Open).await;
    let written = with_author(by("owner"), services.schemas.write_schema(call(), text("first"))).await;
    let own = SchemaVersionId::new(written.expect("valid").zookie.revision, &text("first"));
    let list = async |before: Option<SchemaVersionId>| {
        services.versions.schema_versions(call(), before, 0).await.expect("listed")
    };
    assert_eq!(Vec::from_iter(list(None).await.versions.iter().map(|it| it.id)), [own, moved]);
    assert!(list(Some(moved)).await.versions.is_empty());

    // Another write gets the number of the moved version as its index.
    while node.applied().index() + 1 < written_at.index() {
        node.apply(CommandBody::AnnounceMemberChange);
    }
    with_author(by("stranger"), services.schemas.write_schema(call(), text("second"))).await.expect("valid");
    for id in [own, moved] {
        services.releases.release_schema(call(), id).await.expect("a listed version");
    }
    let author = async |id: SchemaVersionId| {
        let version = list(None).await.kept.into_iter().find(|it| it.id == id).expect("released");
        version.record.map(|record| record.author)
    };
    assert_eq!((author(own).await, author(moved).await), (Some(by("owner")), None));
    assert_eq!(list(None).await.kept[0].id, own, "the newest comes first");
    node.apply(CommandBody::AdvanceWatermark { oldest: node.applied() });
    assert_eq!(author(own).await, Some(by("owner")));
    assert_eq!(author(moved).await, None);
}

#[tokio::test]
async fn a_version_that_was_kept_since_its_move_gets_no_author_when_history_expires() {
    let target = Side::receiving().await;
    let (node, services) = (&target.node, &target.services);
    let written_at = Revision::new(node.applied().index() + 3);
    let schema = Records::Schema { written_at, text: SCHEMA.to_owned(), role: SchemaRole::Released };
    target.import(schema.exported().records).await.expect("imported");
    target.set_state(StoreState::Open).await;
    let text = format!("{SCHEMA} definition other {{}}");
    let written = with_author(Author::default(), services.schemas.write_schema(call(), text)).await.expect("valid");
    assert_eq!(written.zookie.revision, written_at);
    node.apply(CommandBody::AnnounceMemberChange);
    node.apply(CommandBody::AdvanceWatermark { oldest: node.applied() });
    assert_eq!(services.versions.schema_versions(call(), None, 0).await.expect("listed").kept[0].record, None);
}

#[tokio::test]
async fn the_target_of_a_move_accepts_zookies_of_other_clusters_until_it_is_made_a_copy() {
    let target = Side::receiving().await;
    let foreign = Call { has_other_cluster: true, ..crate::testing::call() };
    for state in [StoreState::Paused, StoreState::Open] {
        target.set_state(state).await;
        target.services.backend.require_store(foreign).expect("it has every write of its source");
    }
    target.services.stores.set_only_writer(call(), &default(), Some("copier".to_owned())).await.expect("it is open");
    let refused = target.services.backend.require_store(foreign).expect_err("it may lag");
    assert_eq!(refused.code, ErrorCode::ForeignZookie);
}
