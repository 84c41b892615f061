//! Resolves the *lookups* of a connector's mapping file, which are joins between tables: `{user_id -> users.login}` is
//! the column `login` of the row of `users` whose key is `user_id`. When that value changes, the relationships of all
//! rows that look it up are derived again in the same job.
//!
//! Kept in memory: the looked up columns, and the rows with lookups. The cluster stores all of it with the rows, so
//! that it matches the stored position wherever a connector continues. There may be tens of millions of rows, so each
//! takes few allocations: tables are referred to by numbers, and values are packed into one byte array.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use crate::change::{Change, RowUpdate, RowVersion, State};
use crate::mapping::{BoundTable, TableName};
use crate::row::{ColumnValue, RowKey};

/// The rows that are looked up, and the rows that look them up.
#[derive(Debug, Default)]
pub struct RowLookups {
    tables: Vec<Linked>,
    /// The mappings of the tables. A table that was altered has several.
    bound: Vec<Arc<BoundTable>>,
    /// The rows with lookups, by number; `None` is a free slot.
    rows: Vec<Option<Row>>,
    free: Vec<u32>,
    /// For a source that repeats changes: the last version of each of these rows, and of some deleted rows, by table
    /// and key.
    newest: Option<HashMap<(usize, Box<str>), RowVersion>>,
}

/// A table whose rows have lookups, or are looked up.
#[derive(Debug)]
struct Linked {
    name: TableName,
    /// The values that can be looked up, by key.
    found: HashMap<Box<str>, Found>,
    /// The rows with lookups, by key.
    rows: HashMap<Arc<str>, u32>,
    /// The rows that look up a row, by its key, whether or not that row exists.
    by: HashMap<Box<str>, BTreeSet<u32>>,
}

/// What lookups find of a row.
#[derive(Debug)]
enum Found {
    /// The rows that look these values up are stored with them.
    Joined(Packed),
    /// Those rows may be stored with other values, so the row's next change derives them again in any case.
    Offered(Packed),
    Hidden,
}

/// Which looked up values of a row have changed.
#[derive(Debug)]
enum ChangedValues {
    All,
    Columns(BTreeSet<String>),
}

/// The effect of some changes.
pub struct Applied {
    /// The changes, without repeated ones.
    pub changes: Vec<RowUpdate>,
    /// The other rows whose relationships change because of them. Each takes four bytes until it is unpacked.
    pub dependents: Vec<Dependent>,
}

/// A row whose looked up values have changed. Valid until the next changes are applied.
#[derive(Debug, Clone, Copy)]
pub struct Dependent(u32);

#[derive(Debug)]
struct Row {
    table: u32,
    key: Arc<str>,
    values: Packed,
    version: RowVersion,
}

/// The used values of a row: for each its length, or a marker for a missing value, and the text.
#[derive(Debug)]
struct Packed {
    bound: u32,
    bytes: Box<[u8]>,
}

const NULL: u32 = u32::MAX;
const UNCHANGED: u32 = u32::MAX - 1;
/// How many versions of deleted rows are remembered, beyond the number of existing rows.
const MAX_TOMBSTONES: usize = 100_000;

fn number(count: usize) -> u32 {
    u32::try_from(count).expect("fewer rows fit into memory")
}

impl Packed {
    fn new(bound: u32, table: &BoundTable, values: &[ColumnValue]) -> Self {
        let mut bytes = Vec::new();
        for (_, value) in table.used(values) {
            let (length, text) = match value {
                ColumnValue::Text(text) => (number(text.len()), text.as_str()),
                ColumnValue::Null => (NULL, ""),
                ColumnValue::Unchanged => (UNCHANGED, ""),
            };
            bytes.extend_from_slice(&length.to_ne_bytes());
            bytes.extend_from_slice(text.as_bytes());
        }
        Self { bound, bytes: bytes.into() }
    }

