//! A small database with grants, bans, and teams that do both, and the events that Debezium for PostgreSQL sends about it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

pub(super) const SCHEMA: &str = "
definition user {}
definition team { relation member: user }
definition doc {
    relation viewer: user | team#member
    relation banned: user | team#member
    permission view = viewer - banned
}
definition pass { relation holder: user }
";

pub(super) const MAPPING: &str = r#"
source = "crm"
tables.bans.relationships = ["doc:{object}#banned@user:{subject -> users.login}"]
tables.members.relationships = ["team:{object}#member@user:{subject -> users.login}"]
tables.shares.relationships = ["doc:{object}#viewer@team:{subject}#member"]
tables.teambans.relationships = ["doc:{object}#banned@team:{subject}#member"]
tables.viewers.relationships = ["doc:{object}#viewer@user:{subject -> users.login}"]
"#;

/// Most users have no relationships. Their rows let a reload remove a few others without a confirmation.
const USERS: u8 = 8;
const HOUR_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Users,
    Bans,
    Members,
    Shares,
    TeamBans,
    Viewers,
}

impl Table {
    pub(super) const ALL: [Self; 6] =
        [Self::Users, Self::Bans, Self::Members, Self::Shares, Self::TeamBans, Self::Viewers];

    pub(super) fn topic(self) -> String {
        format!("crm.public.{self:?}").to_lowercase()
    }
}

/// A table, and the numbers of the object and the subject. `(Members, 1, 2)` makes user 2 a member of team 1.
pub(super) type Row = (Table, u8, u8);

#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Put(Row),
    /// Sets the subject to NULL, so that the row has no relationship.
    Clear(Row),
    Delete(Row),
    /// Gives a user a new login: `2_0` becomes `2_1`.
    Rename(u8),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Snapshot {
    /// Debezium has lost its position, and reads all tables.
    Initial,
    /// An operator asks for all tables.
    Blocking,
    /// The same, but it ends before the last row of this table.
    Unfinished(Table),
    /// It omits this table, and looks like an initial snapshot.
    Without(Table),
}

pub(super) struct Event {
    pub(super) row: Row,
    pub(super) key: Value,
    /// `None` for a tombstone.
    pub(super) value: Option<Value>,
    pub(super) time: i64,
}

pub(super) type Relationships = BTreeSet<String>;

pub(super) struct Database {
    /// Whether each row has its subject.
    rows: BTreeMap<Row, bool>,
    renames: [u32; USERS as usize],
    lsn: u64,
    time: i64,
}

impl Database {
    /// Its messages are backdated by three days, as after a long outage of the connector.
    pub(super) fn new() -> Self {
        let rows = (0..USERS).map(|user| ((Table::Users, 0, user), true)).collect();
        let time = jiff::Timestamp::now().as_millisecond() - 72 * HOUR_MS;
        Self { rows, renames: Default::default(), lsn: 1_000, time }
    }

    pub(super) fn skip_to_today(&mut self) {
        self.time = self.time.max(jiff::Timestamp::now().as_millisecond() - HOUR_MS);
    }

    fn login(&self, user: u8) -> String {
        format!("{user}_{}", self.renames[usize::from(user)])
    }

    pub(super) fn relationships(&self) -> Relationships {
        let relationship = |&(table, object, subject): &Row| {
            let (user, team) = (format!("user:{}", self.login(subject)), format!("team:{subject}#member"));
            match table {
                Table::Users => None,
                Table::Bans => Some(format!("doc:{object}#banned@{user}")),
                Table::Members => Some(format!("team:{object}#member@{user}")),
                Table::Shares => Some(format!("doc:{object}#viewer@{team}")),
                Table::TeamBans => Some(format!("doc:{object}#banned@{team}")),
                Table::Viewers => Some(format!("doc:{object}#viewer@{user}")),
            }
        };
        self.rows.iter().filter(|(_, has_subject)| **has_subject).filter_map(|(row, _)| relationship(row)).collect()
    }

