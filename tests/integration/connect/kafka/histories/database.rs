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

/// A user has several logins, and each mapping uses another one.
const MAPPINGS: u32 = 4;
const MAPPING: &str = r#"
source = "crm"
tables.bans.relationships = ["doc:{object}#banned@user:{subject -> users.login}"]
tables.members.relationships = ["team:{object}#member@user:{subject -> users.login}"]
tables.shares.relationships = ["doc:{object}#viewer@team:{subject -> teams.name}#member"]
tables.teambans.relationships = ["doc:{object}#banned@team:{subject}#member"]
tables.viewers.relationships = ["doc:{object}#viewer@user:{subject -> users.login}"]
"#;

/// Most users have no relationships. Their rows let a reload remove a few others without a confirmation.
const USERS: u8 = 8;
/// Only grants join teams. All but the first are too many to remove without a confirmation.
const TEAMS: u8 = 7;
const HOUR_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Teams,
    Users,
    Bans,
    Members,
    Shares,
    TeamBans,
    Viewers,
}

impl Table {
    pub(super) const ALL: [Self; 7] =
        [Self::Teams, Self::Users, Self::Bans, Self::Members, Self::Shares, Self::TeamBans, Self::Viewers];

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
    /// Inserts the row again with a new key, and then deletes the old one.
    Rekey(Row),
    /// Empties a table, and inserts the row of this subject and the object 0 again, with a new key.
    Truncate(Table, u8),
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
    /// An operator asks for the teams, and Debezium is restarted after the first one.
    Interrupted,
}

#[derive(Clone)]
pub(super) struct Event {
    pub(super) table: Table,
    /// `None` for a truncation.
    pub(super) id: Option<u32>,
    /// `None` for a tombstone.
    pub(super) value: Option<Value>,
    pub(super) time: i64,
}

pub(super) type Relationships = BTreeSet<String>;

pub(super) struct Database {
    /// Whether each row has its subject.
    rows: BTreeMap<Row, bool>,
    /// How often each row has got a new key.
    new_keys: BTreeMap<Row, u32>,
    renames: [u32; USERS as usize],
    /// The number of the mapping in use.
    mapping: u32,
    lsn: u64,
    time: i64,
}

impl Database {
    /// Its messages are backdated by three days, as after a long outage of the connector.
    pub(super) fn new() -> Self {
        let users = (0..USERS).map(|user| (Table::Users, 0, user));
        let rows = users.chain((0..TEAMS).map(|team| (Table::Teams, 0, team))).map(|row| (row, true)).collect();
        let time = jiff::Timestamp::now().as_millisecond() - 72 * HOUR_MS;
        Self { rows, new_keys: BTreeMap::new(), renames: Default::default(), mapping: 0, lsn: 1_000, time }
    }

    pub(super) fn mapping(&self) -> String {
        MAPPING.replace("users.login", &format!("users.login{}", self.mapping))
    }

    /// Goes on to the next mapping, if there is one. That renames all users, without any event.
    pub(super) fn change_mapping(&mut self) -> bool {
        let has_next = self.mapping + 1 < MAPPINGS;
        self.mapping += u32::from(has_next);
        has_next
    }

    pub(super) fn is_today(&self) -> bool {
        self.time > jiff::Timestamp::now().as_millisecond() - 2 * HOUR_MS
    }

    /// The same event, sent again now.
    pub(super) fn repeat(&mut self, event: &Event) -> Event {
        self.time += 1;
        Event { time: self.time, ..event.clone() }
    }

    pub(super) fn skip_to_today(&mut self) {
        self.time = self.time.max(jiff::Timestamp::now().as_millisecond() - HOUR_MS);
    }

    fn login(&self, user: u8, mapping: u32) -> String {
        format!("{user}_{}", 1_000 * mapping + self.renames[usize::from(user)])
    }

    pub(super) fn relationships(&self) -> Relationships {
        self.relationships_where(|_| true)
    }

    pub(super) fn relationships_without(&self, table: Table) -> Relationships {
        self.relationships_where(|of| of != table)
    }