    /// The values, in the order of the used columns.
    fn values(&self) -> impl Iterator<Item = ColumnValue> {
        let mut rest = &*self.bytes;
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk()?;
            let length = u32::from_ne_bytes(*length);
            let bytes = if matches!(length, NULL | UNCHANGED) { 0 } else { length as usize };
            let (text, after) = after.split_at(bytes);
            rest = after;
            Some(match length {
                NULL => ColumnValue::Null,
                UNCHANGED => ColumnValue::Unchanged,
                _ => ColumnValue::Text(String::from_utf8_lossy(text).into_owned()),
            })
        })
    }

    /// The row's values, with null in unused columns.
    fn unpack(&self, table: &BoundTable) -> Vec<ColumnValue> {
        let mut values = self.values();
        let value = |at| if table.uses(at) { values.next().unwrap_or(ColumnValue::Null) } else { ColumnValue::Null };
        (0..table.columns().len()).map(value).collect()
    }

    fn column(&self, table: &BoundTable, name: &str) -> Option<ColumnValue> {
        let used = table.columns().iter().enumerate().filter(|(at, _)| table.uses(*at));
        let ((_, column), value) = used.zip(self.values()).find(|((_, column), _)| column.name == name)?;
        column.text(&value).map(|text| ColumnValue::Text(text.to_owned())).or(Some(value))
    }
}

impl Found {
    fn values(&self) -> Option<&Packed> {
        match self {
            Self::Joined(values) | Self::Offered(values) => Some(values),
            Self::Hidden => None,
        }
    }
}

impl ChangedValues {
    fn add(&mut self, later: Self) {
        match (self, later) {
            (Self::Columns(columns), Self::Columns(more)) => columns.extend(more),
            (all, _) => *all = Self::All,
        }
    }

    /// Whether the rows of `table` read one of these values of the table `joined`.
    fn are_read_by(&self, table: &BoundTable, joined: &TableName) -> bool {
        match self {
            Self::All => true,
            Self::Columns(columns) => {
                table.lookups().iter().any(|it| it.table == *joined && columns.contains(&it.column))
            }
        }
    }
}

/// The rows that `values` refers to in lookups.
fn targets(table: &BoundTable, values: &[ColumnValue]) -> Vec<(TableName, RowKey)> {
    let target = |lookup: &crate::mapping::BoundLookup| {
        let key = values.get(lookup.by).and_then(ColumnValue::text)?;
        Some((lookup.table.clone(), RowKey::new([key])))
    };
    table.lookups().iter().filter_map(target).collect()
}

impl RowLookups {
    /// Lookups for a source that may send older states again, and changes of different rows in another order.
    pub fn repeating() -> Self {
        Self { newest: Some(HashMap::new()), ..Self::default() }
    }

    /// Applies changes in order, and finds the rows whose relationships change because of them.
    pub fn apply(&mut self, mut changes: Vec<RowUpdate>) -> Applied {
        self.drop_older(&mut changes);
        let mut touched: HashMap<(usize, &RowKey), (RowVersion, ChangedValues)> = HashMap::new();
        let mut changed: HashSet<u32> = HashSet::new();
        for RowUpdate { table: name, key, change } in &changes {
            let at = self.table(name);
            let values = match &change.state {
                State::Present { table, values } => {
                    if !table.lookups().is_empty() {
                        changed.insert(self.remember(at, key, table, values, change.version));
                    }
                    if table.is_looked_up() { self.join(at, key, table, values) } else { None }
                }
                State::Gone => {
                    self.leave(at, key);
                    self.tables[at].found.remove(key.as_str()).map(|_| ChangedValues::All)
                }
            };
            if let Some(values) = values {
                let known =
                    touched.entry((at, key)).or_insert((change.version, ChangedValues::Columns(BTreeSet::new())));
                known.0 = change.version;
                known.1.add(values);
            }
        }
        // A row that depends on several changes gets the version of the newest.
        let mut touched: Vec<_> = touched.into_iter().collect();
        touched.sort_unstable_by_key(|(_, (version, _))| std::cmp::Reverse(*version));
        let mut again: Vec<(u32, u32)> = Vec::new();
        for (cause, ((at, key), (_, values))) in touched.iter().enumerate() {
            let Linked { name, by, .. } = &self.tables[*at];
            let is_affected = |row: &&u32| {
                let table = self.rows[**row as usize].as_ref().map(|row| &self.bound[row.values.bound as usize]);
                !changed.contains(*row) && table.is_some_and(|table| values.are_read_by(table, name))
            };
            again.extend(
                by.get(key.as_str()).into_iter().flatten().filter(is_affected).map(|row| (*row, number(cause))),
            );
        }
        again.sort_unstable();
        again.dedup_by_key(|(row, _)| *row);
        let mut dependents = Vec::with_capacity(again.len());
        for (row, cause) in again {
            let (_, (version, _)) = &touched[cause as usize];
            self.advance(row, *version);
            dependents.push(Dependent(row));
        }
        Applied { changes, dependents }
    }

