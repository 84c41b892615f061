//! Makes a random schema, and relationships shaped like a company of any size, from one seed.
//!
//! Teams and folders form trees. An organization lists all teams, and each team, folder and document names the organization. The
//! document `all` is shared with every team. Each choice depends on the seed and on the object alone, so a small company is a part
//! of a larger one.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;

use crate::engine::testbed::{Fixture, SchemaText, all, any, computed, in_graph, minus, qualified};
use crate::schema::Rewrite;

const PEOPLE_PER_TEAM: usize = 3;
/// The children of a team or folder.
const CHILDREN: usize = 4;
/// The person who is an administrator, and a member of the first team.
pub(super) const ADMINISTRATOR: &str = "user:u0-0";

pub(super) struct Company {
    pub(super) seed: u64,
}

impl Company {
    /// A number below `count`, the same for each `choice` and `index`.
    pub(super) fn number(&self, choice: &str, index: usize, count: usize) -> usize {
        (FixedState::with_seed(self.seed).hash_one((choice, index)) % count as u64) as usize
    }

    fn pick<T: Clone>(&self, choice: &str, options: &[T]) -> T {
        options[self.number(choice, 0, options.len())].clone()
    }

    /// Whether `choice` holds for `index`. The seed chooses one of the `percentages` for all indexes.
    fn holds(&self, choice: &str, index: usize, percentages: &[usize]) -> bool {
        self.number(choice, index + 1, 100) < self.pick(choice, percentages)
    }

    /// A tree of operators whose leaves are `operands`, written as in a schema.
    fn rewrite(&self, name: &str, operands: &[&str], depth: usize) -> Rewrite {
        let side = |side: &str| self.rewrite(&format!("{name}/{side}"), operands, depth - 1);
        match self.number(name, 1, 8) {
            0..3 if depth > 0 => Rewrite::Union(vec![side("left"), side("right")]),
            3..5 if depth > 0 => Rewrite::Intersection(vec![side("left"), side("right")]),
            5..7 if depth > 0 => minus(side("left"), side("right")),
            _ => match self.pick(name, operands) {
                operand if let Some((tupleset, target)) = operand.split_once("->") => any(tupleset, target),
                operand if let Some((tupleset, target)) = operand.split_once(".all.") => all(tupleset, target),
                member => computed(member),
            },
        }
    }

    /// Each permission uses earlier ones, or itself along one direction of a tree. So no cycle spans the company.
    pub(super) fn permissions(&self) -> Vec<(&'static str, Rewrite)> {
        let of_team = ["member", "member", "member", "lead", "banned", "org->member", "org->admin", "org->banned"];
        let recursion = |name| self.pick(name, &["parent", "child"]).to_owned() + "->" + name;
        let (active, access) = (recursion("active"), recursion("access"));
        let operands: [(&str, &[&str], &[&str]); 5] = [
            ("active", &of_team, &[&active, "parent->lead", "parent->member"]),
            ("access", &of_team, &[&access, "active", "active", "parent->active", "child.all.active"]),
            ("enter", &["member", "staff", "admin", "banned"], &["team->access", "team.all.active"]),
            ("open", &["viewer", "viewer", "banned", "org->member"], &["org->enter", "org->banned", "parent->open"]),
            ("view", &["viewer", "viewer", "banned", "org->member"], &["org->enter", "org->banned", "folder->open"]),
        ];
        operands.map(|(name, some, more)| (name, self.rewrite(name, &[some, more].concat(), 2))).into()
    }

    fn schema(&self) -> SchemaText {
        let mut permissions = self.permissions().into_iter();
        let mut permission = |schema: SchemaText| {
            let (name, rewrite) = permissions.next().expect("one for each");
            schema.permission(name, rewrite)
        };
        let anybody = "user user:* team#member team#active team#access org#member";
        let teams = SchemaText::with_users()
            .caveat("ca", "aa", "aa")
            .caveat("cb", "bb", "bb")
            .definition("team")
            .relation("org", "org")
            .relation("parent", "team")
            .relation("child", "team")
            .relation("member", "user team#member")
            .relation("lead", "user user:*")
            .relation("banned", "user team#member");
        let teams = permission(teams);
        let org = permission(teams)
            .definition("org")
            .relation("team", "team")
            .relation("admin", "user")
            .relation("member", "user team#member")
            .relation("staff", "team#active team#access")
            .relation("banned", "user team#member");
        let shared = |schema: SchemaText, name, folder| {
            let schema = schema.definition(name).relation("org", "org").relation(folder, "folder");
            schema.relation("viewer", anybody).relation("banned", anybody)
        };
        let folders = shared(permission(org), "folder", "parent");
        let documents = shared(permission(folders), "doc", "folder");
        permission(documents)
    }

