//! Presents the SCIM connector's users and groups as three tables, `users`, `groups` and `members`, to which a mapping
//! file applies as it does to a database. Also converts their rows to and from the form that the cluster stores.
//!
//! No relationships are derived from an inactive user or from its memberships, and other rows cannot look the user up.

use quorate_core::model::{ObjectRef, Tuple};
use quorate_wire::quorate::v1::{self as wire, row_change};
use serde_json::Value;

use super::attributes::{ENTERPRISE, ResourceKind};
use super::directory::{Directory, Resource, RowId};
use crate::derived_row::DerivedRow;
use crate::mapping::{BoundTable, Mapping, Problem, TableMapping, TableName};
use crate::row::{Column, ColumnKind, ColumnValue, ElementKind};

const USERS: &str = "users";
const GROUPS: &str = "groups";
const MEMBERS: &str = "members";

const USER_COLUMNS: [&str; 14] = [
    "id",
    "externalId",
    "userName",
    "displayName",
    "title",
    "userType",
    "email",
    "roles",
    "employeeNumber",
    "costCenter",
    "organization",
    "division",
    "department",
    "manager",
];
const GROUP_COLUMNS: [&str; 3] = ["id", "externalId", "displayName"];
/// The id of the group; of a member that is a user, its id and two of its columns; of one that is a group, its id.
const MEMBER_COLUMNS: [&str; 5] = ["id", "user", "externalId", "userName", "subgroup"];
/// The columns that hold the id of a row, and the table of that row.
const REFERENCES: [(&str, &str, &str); 4] =
    [(MEMBERS, "id", GROUPS), (MEMBERS, "user", USERS), (MEMBERS, "subgroup", GROUPS), (USERS, "manager", USERS)];

/// A mapping, bound to the tables of SCIM.
#[derive(Debug)]
pub struct ScimTables {
    tables: Vec<BoundTable>,
    /// A table of users whose one relationship has the subject that is suspended for a leaver.
    suspended: Option<BoundTable>,
    /// Whether an `externalId` that is set may change.
    pub(super) allows_external_id_change: bool,
}

fn columns(table: &str) -> Option<Vec<Column>> {
    let names: &[&str] = match table {
        USERS => &USER_COLUMNS,
        GROUPS => &GROUP_COLUMNS,
        MEMBERS => &MEMBER_COLUMNS,
        _ => return None,
    };
    let kind = |name: &str| if name == "roles" { ColumnKind::List(ElementKind::Text) } else { ColumnKind::Text };
    Some(names.iter().map(|name| Column { name: (*name).to_owned(), kind: kind(name) }).collect())
}

fn bind(mapping: &Mapping, table: &TableMapping) -> Result<BoundTable, Vec<Problem>> {
    let refuse = |message: String| vec![mapping.missing_table(table, message)];
    let name = table.name.name.as_str();
    let columns = columns(name).filter(|_| table.name == table_name(name));
    let columns = columns.ok_or_else(|| refuse(format!("SCIM has no table {name}; use users, groups or members")))?;
    let bound = mapping.bind(table, &columns)?;
    for lookup in bound.lookups() {
        let by = columns[lookup.by].name.as_str();
        let other = lookup.table.name.as_str();
        if !REFERENCES.contains(&(name, by, other)) {
            return Err(refuse(format!(
                "{by} is not the id of a row of {other}; members can look up id -> groups, subgroup -> groups and \
                 user -> users, and users manager -> users"
            )));
        }
    }
    Ok(bound)
}

fn table_name(name: &str) -> TableName {
    TableName::parse(name).expect("the names of these tables are short")
}

impl ScimTables {
    /// Checks a mapping against the tables of SCIM.
    pub fn bind(mapping: &Mapping) -> Result<Self, Vec<Problem>> {
        let mut tables = Vec::new();
        let mut problems = Vec::new();
        let mut bound = |table| bind(mapping, table).map_err(|more| problems.extend(more)).ok();
        tables.extend(mapping.tables().iter().filter_map(&mut bound));
        let suspended = mapping.scim().map(|scim| &scim.suspend).and_then(bound);
        let allows_external_id_change = mapping.scim().is_some_and(|scim| scim.allow_external_id_change);
        if problems.is_empty() { Ok(Self { tables, suspended, allows_external_id_change }) } else { Err(problems) }
    }