    /// The row, with a version that is newer than its stored one.
    pub fn unpack(&self, Dependent(number): Dependent) -> Option<RowUpdate> {
        let row = self.rows.get(number as usize)?.as_ref()?;
        let table = self.bound[row.values.bound as usize].clone();
        let state = State::Present { values: row.values.unpack(&table), table };
        let name = self.tables[row.table as usize].name.clone();
        Some(RowUpdate { table: name, key: RowKey::stored(&row.key), change: Change { version: row.version, state } })
    }

    /// Gives a row a new version, because a row that it looks up has changed at `version`.
    fn advance(&mut self, number: u32, version: RowVersion) {
        let Some(row) = &mut self.rows[number as usize] else { return };
        match &mut self.newest {
            // While all rows are read, a looked up row may arrive after the rows that look it up.
            None if version <= row.version => row.version.part = row.version.part.saturating_add(1),
            None => row.version = version,
            // The row's own next change must be newer, even if it is older than the change of the looked up row.
            Some(newest) => {
                row.version.part = row.version.part.saturating_add(1);
                newest.insert((row.table as usize, row.key.as_ref().into()), row.version);
            }
        }
    }

    /// Replaces the values of a looked up row. `None` if no value has changed that any row looks up.
    fn join(
        &mut self,
        at: usize,
        key: &RowKey,
        table: &Arc<BoundTable>,
        values: &[ColumnValue],
    ) -> Option<ChangedValues> {
        let new = Packed::new(self.bound(table), table, values);
        let Linked { name, found, .. } = &self.tables[at];
        let changed = match found.get(key.as_str()) {
            Some(Found::Joined(old)) => {
                let old_table = &self.bound[old.bound as usize];
                let lookups = self.bound.iter().flat_map(|other| other.lookups()).filter(|it| it.table == *name);
                let differs = |column: &&String| old.column(old_table, column) != new.column(table, column);
                let columns: BTreeSet<String> = lookups.map(|it| &it.column).filter(differs).cloned().collect();
                (!columns.is_empty()).then_some(ChangedValues::Columns(columns))
            }
            Some(Found::Offered(_) | Found::Hidden) | None => Some(ChangedValues::All),
        };
        self.tables[at].found.insert(key.as_str().into(), Found::Joined(new));
        changed
    }

    /// Makes the values of a row available to lookups. The row's own lookups are not followed.
    pub(crate) fn offer(&mut self, name: &TableName, key: &RowKey, change: &Change) {
        if let State::Present { table, values } = &change.state {
            let (at, found) = (self.table(name), Packed::new(self.bound(table), table, values));
            self.tables[at].found.insert(key.as_str().into(), Found::Offered(found));
        }
    }

    /// Lets the next change of each looked up row derive its dependent rows again, whether or not a value changes. A connector
    /// may have died between the calls that store the row and those rows.
    pub(crate) fn doubt(&mut self) {
        for found in self.tables.iter_mut().flat_map(|table| table.found.values_mut()) {
            *found = match std::mem::replace(found, Found::Hidden) {
                Found::Joined(values) | Found::Offered(values) => Found::Offered(values),
                Found::Hidden => Found::Hidden,
            };
        }
    }