    fn relationships(&self, teams: usize) -> Vec<String> {
        let mut found = vec![format!("org:acme#admin@{ADMINISTRATOR}")];
        // Each kind of relationship is rare, common or general, and so are its caveats and expirations.
        let mut add = |kind: &str, index: usize, percentages: &[usize], text: String| {
            if self.holds(kind, index, percentages) {
                let has = |what: &str| self.holds(&format!("{kind} {what}"), index, &[0, 0, 0, 0, 20, 100]);
                let caveat = if has("caveat") { [" with ca", " with cb"][index % 2] } else { "" };
                let expiration = if has("expiration") { " until 9000000" } else { "" };
                found.push(format!("{text}{caveat}{expiration}"));
            }
        };
        let shared = self.pick("shared", &["member", "active", "access"]);
        for n in 0..teams {
            let (team, other) = (format!("team:t{n}"), format!("team:t{}", n ^ 1));
            add("team's org", n, &[100], format!("{team}#org@org:acme"));
            add("org's team", n, &[100], format!("org:acme#team@{team}"));
            add("employees", n, &[100, 80], format!("org:acme#member@{team}#member"));
            add("staff", n, &[100, 50], format!("org:acme#staff@{team}#{}", self.pick("of", &["active", "access"])));
            add("banned team", n, &[0, 20], format!("org:acme#banned@{team}#member"));
            add("rival", n, &[0, 20], format!("{team}#banned@{other}#member"));
            add("open team", n, &[0, 0, 10], format!("{team}#lead@user:*"));
            add("lead", n, &[100], format!("{team}#lead@user:u{n}-0"));
            for person in 0..PEOPLE_PER_TEAM {
                let (user, at) = (format!("user:u{n}-{person}"), n * PEOPLE_PER_TEAM + person);
                add("person", at, &[100], format!("{team}#member@{user}"));
                add("second team", at, &[0, 30], format!("team:t{}#member@{user}", self.number("team", at, n + 1)));
                add("banned person", at, &[0, 10], format!("org:acme#banned@{user}"));
                add("banned in team", at, &[0, 10], format!("{team}#banned@{user}"));
                add("banned reader", at, &[0, 10], format!("doc:all#banned@{user}"));
            }
            add("all", n, &[100], format!("doc:all#viewer@{team}#{shared}"));
            add("root folder", n, &[100, 50], format!("folder:f0#viewer@{team}#{shared}"));
            for (object, kind) in [(format!("folder:f{}", n + 1), "folder"), (format!("doc:d{n}"), "doc")] {
                add("owner", n, &[100], format!("{object}#org@org:acme"));
                add(&format!("{kind} of team"), n, &[100, 50], format!("{object}#viewer@{team}#{shared}"));
                add(&format!("{kind} of top"), n, &[0, 50, 100], format!("{object}#viewer@team:t0#{shared}"));
                add(&format!("{kind} of org"), n, &[0, 50], format!("{object}#viewer@org:acme#member"));
                add(&format!("public {kind}"), n, &[0, 0, 50], format!("{object}#viewer@user:*"));
                add(&format!("closed {kind}"), n, &[0, 20], format!("{object}#banned@{other}#{shared}"));
            }
            add("subfolder", n, &[100], format!("folder:f{}#parent@folder:f{}", n + 1, n / CHILDREN));
            add("filed", n, &[100], format!("doc:d{n}#folder@folder:f{}", n + 1));
            if let Some(parent) = n.checked_sub(1).map(|n| format!("team:t{}", n / CHILDREN)) {
                add("parent", n, &[100], format!("{team}#parent@{parent}"));
                add("child", n, &[100], format!("{parent}#child@{team}"));
                add("nested", n, &[0, 100], format!("{parent}#member@{team}#member"));
            }
            if n > 1 {
                add("merged", n, &[0, 0, 50], format!("{team}#member@{other}#member"));
            }
        }
        for text in ["doc:all#org@org:acme", "doc:all#folder@folder:f0", "folder:f0#org@org:acme"] {
            add(text, 0, &[100], text.to_owned());
        }
        add("public", 0, &[0, 0, 0, 100], "doc:all#viewer@user:*".to_owned());
        found
    }

    /// The company with this many teams, and the number of its relationships.
    pub(super) fn fixture(&self, teams: usize) -> (Fixture, usize) {
        let relationships = self.relationships(teams);
        let context = self
            .pick("context", &["{}", r#"{"aa": true}"#, r#"{"aa": true, "bb": false}"#, r#"{"aa": true, "bb": true}"#]);
        let view = in_graph(relationships.iter().map(|text| qualified(text)));
        (Fixture { view, ..Fixture::new(self.schema(), &[]) }.under(100, context), relationships.len())
    }
}
