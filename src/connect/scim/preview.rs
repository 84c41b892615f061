//! A dry run of the SCIM connector, in memory: applies a mapping file to the requests that Okta and Entra send for a
//! new user and a group.

use http::Method;
use serde_json::{Value, json};

use super::attributes::ENTERPRISE;
use super::directory::{Directory, RowId};
use super::message::ScimRequest;
use super::operations::Operations;
use super::server::new_id;
use super::tables::{ScimTables, table_and_key};
use crate::mapping::{RowError, TableName};
use crate::preview::{Preview, TablePreview};
use crate::row::RowKey;

/// A user and a group as each provider creates them, with the attribute mappings that the manual asks for.
fn samples() -> [(&'static str, Value, Value); 2] {
    let user = |login: &str, id: &str| {
        json!({
            "userName": login, "externalId": id, "active": true, "displayName": "Sample User", "title": "Engineer",
            "name": { "givenName": "Sample", "familyName": "User" },
            "emails": [{ "primary": true, "type": "work", "value": login }],
            ENTERPRISE: { "department": "Sales & Service", "employeeNumber": "1017" },
        })
    };
    let group = json!({ "displayName": "Sample Team (EU)", "externalId": "7c1e5a90-3b6d-4f28-9a47-d05e8b2c61f3" });
    [
        ("Okta", user("Sample.User@example.com", "00u5hq7kdx2RfT9wB4z7"), json!({ "displayName": "Sample Team" })),
        ("Entra", user("Other.User@example.com", "4f9b2d17-86ac-4e03-b5d1-2c7a90e3f648"), group),
    ]
}

/// What the requests of both providers give.
pub fn preview(tables: &ScimTables) -> Preview {
    let mut directory = Directory::default();
    let mut seen: Vec<TablePreview> = Vec::new();
    let mut notes = Vec::new();
    for (provider, user, mut group) in samples() {
        let member = new_id();
        let id = new_id();
        group["members"] = json!([{ "value": member }]);
        let requests = [("/Users", &member, user), ("/Groups", &id, group)];
        let errors = requests.map(|(path, new_id, body)| {
            let path = path.to_owned();
            let new_id = new_id.clone();
            let body = body.to_string().into();
            let request = ScimRequest { method: Method::POST, path, new_id, body, ..ScimRequest::default() };
            Operations::new(&mut directory, tables, "", 1).perform(&request).err().map(|error| error.detail)
        });
        let rows = [RowId::User(member.clone()), RowId::Group(id.clone()), RowId::membership(&id, &member)];
        for (row, error) in rows.iter().zip(errors.into_iter().chain([None])) {
            let Some(given) = error.map(Err).or_else(|| tables.relationships(&directory, row)) else { continue };
            let table = TableName::parse(table_and_key(row).0).expect("the names of these tables are short");
            let sample = (RowKey::new([provider]), given.map_err(RowError));
            match seen.iter_mut().find(|known| known.table == table) {
                Some(known) => known.rows.push(sample),
                None => seen.push(TablePreview { table, rows: vec![sample] }),
            }
        }
        if let Some(Ok(Some(subject))) = directory.get(&member).map(|user| tables.suspended(&directory, user)) {
            notes.push(format!("when the user of {provider} leaves, {subject} is suspended"));
        }
    }
    notes.extend(tables.names_in_use().into_iter().map(|name| {
        format!("the mapping reads {name}, which can be given to somebody else, who inherits what others have granted to it; prefer externalId or id, or at least write |lower")
    }));
    Preview { notes, tables: seen }
}