    fn relationships_where(&self, is_wanted: impl Fn(Table) -> bool) -> Relationships {
        let relationship = |&(table, object, subject): &Row| {
            let user = format!("user:{}", self.login(subject, self.mapping));
            let team = format!("team:{subject}#member");
            match table {
                Table::Teams | Table::Users => None,
                Table::Bans => Some(format!("doc:{object}#banned@{user}")),
                Table::Members => Some(format!("team:{object}#member@{user}")),
                Table::Shares => Some(format!("doc:{object}#viewer@{team}")),
                Table::TeamBans => Some(format!("doc:{object}#banned@{team}")),
                Table::Viewers => Some(format!("doc:{object}#viewer@{user}")),
            }
        };
        let rows = self.rows.iter().filter(|(row, has_subject)| **has_subject && is_wanted(row.0));
        rows.filter_map(|(row, _)| relationship(row)).collect()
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
            Change::Delete(row) | Change::Rekey(row) if !self.rows.contains_key(&row) => Vec::new(),
            Change::Delete(row) => {
                self.rows.remove(&row);
                self.deletion(row)
            }
            Change::Rekey(row) => {
                let old_keys = self.new_keys.clone();
                *self.new_keys.entry(row).or_default() += 1;
                let mut events = vec![self.event(row, "c", "false", false)];
                let new_keys = std::mem::replace(&mut self.new_keys, old_keys);
                self.begin();
                events.extend(self.deletion(row));
                self.new_keys = new_keys;
                events
            }
            Change::Truncate(table, subject) => {
                let mut events = vec![Event { id: None, ..self.event((table, 0, 0), "t", "false", false) }];
                let row = (table, 0, subject);
                self.rows.retain(|other, _| other.0 != table || *other == row);
                if self.rows.contains_key(&row) {
                    self.begin();
                    *self.new_keys.entry(row).or_default() += 1;
                    events.push(self.event(row, "c", "false", false));
                }
                events
            }
            Change::Rename(user) => {
                self.renames[usize::from(user)] += 1;
                vec![self.event((Table::Users, 0, user), "u", "false", false)]
            }
        }
    }

    fn deletion(&mut self, row: Row) -> Vec<Event> {
        vec![self.event(row, "d", "false", false), Event { value: None, ..self.event(row, "d", "false", false) }]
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
            if matches!(kind, Snapshot::Interrupted) {
                break;
            }
        }
        events
    }

    fn event(&mut self, row: Row, op: &str, marker: &str, is_initial: bool) -> Event {
        self.time += 1;
        let (table, object, subject) = row;
        let id = 100 * self.new_keys.get(&row).copied().unwrap_or_default() + u32::from(10 * object + subject);
        let after = self.rows.get(&row).map(|has_subject| match table {
            Table::Teams => json!({ "id": id, "name": subject }),
            Table::Users => {
                (0..MAPPINGS).map(|mapping| (format!("login{mapping}"), self.login(subject, mapping))).collect()
            }
            _ => json!({ "id": id, "object": object, "subject": has_subject.then_some(subject) }),
        });
        let last_commit = (!is_initial).then(|| (self.lsn - 8).to_string());
        let sequence = json!([last_commit, self.lsn.to_string()]).to_string();
        let source = json!({ "snapshot": marker, "lsn": self.lsn, "sequence": sequence, "ts_ms": self.time });
        let value = json!({ "op": op, "before": null, "after": after, "source": source, "ts_ms": self.time });
        Event { table, id: Some(id), value: Some(value), time: self.time }
    }
}

/// A document, and a user who may view it.
pub(super) type Access<'r> = (&'r str, &'r str);

pub(super) fn allowed(relationships: &Relationships) -> BTreeSet<Access<'_>> {
    allowed_despite(relationships, relationships)
}

/// The access that `grants` give, and `bans` do not take away.
pub(super) fn allowed_despite<'r>(grants: &'r Relationships, bans: &'r Relationships) -> BTreeSet<Access<'r>> {
    let [viewers, banned] = [(grants, "#viewer"), (bans, "#banned")].map(|(relationships, relation)| {
        let pairs: Vec<(&str, &str)> = relationships.iter().filter_map(|it| it.split_once('@')).collect();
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
