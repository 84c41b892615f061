//! Tests which relationships the cluster stores when a connector cannot convert a row of its source (such as a database
//! table) completely. A row *gives* the relationships and attribute values that are stored for it.
//!
//! Bad input must never widen access. So an unreadable attribute value is replaced by a *mark*
//! (`labels@string:=unknown`) where the schema would otherwise take the value as absent, by a default or by `has`. And
//! a failed row keeps its *restrictions*: the relationships that can take access away, such as a ban.
//!
//! With a failed row, a connector sends a `RowRemainder`: the relationships that it could still derive (`made`), those
//! that the row may or may not give (`uncertain`), its `marks`, and whether all the row's values are known
//! (`was_read`).

use quorate_core::caveat::CaveatContext;
use quorate_core::engine::CheckItem;
use quorate_core::model::{Decision, RolloutBy, RolloutShare};

use super::*;
use crate::{Consistency, Explain};

const PHOTOS: &str = "use attributes
    caveat hidden(labels list<string>) { \"private\" in labels }
    caveat low(level int) { level < 3 }
    definition user {}
    definition photo {
        relation viewer: user
        relation banned: user
        attribute labels: set<string> = []
        attribute level: int = 0
        attribute deleted: int
        attribute size: int
        permission view = (viewer & low(level)) - banned - hidden(labels) - has(deleted)
    }";

/// `PHOTOS` without defaults and `has`: an absent value is unknown anyway, so only the set of bans needs a mark.
fn without_defaults() -> String {
    PHOTOS.replace(" = []", "").replace(" = 0", "").replace(" - has(deleted)", "")
}

/// A node with a source of one row, which supplies the bans and attributes of `photo:a`, but not its viewer.
struct Photos {
    services: Arc<Services>,
    epoch: u64,
    position: u8,
}

impl Photos {
    async fn begin(schema: &str) -> Self {
        let (_, services) = TestNode::start();
        services.schemas.write_schema(call(), schema.to_owned()).await.expect("valid");
        let updates = vec![update(UpdateKind::Touch, "photo:a#viewer@user:ann")];
        services.tuples.write_tuples(call(), WriteTuples { updates, ..WriteTuples::default() }).await.expect("valid");
        let relation = |name| TypeRelation {
            object_type: TypeName::new("photo").expect("valid"),
            relation: RelationName::new(name).expect("valid"),
        };
        let relations = BTreeSet::from(["banned", "labels", "level", "deleted", "size"].map(relation));
        services.sources.register_source(call(), source(), relations.clone()).await.expect("new");
        let opened = services.sources.open_source(call(), OpenRequest { relations, ..open("one") }).await;
        let Ok(OpenResult::Yes { epoch, .. }) = opened else { panic!("nobody holds it") };
        let session = SourceLeaseToken { epoch, holder: "one".into() };
        services.sources.begin_reconcile(call(), source(), session, vec![0]).await.expect("open").expect("held");
        Self { services, epoch, position: 0 }
    }

    /// Sends the only row again. Returns the relationships that the row gives, without the prefix `photo:a#`.
    async fn send(&mut self, state: RowUpdate, remainder: Option<RowRemainder>) -> Result<String, Error> {
        let change = RowChange { state, ..row("a", u64::from(self.position) + 1, &[]) };
        let remainders = remainder.map(|remainder| (change.row.clone(), remainder)).into_iter().collect();
        let ingest = rows(self.epoch, &[self.position], &[self.position + 1], vec![change]);
        stored(self.services.sources.ingest_with_remainders(call(), ingest, remainders, crate::JobMark::None).await?);
        self.position += 1;
        let read =
            ReadRows { source: source(), only_unapplied: false, table: None, named: vec![], after: None, limit: 9 };
        let (_, row) = self.services.sources.read_source_rows(call(), read).await?.rows.remove(0);
        let given: Vec<String> =
            row.state.given().iter().map(|it| it.key.to_string().replace("photo:a#", "")).collect();
        Ok(given.join(" "))
    }

    async fn is_visible(&self) -> bool {
        let asked = key("photo:a#view@user:ann");
        let context = CaveatContext::new();
        let item = CheckItem { resource: asked.resource, permission: asked.relation, subject: asked.subject, context };
        let answer =
            self.services.checks.check(call(), (&Consistency::FullyConsistent).into(), item, Explain::No).await;
        answer.expect("an answer").answer.decision == Decision::Allowed
    }
}

fn tuples(texts: &str) -> Vec<Tuple> {
    texts.split_whitespace().map(|text| Tuple::unqualified(key(&format!("photo:a#{text}")))).collect()
}

fn fails() -> RowUpdate {
    RowUpdate::Fails { reason: "why".into() }
}

fn fails_in_part(given: &str) -> RowUpdate {
    RowUpdate::FailsInPart { given: tuples(given), reason: "why".into() }
}

/// The remainder of a row that was read, with only these marks.
fn marking(marks: &str) -> RowRemainder {
    RowRemainder { marks: tuples(marks), was_read: true, ..RowRemainder::default() }
}

#[tokio::test]
async fn a_lost_value_is_marked_where_its_absence_would_count() {
    const LABELS: &str = "labels@string:=unknown";
    const ALL: &str = "deleted@int:=unknown labels@string:=unknown level@int:=unknown";
    let of_older_connector = || RowRemainder { lacks_marks: true, ..marking("") };
    let cases = [
        // The connector sends a mark for the lost value.
        (fails(), Some(marking(LABELS)), LABELS),
        (fails_in_part("size@int:2"), Some(marking("deleted@int:=unknown")), "deleted@int:=unknown size@int:2"),
        (RowUpdate::Gives(tuples("size@int:2")), Some(marking(LABELS)), "labels@string:=unknown size@int:2"),
        (RowUpdate::Waits { reason: "why".into() }, Some(marking(LABELS)), LABELS),
        // The schema refuses the value, which has the wrong type, so the service adds the mark.
        (RowUpdate::Gives(tuples("level@string:high size@int:2")), None, "level@int:=unknown size@int:2"),
        // A failed row keeps only restrictions, so both values are dropped. Only `level` has a default, and is marked.
        (fails(), Some(RowRemainder { made: tuples("level@int:5 size@int:2"), ..marking("") }), "level@int:=unknown"),
        // The connector does not say which values are lost, so every missing attribute that needs a mark gets one.
        (fails(), None, ALL),
        (fails(), Some(of_older_connector()), ALL),
        (
            fails_in_part("level@int:1"),
            Some(of_older_connector()),
            "deleted@int:=unknown labels@string:=unknown level@int:1",
        ),
    ];
    let mut photos = Photos::begin(PHOTOS).await;
    let mut plain = Photos::begin(&without_defaults()).await;
    let good = || RowUpdate::Gives(tuples("size@int:1"));
    for (state, remainder, expected) in cases {
        assert_eq!(photos.send(good(), None).await.as_deref(), Ok("size@int:1"));
        assert!(photos.is_visible().await, "the defaults apply");
        assert_eq!(photos.send(state.clone(), remainder.clone()).await.as_deref(), Ok(expected), "{state:?}");
        assert!(!photos.is_visible().await, "{state:?}");

        plain.send(good(), None).await.expect("valid");
        assert!(!plain.send(state, remainder).await.expect("valid").contains("int:=unknown"));
    }
    // No permission reads `size`, so its mark is not stored.
    let idle = photos.send(fails(), Some(marking("size@int:=unknown"))).await;
    assert_eq!((idle.as_deref(), photos.is_visible().await), (Ok(""), true));
    // The row gives nothing at this point, so the service cannot tell which object to mark.
    let refused = photos.send(fails(), Some(of_older_connector())).await.expect_err("it cannot be marked");
    assert!(refused.message.contains("upgrade the connector"), "{refused}");
    plain.send(fails(), Some(of_older_connector())).await.expect("it needs no mark");
}

#[tokio::test]
async fn a_lost_element_makes_a_set_of_bans_unknown_but_not_a_set_of_grants() {
    const MARK: &str = "labels@string:=unknown";
    for (rule, other_label, is_ban) in [("viewer - hidden(labels)", "pets", true), ("hidden(labels)", "private", false)]
    {
        let schema = without_defaults().replace("(viewer & low(level)) - banned - hidden(labels)", rule);
        let mut photos = Photos::begin(&schema).await;
        let other = row("b", 1, &[&format!("photo:a#labels@string:{other_label}")]);
        stored(
            photos.services.sources.ingest(call(), rows(photos.epoch, &[0], &[1], vec![other])).await.expect("valid"),
        );
        photos.position = 1;
        for (state, remainder) in [
            (fails(), Some(marking(MARK))),
            (RowUpdate::Gives(tuples("labels@int:7")), None),
            (RowUpdate::Waits { reason: "why".into() }, Some(marking(MARK))),
        ] {
            let given = photos.send(state.clone(), remainder).await.expect("stored");
            assert_eq!((given == MARK, photos.is_visible().await), (is_ban, !is_ban), "{rule}: {state:?}");
            photos.send(RowUpdate::Gives(tuples("labels@string:beach")), None).await.expect("stored");
            assert!(photos.is_visible().await, "{rule}: the row is corrected");
        }
    }
}

#[tokio::test]
async fn defaults_wait_for_rows_that_failed_without_a_mark() {
    let mut photos = Photos::begin(&without_defaults()).await;
    let services = Arc::clone(&photos.services);
    assert_eq!(photos.send(fails(), Some(marking("level@int:=unknown"))).await.as_deref(), Ok(""));
    let new = without_defaults().replace("level: int", "level: int = 0");
    let plan = services.schemas.plan_schema(call(), new.clone()).await.expect("valid");
    assert!(plan.obstacles[0].reason.contains("`photo#level`"), "{plan:?}");
    // `keep_schema` only stores a version, which answers no checks, so it succeeds. Activating the version, releasing
    // it (letting clients name it in requests) and rolling it out would let it answer checks, so they are refused.
    let version = services.releases.keep_schema(call(), new.clone()).await.expect("it decides nothing").version;
    let share = RolloutShare::NONE;
    for refused in [
        services.schemas.write_schema(call(), new.clone()).await.map(drop),
        services.releases.release_schema(call(), version).await.map(drop),
        services.releases.start_rollout(call(), version, RolloutBy::Resource, share).await.map(drop),
    ] {
        let refused = refused.expect_err("the photo would lose its level");
        assert!(refused.code == ErrorCode::SchemaInUse && refused.message.contains("rows crm"), "{refused}");
    }

    // The stored version has a default for `level`. That suffices for the mark to be kept, although it is not active.
    let again = photos.send(fails(), Some(marking("level@int:=unknown"))).await;
    assert_eq!(again.as_deref(), Ok("level@int:=unknown"));
    services.schemas.write_schema(call(), new).await.expect("the value is marked");
}

#[tokio::test]
async fn a_failed_row_keeps_a_ban_in_a_set_however_the_rule_is_spelled() {
    const KEPT: &str = "labels@string:private";
    const MARKED: &str = "labels@string:=unknown labels@string:private";
    for (condition, rule, expected) in [
        ("\"private\" in labels", "viewer - rule(labels)", KEPT),
        ("!(\"private\" in labels)", "viewer & rule(labels)", KEPT),
        ("!(\"private\" in labels)", "viewer - rule(labels)", ""),
        ("labels.all(label, label != \"private\")", "viewer & rule(labels)", MARKED),
        // The label grants here, and the lost relationship may be a ban.
        ("labels.exists(label, label == \"private\")", "(viewer & rule(labels)) - banned", MARKED),
    ] {
        let schema = without_defaults().replace(
            "hidden(labels list<string>) { \"private\" in labels }",
            &format!("rule(labels list<string>) {{ {condition} }}"),
        );
        let schema = schema.replace("(viewer & low(level)) - banned - hidden(labels)", rule);
        let mut photos = Photos::begin(&schema).await;
        let remainder = RowRemainder { made: tuples(KEPT), ..marking("") };
        assert_eq!(photos.send(fails(), Some(remainder)).await.expect("stored"), expected, "{rule} with {condition}");
        assert!(!photos.is_visible().await, "{rule} with {condition}");
    }
}

#[tokio::test]
async fn a_failed_row_keeps_a_ban_behind_a_permission_or_in_a_released_version() {
    const BAN: &str = "banned@user:ann";
    let with_rule = |rule: &str| without_defaults().replace("(viewer & low(level)) - banned - hidden(labels)", rule);
    let behind_permission = with_rule("viewer - blocked\npermission blocked = banned");
    let mut photos = Photos::begin(&behind_permission).await;
    let uncertain = RowRemainder { uncertain: tuples(BAN), ..marking("") };
    assert_eq!(photos.send(fails(), Some(uncertain)).await.expect("stored"), BAN);
    assert!(!photos.is_visible().await);

    let mut photos = Photos::begin(&with_rule("viewer")).await;
    let made = || Some(RowRemainder { made: tuples(BAN), ..marking("") });
    assert_eq!(photos.send(fails(), made()).await.expect("stored"), "", "no permission reads the ban");
    let kept = photos.services.releases.keep_schema(call(), with_rule("viewer - banned")).await.expect("valid").version;
    photos.services.releases.release_schema(call(), kept).await.expect("kept");
    assert_eq!(photos.send(fails(), made()).await.expect("stored"), BAN);
}