    fn begin(&mut self) {
        self.lsn += 100;
        self.time += 2_000;
    }

    pub(super) fn change(&mut self, change: Change) -> Vec<Event> {
        self.begin();
        match change {
            Change::Put(row) | Change::Clear(row) => {
                let before = self.rows.insert(row, matches!(change, Change::Put(_)));
                vec![self.event(row, if before.is_some() { "u" } else { "c" }, "false", false)]
            }
            Change::Delete(row) if !self.rows.contains_key(&row) => Vec::new(),
            Change::Delete(row) => {
                self.rows.remove(&row);
                vec![
                    self.event(row, "d", "false", false),
                    Event { value: None, ..self.event(row, "d", "false", false) },
                ]
            }
            Change::Rename(user) => {
                self.renames[usize::from(user)] += 1;
                vec![self.event((Table::Users, 0, user), "u", "false", false)]
            }
        }
    }

    /// An empty table has no event.
    pub(super) fn snapshot(&mut self, kind: Snapshot) -> Vec<Event> {
        self.begin();
        let is_read = |row: &Row| !matches!(kind, Snapshot::Without(table) if table == row.0);
        let rows: Vec<Row> = self.rows.keys().copied().filter(is_read).collect();
        let mut events = Vec::new();
        for (at, row) in rows.iter().enumerate() {
            let marker = match rows.get(at + 1) {
                None => "last",
                Some(_) if at == 0 => "first",
                Some(next) if next.0 != row.0 => "last_in_data_collection",
                Some(_) if rows[at - 1].0 != row.0 => "first_in_data_collection",
                Some(_) => "true",
            };
            if matches!(kind, Snapshot::Unfinished(table) if table <= row.0) && marker.starts_with("last") {
                break;
            }
            events.push(self.event(*row, "r", marker, matches!(kind, Snapshot::Initial | Snapshot::Without(_))));
        }
        events
    }

    fn event(&mut self, row: Row, op: &str, marker: &str, is_initial: bool) -> Event {
        self.time += 1;
        let (table, object, subject) = row;
        let id = 10 * object + subject;
        let after = self.rows.get(&row).map(|has_subject| match table {
            Table::Users => json!({ "id": id, "login": self.login(subject) }),
            _ => json!({ "id": id, "object": object, "subject": has_subject.then_some(subject) }),
        });
        let last_commit = (!is_initial).then(|| (self.lsn - 8).to_string());
        let sequence = json!([last_commit, self.lsn.to_string()]).to_string();
        let source = json!({ "snapshot": marker, "lsn": self.lsn, "sequence": sequence, "ts_ms": self.time });
        let value = json!({ "op": op, "before": null, "after": after, "source": source, "ts_ms": self.time });
        Event { row, key: json!({ "id": id }), value: Some(value), time: self.time }
    }
}

/// The documents, each with a user who may view it.
pub(super) fn allowed(relationships: &Relationships) -> BTreeSet<(&str, &str)> {
    let pairs: Vec<(&str, &str)> = relationships.iter().filter_map(|it| it.split_once('@')).collect();
    let [viewers, banned] = ["#viewer", "#banned"].map(|relation| {
        let mut found = BTreeSet::new();
        for &(userset, subject) in &pairs {
            let Some(doc) = userset.strip_suffix(relation) else { continue };
            found.extend(subject.starts_with("user:").then_some((doc, subject)));
            found.extend(pairs.iter().filter(|(team, _)| *team == subject).map(|(_, member)| (doc, *member)));
        }
        found
    });
    &viewers - &banned
}

/// A relationship or a subject without the part of the login that changes, and that part.
pub(super) fn split_login(text: &str) -> (&str, u32) {
    text.split_once('_').map_or((text, 0), |(rest, renames)| (rest, renames.parse().expect("a number")))
}