    /// The attributes that the mapping reads and that are given again: names, unlike ids.
    pub(super) fn names_in_use(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for table in self.tables.iter().chain(&self.suspended) {
            let used = table.columns().iter().enumerate().filter(|(at, _)| table.uses(*at));
            names.extend(used.map(|(_, column)| column.name.as_str()));
        }
        ["userName", "displayName", "email"].into_iter().filter(|name| names.contains(name)).collect()
    }

    /// What a row gives; `None` if it does not exist.
    pub(super) fn relationships(&self, directory: &Directory, row: &RowId) -> Option<Result<Vec<Tuple>, String>> {
        self.derive_row(directory, row).map(all_or_reason)
    }

    fn derive_row(&self, directory: &Directory, row: &RowId) -> Option<DerivedRow> {
        match row {
            RowId::User(id) | RowId::Group(id) => {
                let resource = directory.get(id)?;
                let table = self.table(row).filter(|_| resource.is_active);
                Some(derive(table, directory, |name| column(resource, name)))
            }
            RowId::Membership { group, member } => {
                directory.membership(group, member)?;
                Some(self.derive_membership(directory, group, directory.get(member)?))
            }
        }
    }

    /// What `member` gives as a member of `group`.
    pub(super) fn membership_relationships(
        &self,
        directory: &Directory,
        group: &str,
        member: &Resource,
    ) -> Result<Vec<Tuple>, String> {
        all_or_reason(self.derive_membership(directory, group, member))
    }

    fn derive_membership(&self, directory: &Directory, group: &str, member: &Resource) -> DerivedRow {
        let table = self.tables.iter().find(|table| table.name().name == MEMBERS).filter(|_| member.is_active);
        derive(table, directory, |name| match (name, member.kind()) {
            ("id", _) => Some(group.to_owned()),
            ("user", ResourceKind::User) | ("subgroup", ResourceKind::Group) => column(member, "id"),
            ("externalId" | "userName", ResourceKind::User) => column(member, name),
            _ => None,
        })
    }

    fn derive_suspended(&self, directory: &Directory, user: &Resource) -> DerivedRow {
        let table = self.suspended.as_ref().filter(|_| user.kind() == ResourceKind::User);
        derive(table, directory, |name| column(user, name))
    }

    /// The subject that is suspended while `user` is inactive, if the user has the attributes that name it.
    pub(super) fn suspended(&self, directory: &Directory, user: &Resource) -> Result<Option<ObjectRef>, String> {
        let mut given = all_or_reason(self.derive_suspended(directory, user))?;
        Ok(given.pop().map(|tuple| tuple.key.subject.object))
    }

    /// That subject as a text. An invalid id is escaped, as in the restrictions that a deactivation hides.
    pub(super) fn subject(&self, directory: &Directory, user: &Resource) -> Option<String> {
        self.derive_suspended(directory, user).made.pop().map(|tuple| tuple.key.subject.object.to_string())
    }

    /// Whether the mapping names users by their `externalId`.
    pub(super) fn reads_external_id(&self) -> bool {
        self.tables.iter().chain(&self.suspended).filter(|table| table.name().name != GROUPS).any(|table| {
            table.columns().iter().enumerate().any(|(at, column)| column.name == "externalId" && table.uses(at))
        })
    }

    /// The values of a resource that other rows can depend on.
    pub(super) fn looked_up(&self, resource: &Resource) -> Vec<Option<String>> {
        let lookups = self.tables.iter().flat_map(BoundTable::lookups);
        let of_kind = lookups.filter(|lookup| (lookup.table.name == USERS) == (resource.kind() == ResourceKind::User));
        let own: &[&str] = if resource.kind() == ResourceKind::User { &["externalId", "userName"] } else { &[] };
        let names = of_kind.map(|lookup| lookup.column.as_str()).chain(own.iter().copied());
        names.map(|name| column(resource, name).filter(|_| resource.is_active)).collect()
    }

    fn table(&self, row: &RowId) -> Option<&BoundTable> {
        self.tables.iter().find(|table| table.name().name == table_and_key(row).0)
    }