    /// Lets no lookup find a row until it changes. Its change or deletion still derives the rows again that look it up.
    pub(crate) fn hide(&mut self, name: &TableName, key: &RowKey) {
        let at = self.table(name);
        self.tables[at].found.insert(key.as_str().into(), Found::Hidden);
    }

    /// If the source repeats changes, drops states that are older than the known state of their row.
    fn drop_older(&mut self, changes: &mut Vec<RowUpdate>) {
        let Some(mut newest) = self.newest.take() else { return };
        changes.retain(|RowUpdate { table: name, key, change }| {
            let known = newest.entry((self.table(name), key.as_str().into())).or_insert(change.version);
            let is_older = change.version < *known;
            *known = change.version.max(*known);
            !is_older
        });
        let is_there = |(at, key): &(usize, Box<str>)| {
            let table = &self.tables[*at];
            table.rows.contains_key(&**key) || table.found.contains_key(key)
        };
        let rows: usize = self.tables.iter().map(|table| table.rows.len() + table.found.len()).sum();
        if newest.len() > MAX_TOMBSTONES + 2 * rows {
            newest.retain(|row_id, _| is_there(row_id));
        }
        self.newest = Some(newest);
    }

    /// The number of this table; adds it if it is new.
    fn table(&mut self, name: &TableName) -> usize {
        self.tables.iter().position(|table| table.name == *name).unwrap_or_else(|| {
            let found = HashMap::new();
            let rows = HashMap::new();
            let by = HashMap::new();
            self.tables.push(Linked { name: name.clone(), found, rows, by });
            self.tables.len() - 1
        })
    }

    fn bound(&mut self, table: &Arc<BoundTable>) -> u32 {
        let known = self.bound.iter().rposition(|known| Arc::ptr_eq(known, table));
        number(known.unwrap_or_else(|| {
            self.bound.push(table.clone());
            self.bound.len() - 1
        }))
    }

    /// Remembers a row that has lookups, and returns its number.
    fn remember(
        &mut self,
        at: usize,
        key: &RowKey,
        table: &Arc<BoundTable>,
        values: &[ColumnValue],
        version: RowVersion,
    ) -> u32 {
        self.leave(at, key);
        let row = self.free.pop().unwrap_or_else(|| {
            self.rows.push(None);
            number(self.rows.len() - 1)
        });
        for (name, target) in targets(table, values) {
            let other = self.table(&name);
            self.tables[other].by.entry(target.as_str().into()).or_default().insert(row);
        }
        let key: Arc<str> = key.as_str().into();
        self.tables[at].rows.insert(key.clone(), row);
        let values = Packed::new(self.bound(table), table, values);
        self.rows[row as usize] = Some(Row { table: number(at), key, values, version });
        row
    }

    /// Forgets the lookups of a row.
    fn leave(&mut self, at: usize, key: &RowKey) {
        let Some(number) = self.tables[at].rows.remove(key.as_str()) else { return };
        let Some(row) = self.rows[number as usize].take() else { return };
        self.free.push(number);
        let table = self.bound[row.values.bound as usize].clone();
        for (name, target) in targets(&table, &row.values.unpack(&table)) {
            let other = self.table(&name);
            let by = &mut self.tables[other].by;
            if let Some(others) = by.get_mut(target.as_str()) {
                others.remove(&number);
                if others.is_empty() {
                    by.remove(target.as_str());
                }
            }
        }
    }

