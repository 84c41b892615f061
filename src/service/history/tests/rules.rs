//! Tests the two rules of undo: it admits nobody new and overrides no later revocation; and it revokes or reports every
//! grant of the write. Each case is a *story*: a sequence of writes and undos, with the relationships that are stored
//! and reported as remaining in the end.

use quorate_core::model::{CaveatUse, Precondition, PreconditionKind};
use quorate_state_machine::RemoveExpired;

use super::intents::{deletion, updates};
use super::*;

const RULES: &str = "use attributes
    use expiration
    caveat over(amount int, limit int) { amount > limit }
    caveat during(hour int, from int, to int) { from <= hour && hour < to }
    caveat cleared(have int, need int) { have >= need }
    caveat among(one string, all list<string>) { one in all }
    definition user {
        attribute clearance: int
        attribute regions: set<string>
        attribute embargoes: set<string>
        attribute rank: int = 5
        attribute markets: set<string> = [\"eu\"]
    }
    definition group { relation member: user | user with over }
    definition folder {
        relation parent: folder
        relation viewer: user
        relation barred: user
        relation editor: user
        permission blocked = barred + parent->blocked
        permission edit = editor + parent->edit
        permission list = (viewer + edit) - blocked
        permission suggest = viewer - edit
    }
    definition doc {
        relation parent: folder
        relation viewer: user | user:* | user with expiration | user with over | user with during | group#member
        relation banned: user | user with expiration | user with over | user with during | group#member
        relation reader: user
        attribute level: int
        attribute region: string
        attribute deleted: bool
        permission sign = reader & cleared(subject.rank, level)
        permission sell = reader & among(region, subject.markets)
        permission open = reader - has(deleted)
        permission view = (viewer + parent->viewer) - banned
        permission read = reader & cleared(subject.clearance, level)
        permission ship = among(region, subject.regions) - among(region, subject.embargoes)
    }";

/// Steps between commas, what stands in the end, and what the last undo names as remaining. A step is a write, `undo N` for the
/// step with that number from 0 on, `clear TYPE` for a deletion by filter, or `expire`. `~` gives a tuple an end, `>N` the
/// caveat `over`, and `/N` the caveat `during`.
const STORIES: &[[&str; 3]] = &[
    // A grant stays away if the ban that outweighed it is gone, and only that grant.
    [
        "doc:a#viewer@user:u doc:a#viewer@user:v doc:a#banned@user:u, -doc:a#viewer@user:u -doc:a#viewer@user:v, \
         -doc:a#banned@user:u, undo 1",
        "doc:a#viewer@user:v",
        "",
    ],
    [
        "doc:a#viewer@user:u doc:a#banned@user:u, -doc:a#viewer@user:u -doc:a#banned@user:u, doc:a#banned@user:u, \
         -doc:a#banned@user:u, undo 1",
        "",
        "doc:a#banned@user:u",
    ],
    // Also if the ban will end, holds only under a condition, or held through a group.
    [
        "doc:a#viewer@user:u doc:a#banned@user:u, -doc:a#viewer@user:u, doc:a#banned@user:u~, undo 1",
        "doc:a#banned@user:u~",
        "",
    ],
    [
        "doc:a#viewer@user:u doc:a#banned@user:u, -doc:a#viewer@user:u, doc:a#banned@user:u>5, undo 1",
        "doc:a#banned@user:u>5",
        "",
    ],
    [
        "doc:a#viewer@user:* doc:a#banned@group:g#member group:g#member@user:u, -doc:a#viewer@user:*, \
         -group:g#member@user:u, undo 1",
        "doc:a#banned@group:g#member",
        "",
    ],
    // A ban stays if a grant has come since.
    [
        "doc:a#banned@user:u, doc:a#viewer@user:u, undo 0",
        "doc:a#banned@user:u doc:a#viewer@user:u",
        "doc:a#banned@user:u",
    ],
    [
        "doc:a#banned@user:u, doc:a#viewer@user:v doc:b#viewer@user:u, undo 0",
        "doc:a#viewer@user:v doc:b#viewer@user:u",
        "",
    ],
    // Groups, arrows and attributes do not join with later writes either.
    [
        "group:g#member@user:u, -group:g#member@user:u, doc:a#viewer@group:g#member, undo 1",
        "doc:a#viewer@group:g#member",
        "",
    ],
    [
        "doc:a#viewer@group:g#member, -doc:a#viewer@group:g#member, group:g#member@user:u, undo 1",
        "group:g#member@user:u",
        "",
    ],
    ["doc:a#parent@folder:f, -doc:a#parent@folder:f, folder:f#viewer@user:u, undo 1", "folder:f#viewer@user:u", ""],
    [
        "doc:a#reader@user:u user:u#clearance@int:1 doc:a#level@int:2, doc:a#level@int:5, user:u#clearance@int:3, undo 1",
        "doc:a#level@int:5 doc:a#reader@user:u user:u#clearance@int:3",
        "",
    ],
    [
        "doc:a#reader@user:u user:v#clearance@int:1 doc:a#level@int:2, doc:a#level@int:5, user:v#clearance@int:3, undo 1",
        "doc:a#level@int:2 doc:a#reader@user:u user:v#clearance@int:3",
        "",
    ],
    [
        "doc:a#region@string:eu user:u#regions@string:eu user:u#embargoes@string:eu user:u#embargoes@string:us, \
         -user:u#regions@string:eu, -user:u#embargoes@string:eu, undo 1",
        "doc:a#region@string:eu user:u#embargoes@string:us",
        "",
    ],
    // A value that goes leaves a default, or makes `has` false, and so can give access too.
    [
        "doc:a#level@int:3, user:u#rank@int:1, doc:a#reader@user:u, undo 1",
        "doc:a#level@int:3 doc:a#reader@user:u user:u#rank@int:1",
        "",
    ],
    ["doc:a#level@int:3, user:u#rank@int:9, doc:a#reader@user:u, undo 1", "doc:a#level@int:3 doc:a#reader@user:u", ""],
    [
        "doc:a#region@string:eu, user:u#markets@string:us, doc:a#reader@user:u, undo 1",
        "doc:a#reader@user:u doc:a#region@string:eu user:u#markets@string:us",
        "user:u#markets@string:us",
    ],
    [
        "doc:a#deleted@bool:false, doc:a#reader@user:u, undo 0",
        "doc:a#deleted@bool:false doc:a#reader@user:u",
        "doc:a#deleted@bool:false",
    ],
    // Later grants beside it are no reason, whatever their ends and conditions.
    [
        "doc:a#viewer@group:g#member group:g#member@user:u>1, -doc:a#viewer@group:g#member, \
         doc:a#viewer@user:v~ doc:a#viewer@user:w>2 doc:a#viewer@user:u/3 doc:a#viewer@group:h#member, undo 1",
        "doc:a#viewer@group:g#member doc:a#viewer@group:h#member doc:a#viewer@user:u/3 doc:a#viewer@user:v~ \
         doc:a#viewer@user:w>2 group:g#member@user:u>1",
        "",
    ],
    // In several parts, all bans return before any grant, and one that cannot keeps its grant away.
    [
        "doc:a#viewer@user:u doc:b#viewer@user:u doc:c#viewer@user:u doc:a#banned@user:u doc:b#banned@user:u, \
         -doc:a#viewer@user:u -doc:b#viewer@user:u -doc:c#viewer@user:u -doc:a#banned@user:u -doc:b#banned@user:u, \
         doc:a#banned@user:u~, undo 1",
        "doc:a#banned@user:u~ doc:b#banned@user:u doc:b#viewer@user:u doc:c#viewer@user:u",
        "doc:a#banned@user:u",
    ],
    // A repetition keeps no ban weak, and no undo weakens one that was repeated.
    [
        "doc:a#banned@user:u>1, doc:a#banned@user:u>9, doc:a#banned@user:u>9, undo 1",
        "doc:a#banned@user:u>1",
        "doc:a#banned@user:u",
    ],
    [
        "doc:a#banned@user:u>9, doc:a#banned@user:u>1, doc:a#banned@user:u>1, undo 1",
        "doc:a#banned@user:u>1",
        "doc:a#banned@user:u",
    ],
    [
        "doc:a#banned@user:u/1, doc:a#banned@user:u/9, doc:a#banned@user:u/9, undo 1",
        "doc:a#banned@user:u/9",
        "doc:a#banned@user:u",
    ],
    ["doc:a#viewer@user:u/1, doc:a#viewer@user:u/9, doc:a#viewer@user:u/9, undo 1", "", ""],
    // What looks like a ban may be a right, so it is named if it stays, or returns against a revocation.
    ["doc:a#banned@user:u, doc:a#banned@user:u, undo 0", "doc:a#banned@user:u", "doc:a#banned@user:u"],
    [
        "doc:a#banned@user:u doc:a#banned@user:v, -doc:a#banned@user:u -doc:a#banned@user:v, -doc:a#banned@user:u, undo 1",
        "doc:a#banned@user:u doc:a#banned@user:v",
        "doc:a#banned@user:u",
    ],
    // A later touch of what the undo restores is no revocation.
    [
        "doc:a#viewer@user:u, -doc:a#viewer@user:u, doc:a#viewer@user:u, doc:a#viewer@user:u, undo 2, undo 1",
        "doc:a#viewer@user:u",
        "",
    ],
    // A step towards a ban is no access, but an excluded permission that also grants is.
    [
        "folder:f#barred@user:u, -folder:f#barred@user:u, folder:g#parent@folder:f, undo 1",
        "folder:f#barred@user:u folder:g#parent@folder:f",
        "",
    ],
    [
        "folder:f#barred@user:u, -folder:f#barred@user:u, -folder:f#barred@user:u, undo 1",
        "folder:f#barred@user:u",
        "folder:f#barred@user:u",
    ],
    [
        "folder:f#editor@user:u folder:f#barred@user:u, -folder:f#editor@user:u, folder:g#parent@folder:f, undo 1",
        "folder:f#barred@user:u folder:g#parent@folder:f",
        "folder:f#editor@user:u",
    ],
    // What a later write has changed stays, and is named if it still gives more.
    ["doc:a#viewer@user:u, doc:a#viewer@user:u~, undo 0", "doc:a#viewer@user:u~", "doc:a#viewer@user:u"],
    ["user:u#clearance@int:5, user:u#clearance@int:3, undo 0", "user:u#clearance@int:3", "user:u#clearance@int:3"],
    ["user:u#clearance@int:3, user:u#clearance@int:5, user:u#clearance@int:2, undo 1", "user:u#clearance@int:2", ""],
    // Newest first gives the state before, also where an undo had nothing to do, or was kept from giving.
    [
        "user:u#clearance@int:1, user:u#clearance@int:3, user:u#clearance@int:5, undo 2, undo 1",
        "user:u#clearance@int:1",
        "",
    ],
    ["doc:a#viewer@user:u, doc:a#viewer@user:u~, undo 1, undo 0", "", ""],
    [
        "user:u#clearance@int:1, user:u#clearance@int:5, user:u#clearance@int:3, user:u#clearance@int:3, undo 2, undo 1",
        "user:u#clearance@int:1",
        "",
    ],
    [
        "doc:a#banned@user:u, -doc:a#banned@user:u, doc:a#banned@user:u~, expire, undo 2, undo 1",
        "doc:a#banned@user:u",
        "",
    ],
    [
        "doc:a#viewer@user:u doc:b#viewer@user:u, -doc:a#viewer@user:u, clear doc, undo 2, undo 2, undo 1",
        "doc:a#viewer@user:u doc:b#viewer@user:u",
        "",
    ],
    // Oldest first takes a second round, and brings back nothing that was taken back.
    [
        "user:u#clearance@int:1, user:u#clearance@int:3, user:u#clearance@int:5, undo 1, undo 2, undo 1",
        "user:u#clearance@int:1",
        "",
    ],
    ["doc:a#viewer@user:u, doc:a#viewer@user:u~, undo 0, undo 1", "doc:a#viewer@user:u~", ""],
    // A write counts again once its undo is taken back.
    [
        "doc:a#viewer@user:u, doc:a#viewer@user:u~, undo 1, undo 2, undo 0",
        "doc:a#viewer@user:u~",
        "doc:a#viewer@user:u",
    ],
    ["doc:a#viewer@user:u, undo 0, undo 1", "doc:a#viewer@user:u", ""],
    // Also if that undo was repeated, until the write is taken back anew.
    [
        "doc:a#viewer@user:u doc:b#viewer@user:u, -doc:a#viewer@user:u, clear doc, undo 2, undo 2, undo 3, undo 1",
        "",
        "",
    ],
    [
        "doc:a#viewer@user:u doc:b#viewer@user:u, -doc:a#viewer@user:u, clear doc, undo 2, undo 2, undo 3, undo 2, undo 1",
        "doc:a#viewer@user:u doc:b#viewer@user:u",
        "",
    ],
    // A repeated undo of a grant stays a revocation.
    ["doc:a#viewer@user:u, undo 0, undo 0, undo 1, undo 1", "", ""],
    // Also if another undo had restored the grant in between, or has done the work.
    ["doc:a#viewer@user:u, -doc:a#viewer@user:u, undo 1, undo 0, undo 0, undo 3", "", ""],
    ["doc:a#viewer@user:u, undo 0, undo 1, undo 2, undo 0, undo 3", "", ""],
    ["doc:a#viewer@user:u, -doc:a#viewer@user:u, undo 1, undo 0, undo 3", "doc:a#viewer@user:u", ""],
    // The same keeps a restored ban, and names a ban that returns.
    [
        "doc:a#banned@user:u, -doc:a#banned@user:u, undo 1, undo 2, undo 1, undo 1, undo 4",
        "doc:a#banned@user:u",
        "doc:a#banned@user:u",
    ],
    [
        "doc:a#banned@user:u, -doc:a#banned@user:u, undo 1, undo 0, undo 0, undo 3",
        "doc:a#banned@user:u",
        "doc:a#banned@user:u",
    ],
    // The cluster's removal of what expired is no later change, but somebody's deletion of it is.
    ["doc:a#banned@user:u, doc:a#banned@user:u~, expire, undo 1", "doc:a#banned@user:u", ""],
    ["doc:a#viewer@user:u, doc:a#viewer@user:u~, -doc:a#viewer@user:u, expire, undo 1", "", ""],
];

const END_MS: u64 = 500;

impl World {
    fn qualified(&self, text: &str) -> TupleUpdate {
        let (plain, qualifier) = text.split_at(text.find(['~', '>', '/']).unwrap_or(text.len()));
        let mut update = updates(plain).remove(0);
        let caveat = |name: &str, context_json| Some(CaveatUse { name: name.to_owned(), context_json });
        let qualifiers = &mut update.tuple.qualifiers;
        match qualifier.split_at_checked(1) {
            Some(("~", _)) => qualifiers.expires_at = Some(self.time(END_MS)),
            Some((">", limit)) => qualifiers.caveat = caveat("over", format!(r#"{{"limit":{limit}}}"#)),
            Some((_, from)) => qualifiers.caveat = caveat("during", format!(r#"{{"from":{from}}}"#)),
            None => {}
        }
        update
    }

    async fn tuples(&self) -> Vec<quorate_core::model::Tuple> {
        let consistency = Consistency::FullyConsistent;
        let mut all = Vec::new();
        for of in ["doc", "folder", "group", "user"] {
            let filter = TupleFilter { resource_type: TypeName::new(of).ok(), ..TupleFilter::default() };
            let request = ReadTuples { consistency: consistency.clone(), filter, limit: 0, cursor: None };
            let mut pages = self.services.tuples.read_tuples(call(), request).await.expect("readable").pages;
            while let Some(page) = pages.recv().await {
                all.extend(page.expect("readable").iter().map(|row| row.tuple.clone()));
            }
        }
        all.sort_by_key(|tuple| tuple.key.to_string());
        all
    }

    /// Returns the zookie of the last part, and the tuples that remain.
    async fn take_back(&self, mut undo: Undo) -> (Zookie, Vec<String>) {
        let mut remaining = Vec::new();
        loop {
            let part = with_author(Author::default(), self.services.history.undo(call(), undo.clone())).await;
            let part = part.expect("it does what it can");
            remaining.extend(part.tuples.iter().filter(|it| it.remains).map(|it| it.tuple.key.to_string()));
            undo.cursor = part.cursor;
            if undo.cursor.is_none() {
                return (part.zookie, remaining);
            }
        }
    }

    async fn tell(story: &str, allows_new_access: bool) -> (Self, Vec<String>) {
        let world = Self::new().await;
        let mut zookie = world.services.schemas.write_schema(call(), RULES.to_owned()).await.expect("valid").zookie;
        let mut zookies: Vec<Zookie> = Vec::new();
        let mut remaining = Vec::new();
        for step in story.split(',').map(str::trim) {
            match step.split_once(' ').unwrap_or((step, "")) {
                ("undo", number) => {
                    let undo = undo_of(zookies[number.parse::<usize>().expect("a number")]);
                    (zookie, remaining) = world.take_back(Undo { allows_new_access, ..undo }).await;
                }
                ("clear", of) => {
                    let filter = TupleFilter { resource_type: TypeName::new(of).ok(), ..TupleFilter::default() };
                    zookie = world.services.tuples.delete_tuples(call(), deletion(filter)).await.expect("valid").zookie;
                }
                ("expire", _) => {
                    let keys = world.tuples().await.into_iter().map(|tuple| tuple.key).collect();
                    world.set_clock(END_MS + 1);
                    let removal = RemoveExpired { store: StoreId::DEFAULT, until: world.time(END_MS + 1), keys };
                    world.node.apply(CommandBody::RemoveExpired(removal));
                }
                _ => zookie = world.write(step.split_whitespace().map(|text| world.qualified(text))).await,
            }
            zookies.push(zookie);
        }
        (world, remaining)
    }

    async fn assert_has(&self, expected: &str, story: &str) {
        let expected: Vec<_> = expected.split_whitespace().map(|text| self.qualified(text).tuple).collect();
        assert_eq!(self.tuples().await, expected, "{story}");
    }
}

#[tokio::test]
async fn an_undo_admits_no_new_subject_and_reports_remaining_grants() {
    for [story, stored, remaining] in STORIES {
        let (world, named) = World::tell(story, false).await;
        world.assert_has(stored, story).await;
        assert_eq!(named.join(" "), *remaining, "{story}");
    }
}

#[tokio::test]
async fn an_undo_admits_no_new_subject_after_more_later_writes_than_it_lists() {
    let others: Vec<String> = (0..30).map(|n| format!("doc:z{n}#viewer@user:*")).collect();
    for (later, is_restored) in [("-doc:a#banned@user:u", false), ("-doc:a#banned@user:v", true)] {
        let story = format!(
            "doc:a#viewer@user:u doc:a#banned@user:u, -doc:a#viewer@user:u, {later}, {}, undo 1",
            others.join(" ")
        );
        let (world, _) = World::tell(&story, false).await;
        assert_eq!(world.stored().await.contains(&"doc:a#viewer@user:u".to_owned()), is_restored, "{later}");
    }
}

#[tokio::test]
async fn new_access_can_be_allowed_but_a_revocation_still_holds() {
    let story = "group:g#member@user:u group:g#member@user:v, clear group, \
                 doc:a#viewer@group:g#member -group:g#member@user:v, undo 1";
    World::tell(story, true).await.0.assert_has("doc:a#viewer@group:g#member group:g#member@user:u", story).await;
}

#[tokio::test]
async fn a_revocation_outlasts_the_undo_of_another_write_of_its_operation() {
    let (world, _) = World::tell("doc:a#viewer@user:u doc:b#viewer@user:v", false).await;
    let wrong = world.write(updates("-doc:a#viewer@user:u")).await;
    let author = Author { operation: 7, ..Author::default() };
    world.write_as(author.clone(), updates("-doc:a#viewer@user:u")).await.expect("valid");
    let other = world.write_as(author, updates("-doc:b#viewer@user:v")).await.expect("valid");
    for write in [other, wrong] {
        world.take_back(undo_of(write)).await;
    }
    assert_eq!(world.stored().await, ["doc:b#viewer@user:v"]);
}

#[tokio::test]
async fn no_grant_returns_without_the_restrictions_of_its_write() {
    let grants = "doc:a#viewer@user:u doc:b#viewer@user:v doc:c#viewer@user:v";
    let without_form = RULES.replace("banned: user | user with expiration | user with over", "banned: user");
    let without_relation = RULES.replace("relation banned", "relation unused").replace(" - banned", "");
    for (grants, schema) in
        [(grants, &without_form), (grants, &without_relation), ("doc:a#viewer@user:u", &without_relation)]
    {
        let (world, _) = World::tell(&format!("{grants} doc:a#banned@user:u>1"), false).await;
        let deletions = format!("-{} -doc:a#banned@user:u", grants.replace(' ', " -"));
        let wrong = world.write(updates(&deletions)).await;
        world.services.schemas.write_schema(call(), schema.clone()).await.expect("nothing uses it");
        assert_eq!(world.take_back(undo_of(wrong)).await.1, ["doc:a#banned@user:u"]);
        world.assert_has("", grants).await;
    }
}

#[tokio::test]
async fn no_grant_returns_that_a_later_schema_makes_worth_more() {
    let grant = "folder:f#viewer@user:u";
    let edit = "permission edit = editor + parent->edit";
    // What stands beside the grant, what becomes of `edit`, and whether the grant returns.
    for case @ (beside, later, returns) in [
        ("folder:f#editor@user:v", "permission edit = editor + viewer + parent->edit", false),
        ("folder:f#editor@user:u", "permission edit = editor + viewer + parent->edit", true),
        ("folder:f#editor@user:v", "permission edit = parent->edit + editor", true),
        ("folder:f#editor@user:u", "permission edit = parent->edit", false),
        ("folder:f#editor@user:v", "permission edit = editor + parent->edit\n permission print = viewer", true),
    ] {
        let (world, _) = World::tell(&format!("{grant} {beside}"), false).await;
        let wrong = world.write(updates(&format!("-{grant}"))).await;
        world.services.schemas.write_schema(call(), RULES.replace(edit, later)).await.expect("valid");
        world.take_back(undo_of(wrong)).await;
        assert_eq!(world.stored().await.iter().any(|it| it == grant), returns, "{case:?}");
        world.take_back(Undo { allows_new_access: true, ..undo_of(wrong) }).await;
        assert!(world.stored().await.iter().any(|it| it == grant), "{case:?}");
    }
}

#[tokio::test]
async fn a_refused_write_is_a_revocation_from_its_level_on() {
    let ban = "doc:a#banned@user:u";
    let grant = "doc:a#viewer@user:v";
    for (level, expected) in [(FeatureLevel::INTENTS, grant), (FeatureLevel::UNDO_INTENTS, ban)] {
        let world = World::at(level).await;
        let without_defaults = RULES.replace(" = 5", "").replace(" = [\"eu\"]", "").replace(" - has(deleted)", "");
        world.services.schemas.write_schema(call(), without_defaults).await.expect("valid");
        world.write(updates(grant)).await;
        let wrong = world.write(updates(&format!("{ban} -{grant}"))).await;
        let again = world.write_as(Author::default(), vec![update(UpdateKind::Create, ban)]).await;
        assert_eq!(again.expect_err("it exists").code, ErrorCode::AlreadyExists);
        let filter = TupleFilter {
            relation: Some(key(grant).relation),
            resource_type: TypeName::new("doc").ok(),
            ..TupleFilter::default()
        };
        let preconditions = vec![Precondition { kind: PreconditionKind::MustMatch, filter }];
        let if_there = WriteTuples { updates: updates(&format!("-{grant}")), preconditions, ..WriteTuples::default() };
        let again = world.services.tuples.write_tuples(call(), if_there).await;
        assert_eq!(again.expect_err("it is gone").code, ErrorCode::PreconditionFailed);
        world.take_back(undo_of(wrong)).await;
        assert_eq!(world.stored().await, [expected]);
    }
}

#[tokio::test]
async fn a_cursor_that_no_part_returned_is_refused() {
    let world = World::new().await;
    let wrong = world.write([touch("ada")]).await;
    let since = wrong.revision.index() - 1;
    for cursor in ["", "x", "0.0", &format!("{since}.0.3.0"), &format!("{since}.0.1"), &format!("{since}.0.1.0.0")] {
        let refused = world.undo(Undo { cursor: Some(cursor.to_owned()), ..undo_of(wrong) }).await;
        assert_eq!(refused, Err(ErrorCode::InvalidCursor), "{cursor}");
    }
}