    /// The present state of a row, for the cluster.
    pub(super) fn change(&self, directory: &Directory, row: &RowId, version: u64) -> wire::RowChange {
        let change =
            self.derive_row(directory, row).map_or(row_change::Change::Gone(wire::RowGone {}), DerivedRow::into_change);
        let content = match row {
            RowId::User(id) | RowId::Group(id) => directory.get(id).map(content),
            RowId::Membership { group, member } => {
                directory.membership(group, member).map(|round| round.to_string().into_bytes())
            }
        };
        let (table, key) = table_and_key(row);
        let table = table_name(table).to_string();
        wire::RowChange { table, key, version, part: 0, change: Some(change), content: content.unwrap_or_default() }
    }
}

pub(super) fn table_and_key(row: &RowId) -> (&'static str, String) {
    match row {
        RowId::User(id) => (USERS, id.clone()),
        RowId::Group(id) => (GROUPS, id.clone()),
        RowId::Membership { group, member } => (MEMBERS, format!("{group},{member}")),
    }
}

/// What the cluster stores with the row of a resource.
pub(super) fn content(resource: &Resource) -> Vec<u8> {
    serde_json::to_vec(resource).expect("it is JSON already")
}

/// Which row a stored one is; `None` if it is none of SCIM.
pub(super) fn row_of(row: &wire::SourceRow) -> Option<RowId> {
    match (row.table.strip_prefix("public.")?, row.key.split_once(',')) {
        (USERS, None) => Some(RowId::User(row.key.clone())),
        (GROUPS, None) => Some(RowId::Group(row.key.clone())),
        (MEMBERS, Some((group, member))) => Some(RowId::membership(group, member)),
        _ => None,
    }
}

/// Adds a stored row to `directory`; false if it is none of SCIM.
pub(super) fn restore(tables: &ScimTables, directory: &mut Directory, row: &wire::SourceRow) -> bool {
    let restored = match row_of(row) {
        Some(RowId::User(id) | RowId::Group(id)) => {
            serde_json::from_slice(&row.content).map(|mut resource: Resource| {
                // Earlier builds stored no `active` if the provider had left it out.
                if resource.kind() == ResourceKind::User && resource.attributes.is_object() {
                    resource.attributes["active"] = resource.is_active.into();
                }
                resource.subject = tables.subject(directory, &resource);
                directory.put(&id, resource);
            })
        }
        Some(RowId::Membership { group, member }) => {
            serde_json::from_slice(&row.content).map(|round| directory.join(&group, &member, round))
        }
        None => return false,
    };
    restored.is_ok()
}

/// The relationships of a row whose columns have these values.
fn derive(table: Option<&BoundTable>, directory: &Directory, value: impl Fn(&str) -> Option<String>) -> DerivedRow {
    let Some(table) = table else { return DerivedRow::default() };
    let own = table.columns().iter().enumerate().map(|(at, column)| table.uses(at).then(|| value(&column.name))?);
    let mut values: Vec<Option<String>> = own.collect();
    for lookup in table.lookups() {
        let other = values[lookup.by].as_ref().and_then(|id| directory.get(id));
        let other = other
            .filter(|other| other.is_active && (other.kind() == ResourceKind::User) == (lookup.table.name == USERS));
        values.push(other.and_then(|other| column(other, &lookup.column)));
    }
    let values: Vec<ColumnValue> =
        values.into_iter().map(|value| value.map_or(ColumnValue::Null, ColumnValue::Text)).collect();
    table.derive(&values)
}

fn all_or_reason(row: DerivedRow) -> Result<Vec<Tuple>, String> {
    row.into_result().map_err(|error| error.to_string())
}

/// The value of a user or a group in a column.
fn column(resource: &Resource, name: &str) -> Option<String> {
    let attributes = &resource.attributes;
    let list = |name: &str| attributes[name].as_array().map_or(&[][..], Vec::as_slice);
    let value = match name {
        "email" => {
            let emails = list("emails");
            emails.iter().find(|email| email["primary"] == true).or(emails.first())?["value"].as_str()
        }
        // As PostgreSQL writes an array.
        "roles" => {
            let quoted = |role: &str| format!("\"{}\"", role.replace('\\', "\\\\").replace('"', "\\\""));
            let roles: Vec<String> =
                list("roles").iter().filter_map(|role| role["value"].as_str()).map(quoted).collect();
            return Some(format!("{{{}}}", roles.join(",")));
        }
        "manager" => resource.manager(),
        _ => attributes.get(name).or_else(|| attributes[ENTERPRISE].get(name)).and_then(Value::as_str),
    };
    value.map(str::to_owned)
}