    /// The values of a row followed by its looked up values, with `unknown` for those of missing rows; and which row is
    /// missing, if any is.
    pub fn resolve(
        &self,
        table: &BoundTable,
        values: &[ColumnValue],
        unknown: &ColumnValue,
    ) -> (Vec<ColumnValue>, Option<String>) {
        let mut all = values.to_vec();
        let mut missing = None;
        for lookup in table.lookups() {
            let Some(key) = values.get(lookup.by).and_then(ColumnValue::text) else {
                all.push(ColumnValue::Null);
                continue;
            };
            let other = self.tables.iter().find(|other| other.name == lookup.table);
            let found = other.and_then(|other| other.found.get(RowKey::new([key]).as_str())?.values());
            let Some(found) = found else {
                missing.get_or_insert_with(|| format!("{} has no row {key} yet", lookup.table));
                all.push(unknown.clone());
                continue;
            };
            let value = found.column(&self.bound[found.bound as usize], &lookup.column);
            all.push(value.unwrap_or(ColumnValue::Null));
        }
        (all, missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mapping::Mapping;
    use crate::row::{Column, ColumnKind};

    const MAPPING: &str = r#"
source = "crm"
[tables.members]
relationships = ["team:{team}#member@user:{person -> people.login}"]
[tables.readers]
relationships = ["list:{team}#reader@mailbox:{person -> people.mail}"]
[tables.people]
relationships = ["plan:{plan}#user@user:{login}"]
"#;

    /// Applies one change. Returns it, and its dependent rows.
    fn apply(lookups: &mut RowLookups, update: RowUpdate) -> Vec<RowUpdate> {
        let Applied { changes, dependents } = lookups.apply(vec![update]);
        changes.into_iter().chain(dependents.into_iter().filter_map(|row| lookups.unpack(row))).collect()
    }

    /// The state of a row whose further columns are null.
    fn state(table: &Arc<BoundTable>, row: &[&str], is_gone: bool) -> State {
        let mut values: Vec<_> = row.iter().map(|text| ColumnValue::Text((*text).to_owned())).collect();
        values.resize(table.columns().len(), ColumnValue::Null);
        if is_gone { State::Gone } else { State::Present { table: table.clone(), values } }
    }

    struct Bench {
        lookups: RowLookups,
        tables: HashMap<String, Arc<BoundTable>>,
        version: u64,
    }

    impl Bench {
        fn new() -> Self {
            let mapping = Mapping::parse(MAPPING).expect("valid");
            let column = |name: &&str| Column { name: (*name).to_owned(), kind: ColumnKind::Text };
            let tables = mapping.tables().iter().map(|table| {
                let names: &[&str] = if table.name.name == "people" {
                    &["id", "login", "mail", "plan", "visits"]
                } else {
                    &["id", "team", "person"]
                };
                let bound = mapping.bind(table, &names.iter().map(column).collect::<Vec<_>>()).expect("it fits");
                (table.name.name.clone(), Arc::new(bound))
            });
            Self { lookups: RowLookups::default(), tables: tables.collect(), version: 0 }
        }

        /// The rows derived after a change: by key, the relationships or why there are none.
        fn change(&mut self, table: &str, row: &[&str], is_gone: bool) -> Vec<(String, String)> {
            self.version += 1;
            let table = self.tables[table].clone();
            let change =
                Change { version: RowVersion { commit: self.version, part: 0 }, state: state(&table, row, is_gone) };
            let all =
                apply(&mut self.lookups, RowUpdate { table: table.name().clone(), key: RowKey::new([row[0]]), change });
            let derive = |RowUpdate { key, change, .. }| {
                assert_eq!(change.version.commit, self.version, "what is derived again is newer than it was");
                let State::Present { table, values } = &change.state else {
                    return (key.to_string(), "gone".to_owned());
                };
                let (all, missing) = self.lookups.resolve(table, values, &ColumnValue::Null);
                let given = table.relationships(&all).expect("valid");
                let given = given.iter().map(|tuple| tuple.key.to_string()).collect::<Vec<_>>().join(" ");
                (key.to_string(), missing.unwrap_or(given))
            };
            all.into_iter().map(derive).collect()
        }
    }

    #[test]
    fn rows_are_derived_again_when_a_looked_up_row_changes() {
        let mut bench = Bench::new();
        let row = |key: &str, given: &str| (key.to_owned(), given.to_owned());
        let waits = "public.people has no row 1 yet";
        assert_eq!(bench.change("members", &["m", "red", "1"], false), [row("m", waits)]);
        let ada = "team:red#member@user:ada";
        assert_eq!(bench.change("people", &["1", "ada"], false), [row("1", ""), row("m", ada)]);
        assert_eq!(bench.change("people", &["2", "bob"], false), [row("2", "")]);
        let eve = "team:red#member@user:eve";
        assert_eq!(bench.change("people", &["1", "eve"], false), [row("1", ""), row("m", eve)]);
        assert_eq!(bench.change("people", &["1"], true), [row("1", "gone"), row("m", waits)]);
        assert_eq!(bench.change("members", &["m", "red", "2"], false), [row("m", "team:red#member@user:bob")]);
        assert_eq!(bench.change("people", &["1", "ada"], false), [row("1", "")], "nobody looks there any more");
        assert_eq!(bench.change("members", &["m"], true), [row("m", "gone")]);
        assert_eq!(bench.change("people", &["2", "rob"], false), [row("2", "")]);
        assert!(bench.lookups.rows.iter().all(Option::is_none));
        assert!(bench.lookups.tables.iter().all(|table| table.rows.is_empty() && table.by.is_empty()));
    }

    #[test]
    fn only_a_changed_value_derives_the_rows_again_that_look_it_up() {
        let mut bench = Bench::new();
        bench.change("people", &["1", "ada", "a", "free", "1"], false);
        bench.change("members", &["m", "red", "1"], false);
        bench.change("readers", &["r", "red", "1"], false);
        let derived = |bench: &mut Bench, row: [&str; 5]| {
            bench.change("people", &row, false).into_iter().map(|(key, _)| key).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(derived(&mut bench, ["1", "ada", "a", "free", "2"]), "1", "the mapping does not read the counter");
        assert_eq!(derived(&mut bench, ["1", "ada", "a", "paid", "2"]), "1", "only the row itself reads the plan");
        assert_eq!(derived(&mut bench, ["1", "ada", "b", "paid", "2"]), "1 r");
        assert_eq!(derived(&mut bench, ["1", "eve", "b", "paid", "2"]), "1 m");
        bench.lookups.doubt();
        assert_eq!(derived(&mut bench, ["1", "eve", "b", "paid", "2"]), "1 m r", "the last change is read again");
        assert_eq!(derived(&mut bench, ["1", "eve", "b", "paid", "3"]), "1");
    }

    #[test]
    fn repeated_or_late_changes_do_not_affect_other_rows() {
        let mut bench = Bench::new();
        bench.lookups = RowLookups::repeating();
        let mut change = |table: &str, row: &[&str], part: u64, is_gone: bool| {
            let table = bench.tables[table].clone();
            let change = Change { version: RowVersion { commit: 1, part }, state: state(&table, row, is_gone) };
            let all = apply(
                &mut bench.lookups,
                RowUpdate { table: table.name().clone(), key: RowKey::new([row[0]]), change },
            );
            all.into_iter().map(|row| (row.key.to_string(), row.change.version.part)).collect::<Vec<_>>()
        };
        let row = |key: &str, part: u64| (key.to_owned(), part);
        assert_eq!(change("members", &["m", "red", "1"], 256, false), [row("m", 256)]);
        assert_eq!(change("people", &["1", "ada"], 2_560, false), [row("1", 2_560), row("m", 257)]);
        assert_eq!(change("people", &["1", "old"], 512, false), [], "an older name");
        assert_eq!(
            change("members", &["m", "red", "1"], 256, false),
            [],
            "the same again, from before there was a name"
        );
        assert_eq!(change("members", &["m"], 768, true), [row("m", 768)], "it went before the name came");
        assert_eq!(change("members", &["m", "red", "1"], 256, false), [], "it stays gone");
        assert_eq!(change("people", &["1", "eve"], 3_072, false), [row("1", 3_072)]);
    }
}
