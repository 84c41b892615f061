//! Tests the SCIM connector's in-memory directory with requests in the shapes that Okta and Entra document. After each
//! request, the rows recorded as changed must include every change, and must be enough to restore the directory.

mod spellings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_convert::to_stored_tuple;
use quorate_wire::quorate::v1::{self as wire, row_change};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::attributes::{ENTERPRISE, ResourceKind};
use super::directory::{Directory, RowId, SubjectState};
use super::filter::Filter;
use super::message::{ScimRequest, ScimResponse};
use super::operations::Operations;
use super::preview;
use super::tables::{ScimTables, restore};
use crate::mapping::Mapping;

const HEAD: &str = "source = \"idp\"\n[scim]\nlisten = \"127.0.0.1:0\"\ntoken_file = \"token\"\n";
const CHANGING_IDS: &str = "allow_external_id_change = true";
const TABLES: &str = r#"
[tables.users]
relationships = [
    "company:acme#employee@user:{externalId}",
    "user:{externalId}#manager@user:{manager -> users.externalId}",
    { relationship = "company:acme#admin@user:{externalId}", when = "'admin' in roles" },
]
[tables.members]
relationships = [
    "team:{id -> groups.displayName|lower|escape}#member@user:{externalId}",
    "team:{id -> groups.displayName|lower|escape}#member@team:{subgroup -> groups.displayName|lower|escape}#member",
]
"#;

fn tables(text: &str) -> Result<ScimTables, String> {
    let first = |problems: Vec<crate::mapping::Problem>| problems[0].to_string();
    let suspend = if text.contains("suspend =") { "" } else { "suspend = \"user:{externalId}\"\n" };
    ScimTables::bind(&Mapping::parse(&format!("{HEAD}{suspend}{text}")).map_err(first)?).map_err(first)
}

/// A directory, and the rows that a cluster would have.
struct Provider {
    tables: ScimTables,
    directory: Directory,
    rows: BTreeMap<RowId, wire::RowChange>,
    version: u64,
}

impl Provider {
    fn new(settings: &str) -> Self {
        let tables = tables(&format!("{settings}\n{TABLES}")).expect("valid");
        Self { tables, directory: Directory::default(), rows: BTreeMap::new(), version: 0 }
    }

    /// The directory as the next connector reads it.
    fn restored(&self) -> Directory {
        let mut restored = Directory::default();
        for wire::RowChange { table, key, content, .. } in self.rows.values().cloned() {
            assert!(restore(
                &self.tables,
                &mut restored,
                &wire::SourceRow { table, key, content, ..Default::default() }
            ));
        }
        restored
    }

    fn perform(&mut self, request: &ScimRequest) -> ScimResponse {
        self.version += 1;
        let mut operations = Operations::new(&mut self.directory, &self.tables, "/v2", self.version);
        let response = operations.perform(request);
        let is_deactivated = operations.written_id.is_some();
        let changed = self.directory.take_changed();
        assert!(response.is_ok() || is_deactivated || changed.is_empty(), "{response:?} changed {changed:?}");
        self.rows.extend(changed.into_iter().map(|row| (row.clone(), self.tables.change(&self.directory, &row, 1))));
        self.rows.retain(|_, row| !matches!(row.change, Some(row_change::Change::Gone(_))));
        let restored = self.restored();
        for directory in [&self.directory, &restored] {
            let all = directory.rows_before(u64::MAX).map(|row| (row.clone(), self.tables.change(directory, &row, 1)));
            assert_eq!(self.rows, all.collect(), "after {request:?}");
        }
        response.unwrap_or_else(ScimResponse::from)
    }

    /// Sends `METHOD /path?query`. What it creates has the id `id`.
    fn send(&mut self, line: &str, id: &str, body: &Value) -> (u16, Value) {
        let response = self.perform(&request(line, id, body));
        (response.status.as_u16(), response.body.unwrap_or_default())
    }

    fn get(&mut self, path: &str) -> Value {
        self.send(&format!("GET {path}"), "", &Value::Null).1
    }

    fn patch(&mut self, path: &str, operations: &Value) -> u16 {
        self.send(&format!("PATCH {path}"), "", &json!({ "Operations": operations })).0
    }

    fn with_team() -> Self {
        Self::with_team_and("")
    }

    /// The same, with more settings in `[scim]`.
    fn with_team_and(settings: &str) -> Self {
        let mut provider = Self::new(settings);
        for name in ["ada", "bob", "eve"] {
            let user = json!({ "userName": format!("{name}@example.com"), "externalId": name, "active": true });
            assert_eq!(provider.send("POST /Users", name, &user).0, 201);
        }
        let group = json!({ "displayName": "Red", "members": [{ "value": "ada" }, { "value": "bob" }] });
        assert_eq!(provider.send("POST /Groups", "red", &group).0, 201);
        provider
    }

    /// The relationships that begin with `prefix`, without it.
    fn given(&self, prefix: &str) -> Vec<String> {
        let gives = self.rows.values().filter_map(|row| match &row.change {
            Some(row_change::Change::Gives(gives)) => Some(gives.relationships.clone()),
            _ => None,
        });
        let texts = gives.flatten().map(|given| to_stored_tuple(given).expect("valid").key.to_string());
        texts
            .filter_map(|text| text.strip_prefix(prefix).map(str::to_owned))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    }

    fn team(&self) -> Vec<String> {
        self.given("team:red#member@user:")
    }
}

fn request(line: &str, id: &str, body: &Value) -> ScimRequest {
    let (method, target) = line.split_once(' ').expect("a method and a path");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    ScimRequest {
        method: method.parse().expect("a method"),
        path: path.to_owned(),
        query: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        body: body.to_string().into(),
        new_id: id.to_owned(),
        ..ScimRequest::default()
    }
}

#[test]
fn okta_looks_creates_replaces_and_deactivates() {
    let mut okta = Provider::with_team();
    let none = okta.get("/Users?filter=userName eq \"tom@example.com\"&startIndex=1&count=100");
    assert_eq!((&none["totalResults"], &none["Resources"]), (&json!(0), &json!([])));
    let mut tom = json!({
        "userName": "tom@example.com", "externalId": "00u1", "password": "hunter2", "locale": "en-US", "groups": [],
        "name": { "givenName": "Tom", "middleName": "" }, "active": true,
    });
    let (status, created) = okta.send("POST /Users", "tom", &tom);
    assert_eq!(
        (status, &created["name"], &created["meta"]["location"]),
        (201, &json!({ "givenName": "Tom" }), &json!("/v2/Users/tom"))
    );
    assert!(okta.rows.values().all(|row| !String::from_utf8_lossy(&row.content).contains("hunter2")));
    assert_eq!(okta.get("/Users?filter=userName eq \"TOM@example.com\"")["Resources"][0]["id"], "tom");

    let push = json!([
        { "op": "replace", "value": { "id": "red", "displayName": "Red" } },
        { "op": "remove", "path": "members[value eq \"bob\"]" },
        { "op": "add", "path": "members", "value": [{ "value": "tom", "display": "tom@example.com" }, { "value": "nobody" }] },
    ]);
    assert_eq!((okta.patch("/Groups/red", &push), okta.team()), (204, vec!["00u1".to_owned(), "ada".to_owned()]));
    okta.patch("/Users/tom", &json!([{ "op": "replace", "value": { "active": false } }]));
    assert_eq!((okta.team(), okta.given("company:acme#employee@user:0").len()), (vec!["ada".to_owned()], 0));
    assert_eq!(okta.get("/Groups/red")["members"].as_array().map(Vec::len), Some(2), "it is hidden, not removed");

    tom["active"] = Value::Null;
    okta.send("PUT /Users/tom", "", &tom);
    assert_eq!(okta.team(), ["ada"], "only active: true lets a leaver back in");
    tom["active"] = true.into();
    okta.send("PUT /Users/tom", "", &tom);
    assert_eq!(okta.team(), ["00u1", "ada"]);
    okta.send("PUT /Groups/red", "", &json!({ "displayName": "RED", "members": [{ "value": "eve" }] }));
    assert_eq!(okta.team(), ["eve"]);
    okta.patch("/Groups/red", &json!([{ "op": "replace", "path": "members", "value": [] }]));
    assert_eq!((okta.team().len(), &okta.get("/Groups/red")["members"]), (0, &json!([])));
}

#[test]
fn entra_spells_operations_booleans_and_removals_in_its_own_way() {
    let mut entra = Provider::with_team();
    let changes = json!([
        { "op": "Add", "path": "emails[type eq \"work\"].value", "value": "a@example.com" },
        { "op": "Replace", "path": "emails[type eq \"work\"].value", "value": "b@example.com" },
        { "op": "Replace", "path": "addresses[type eq \"work\"].locality", "value": "Oslo" },
        { "op": "Add", "path": "roles[primary eq \"True\"].value", "value": "admin" },
        { "op": "Add", "path": format!("{ENTERPRISE}:manager"), "value": "bob" },
        { "op": "replace", "value": { "name.givenName": "Ada", format!("{ENTERPRISE}:department"): "Sales" } },
    ]);
    assert_eq!(entra.patch("/Users/ada", &changes), 200);
    let ada = entra.get("/Users/ada");
    assert_eq!(ada["emails"], json!([{ "type": "work", "value": "b@example.com" }]));
    assert_eq!((&ada["name"]["givenName"], &ada[ENTERPRISE]["department"]), (&json!("Ada"), &json!("Sales")));
    assert_eq!([entra.given("company:acme#admin@"), entra.given("user:ada#manager@")], [["user:ada"], ["user:bob"]]);

    entra.patch("/Users/bob", &json!([{ "op": "Replace", "path": "active", "value": "False" }]));
    assert_eq!((entra.team(), entra.given("user:ada#").len()), (vec!["ada".to_owned()], 0));
    entra.patch("/Users/bob", &json!([{ "op": "Replace", "path": "active", "value": "True" }]));
    entra.patch("/Groups/red", &json!([{ "op": "Remove", "path": "members", "value": [] }]));
    entra.patch(
        "/Groups/red",
        &json!([{ "op": "Remove", "path": "members", "value": [{ "$ref": null, "value": "ada" }] }]),
    );
    assert_eq!(entra.team(), ["bob"], "only who is named goes");

    for (member, total) in [("bob", 1), ("ada", 0)] {
        let found =
            entra.get(&format!("/Groups?excludedAttributes=members&filter=id eq \"red\" and members eq \"{member}\""));
        assert_eq!((&found["totalResults"], &found["Resources"][0]["members"]), (&json!(total), &Value::Null));
    }
    assert_eq!(entra.send("DELETE /Users/bob", "", &Value::Null).0, 204);
    assert_eq!((entra.team().len(), entra.get("/Users/bob")["status"].clone()), (0, json!("404")));
}

#[test]
fn a_name_or_an_external_id_is_given_once_at_a_time() {
    let mut provider = Provider::with_team();
    for (line, body) in [
        ("POST /Users", json!({ "userName": "ADA@example.com" })),
        ("POST /Users", json!({ "userName": "other", "externalId": "ada" })),
        ("PUT /Users/bob", json!({ "userName": "ada@example.com" })),
        ("POST /Groups", json!({ "displayName": "red" })),
    ] {
        let (status, error) = provider.send(line, "new", &body);
        assert_eq!((status, &error["scimType"]), (409, &json!("uniqueness")), "{line} {body}");
    }
    assert_eq!(provider.send("POST /Users", "ada", &json!({ "userName": "ada@example.com" })).0, 201, "a repetition");
    provider.send("DELETE /Groups/red", "", &Value::Null);
    assert_eq!(provider.send("POST /Groups", "new", &json!({ "displayName": "red" })).0, 201);
    assert_eq!(provider.team().len(), 0);
}

#[test]
fn a_request_is_applied_atomically_or_refused_with_a_reason() {
    let mut provider = Provider::with_team_and(CHANGING_IDS);
    let first = json!({ "op": "remove", "path": "members" });
    for (second, keyword) in [
        (json!({ "op": "move" }), "invalidSyntax"),
        (json!({ "op": "remove" }), "noTarget"),
        (json!({ "op": "remove", "path": "displayName" }), "mutability"),
        (json!({ "op": "remove", "path": "members[display eq \"Ada\"]" }), "invalidPath"),
        (json!({ "op": "add", "path": "members", "value": true }), "invalidValue"),
    ] {
        let (status, error) = provider.send("PATCH /Groups/red", "", &json!({ "Operations": [first, second] }));
        assert_eq!((status, &error["scimType"]), (400, &json!(keyword)), "{second}");
    }
    assert_eq!(provider.team(), ["ada", "bob"]);
    let (status, error) = provider.send("POST /Users", "new", &json!({ "userName": "a", "externalId": "a b" }));
    assert!(status == 400 && error["detail"].as_str().is_some_and(|message| message.contains("|escape")), "{error}");
    let (status, _) = provider.send("PUT /Users/ada", "", &json!({ "userName": "a", "externalId": "a b" }));
    assert_eq!((status, provider.team()), (200, vec!["bob".to_owned()]), "what a row cannot give, it gives no longer");
}

#[test]
fn a_member_is_removed_however_it_is_named_or_the_request_fails() {
    let group = ResourceKind::Group.urn();
    let remove = |path: &str| json!({ "op": "remove", "path": path });
    let remove_value = |value: Value| json!({ "op": "remove", "path": "members", "value": [value] });
    for (operation, status) in [
        (remove(r#"members[$ref eq "https://elsewhere.example/scim/v2/Users/bob"]"#), 204),
        (remove(&format!(r#"{group}:members[value eq "bob" and type eq "User"]"#)), 204),
        (remove(r#"/Members[value eq "bob" or value eq "nobody"]"#), 204),
        (remove(r#"members[value sw "b"]"#), 204),
        (remove_value(json!({ "$ref": "/v2/Users/bob" })), 204),
        (remove_value(json!("bob")), 204),
        (json!({ "op": "add", "path": "members", "value": [{ "value": "bob", "operation": "delete" }] }), 204),
        (json!({ "op": "replace", "value": { (group): { "members": [{ "value": "ada" }] } } }), 204),
        (remove(&format!(r#"{group}:members[vaule eq "bob"]"#)), 400),
        (remove(r#"urn:scim:schemas:core:1.0:members[value eq "bob"]"#), 400),
        (remove(r#"members[value eq "bob@example.com"]"#), 400),
        (remove(r#"members[value eq "bob"].display"#), 400),
        (remove("members/bob"), 400),
        (json!({ "op": "remove", "path": "members", "value": [] }), 400),
        (remove_value(json!({ "display": "Bob" })), 400),
        (remove_value(json!({ "value": "BOB" })), 400),
    ] {
        let mut provider = Provider::with_team();
        let answered = provider.patch("/Groups/red", &json!([operation]));
        assert_eq!((answered, provider.team().len()), (status, if status == 204 { 1 } else { 2 }), "{operation}");
    }
    let unknown = json!([remove(r#"members[value eq "nobody"]"#), remove_value(json!({ "value": "eve" }))]);
    assert_eq!(Provider::with_team().patch("/Groups/red", &unknown), 204);
}

#[test]
fn a_user_is_deactivated_however_that_is_spelled_or_the_request_fails() {
    let user = ResourceKind::User.urn();
    for (operation, status) in [
        (json!({ "op": "replace", "value": { (user): { "active": false } } }), 200),
        (json!({ "op": "replace", "path": user, "value": { "Active": "false" } }), 200),
        (json!({ "op": "replace", "path": "/active", "value": false }), 200),
        (json!({ "op": "add", "path": format!("{user}:active"), "value": [false] }), 200),
        (json!({ "op": "replace", "path": "User.active", "value": false }), 400),
        (json!({ "op": "replace", "path": format!("{ENTERPRISE}:active"), "value": false }), 400),
        (json!({ "op": "remove", "path": "active" }), 400),
        (json!({ "op": "remove", "path": r#"groups[value eq "red"]"# }), 400),
    ] {
        let mut provider = Provider::with_team();
        let answered = provider.patch("/Users/bob", &json!([operation]));
        assert_eq!((answered, provider.team().len()), (status, if status == 200 { 1 } else { 2 }), "{operation}");
    }
    let mut provider = Provider::with_team();
    let own = json!([{ "op": "remove", "path": "urn:ietf:params:scim:schemas:extension:acme:2.0:User:roles" }]);
    assert_eq!(provider.patch("/Users/bob", &own), 200);
    provider.send("PUT /Users/bob", "", &json!({ "userName": "bob", (user): { "active": false } }));
    provider.send("PUT /Users/bob", "", &json!({ "userName": "bob" }));
    assert_eq!(provider.get("/Users?filter=active eq false")["Resources"][0]["externalId"], "bob");
}

#[test]
fn a_department_is_removed_however_that_is_spelled_or_the_request_fails() {
    let remove = |path: &str| json!({ "op": "remove", "path": path });
    for (operation, status, is_gone) in [
        (remove("enterprise.department"), 200, true),
        (json!({ "op": "replace", "value": { "Enterprise.department": null } }), 200, true),
        (remove("User.department"), 400, false),
        (remove("urn:scim:schemas:extension:enterprise:1.0:department"), 400, false),
        (remove("urn:ietf:params:scim:schemas:extension:acme:2.0:User:department"), 200, false),
        (remove("manager.displayName"), 200, false),
        (json!({ "op": "remove", "path": "roles", "value": [] }), 200, false),
        (json!({ "op": "replace", "value": { "email": "ann@example.com" } }), 200, false),
    ] {
        let mut provider = Provider::new("");
        provider.send("POST /Users", "ann", &json!({ "userName": "ann", (ENTERPRISE): { "department": "sales" } }));
        let answered = provider.patch("/Users/ann", &json!([operation]));
        let user = provider.get("/Users/ann");
        assert_eq!((answered, user[ENTERPRISE]["department"].is_null()), (status, is_gone), "{operation}");
    }
}

#[test]
fn a_manager_is_replaced_however_it_is_named_or_the_request_fails() {
    const EVE: &str = "https://idp.example.com/v2/Users/eve";
    let replace = |path: &str, value: Value| json!({ "op": "replace", "path": path, "value": value });
    let whole = &format!("{ENTERPRISE}:manager");
    for (operations, status, manager) in [
        (json!([replace(whole, json!({ "$ref": EVE }))]), 200, Some("eve")),
        (json!([replace(whole, json!({ "value": "", "$ref": "../Users/eve/" }))]), 200, Some("eve")),
        (json!([replace(whole, json!([{ "$ref": EVE }]))]), 200, Some("eve")),
        (json!([replace(ENTERPRISE, json!({ "manager": { "$ref": EVE } }))]), 200, Some("eve")),
        (json!([replace(&format!("{whole}.$ref"), json!(EVE))]), 200, Some("eve")),
        (json!([{ "op": "add", "value": { "manager.$ref": EVE } }]), 200, Some("eve")),
        (json!([replace(whole, json!({ "value": "eve", "$ref": "/people/17" }))]), 200, Some("eve")),
        (
            json!([replace("manager.value", json!("eve")), replace("manager.$ref", json!("/people/17"))]),
            200,
            Some("eve"),
        ),
        (json!([replace("manager.$ref", json!("/people/17"))]), 200, None),
        (json!([{ "op": "remove", "path": "manager.$ref" }]), 200, None),
        (json!([replace(whole, json!({ "$ref": null }))]), 200, None),
        (json!([replace(whole, json!({}))]), 200, None),
        (json!([replace(whole, json!({ "displayName": "Eve" }))]), 400, Some("bob")),
        (json!([replace("User.manager.$ref", json!(EVE))]), 400, Some("bob")),
    ] {
        let mut provider = Provider::with_team();
        assert_eq!(provider.patch("/Users/ada", &json!([replace(whole, json!("bob"))])), 200);
        let answered = provider.patch("/Users/ada", &operations);
        let expected = Vec::from_iter(manager.map(str::to_owned));
        assert_eq!((answered, provider.given("user:ada#manager@user:")), (status, expected), "{operations}");
    }
    let mut provider = Provider::with_team();
    provider.send("PUT /Users/ada", "", &json!({ "userName": "ada", (ENTERPRISE): { "manager": { "$ref": EVE } } }));
    assert_eq!(provider.given("user:ada#manager@user:"), ["eve"]);
}

#[test]
fn active_false_counts_even_if_the_rest_is_refused() {
    let leaves = json!({ "op": "replace", "path": "active", "value": false });
    let beside = |other: Value| json!({ "Operations": [other, leaves] });
    for (line, body, status) in [
        ("PATCH /Users/bob", beside(json!({ "op": "replace", "path": "externalId", "value": "rob" })), 409),
        ("PATCH /Users/bob", beside(json!({ "op": "replace", "path": "userName", "value": "ada@example.com" })), 409),
        ("PATCH /Users/bob", beside(json!({ "op": "move" })), 400),
        ("PUT /Users/bob", json!({ "active": false }), 400),
        ("PUT /Users/bob", json!({ "userName": "bob", "title": "x".repeat(20_000), "active": "False" }), 400),
    ] {
        let mut provider = Provider::with_team();
        let (answered, error) = provider.send(line, "", &body);
        assert_eq!((answered, provider.team()), (status, vec!["ada".to_owned()]), "{error}");
        assert!(error["detail"].as_str().is_some_and(|detail| detail.contains("is deactivated")), "{error}");
    }
}

#[test]
fn roles_come_and_go_as_entra_sends_them_and_never_from_a_filter() {
    let wrapped = |name: &str| json!({ "id": "5d1c", "value": name, "displayName": "A role" }).to_string();
    let kind = "WindowsAzureActiveDirectoryRole";
    let role = |name: &str, primary: bool| json!({ "value": name, "primary": primary, "type": kind });
    let on_roles = |op: &str, value: Value| json!({ "op": op, "path": "roles", "value": [value] });
    let at = |op: &str, path: &str, value: Value| json!({ "op": op, "path": path, "value": value });
    let by_text = format!("roles[value eq {}]", json!(wrapped("admin")));
    for (is_single, operation, status, expected) in [
        (true, on_roles("Add", json!({ "value": wrapped("reader") })), 200, vec!["reader"]),
        (true, on_roles("Add", role("reader", true)), 200, vec!["reader"]),
        (true, at("Replace", r#"roles[primary eq "True"].value"#, json!("reader")), 200, vec!["reader"]),
        (false, on_roles("Add", json!({ "value": wrapped("reader") })), 200, vec!["admin", "reader"]),
        (false, on_roles("replace", json!({ "value": wrapped("reader") })), 200, vec!["reader"]),
        (false, on_roles("Remove", json!({ "value": wrapped("admin") })), 200, vec![]),
        (false, on_roles("remove", json!({ "value": "ADMIN" })), 200, vec![]),
        (false, on_roles("add", json!({ "value": "admin", "operation": "delete" })), 200, vec![]),
        (false, on_roles("add", json!({ "value": "owner", "operation": "delete" })), 200, vec!["admin"]),
        (false, on_roles("replace", json!({ "value": "admin", "operation": "delete" })), 200, vec![]),
        (false, at("Remove", &by_text, Value::Null), 200, vec![]),
        (false, at("replace", r#"roles[value eq "admin"]"#, Value::Null), 200, vec![]),
        (false, on_roles("remove", json!({ "display": "Admin" })), 400, vec!["admin"]),
        (false, at("remove", "roles", json!([])), 400, vec!["admin"]),
        (false, at("remove", "role", Value::Null), 400, vec!["admin"]),
        (false, at("remove", r#"role[value eq "admin"]"#, Value::Null), 400, vec!["admin"]),
        (false, at("replace", "role", json!("reader")), 400, vec!["admin"]),
        (false, at("replace", "roles", json!([])), 200, vec![]),
        (false, at("remove", r#"roles[vaule eq "admin"]"#, Value::Null), 400, vec!["admin"]),
        (false, at("replace", r#"roles[value eq "owner"].display"#, json!("Owner")), 400, vec!["admin"]),
        (false, at("add", r#"roles[value eq "owner"].primary"#, json!(false)), 400, vec!["admin"]),
        (false, at("replace", r#"roles[type eq "other"].value"#, json!("owner")), 400, vec!["admin"]),
    ] {
        let mut entra = Provider::new("");
        entra.send("POST /Users", "ann", &json!({ "userName": "ann", "roles": [role("admin", is_single)] }));
        let answered = entra.patch("/Users/ann", &json!([operation]));
        let user = entra.get("/Users/ann");
        let roles = user["roles"].as_array().into_iter().flatten().filter_map(|role| role["value"].as_str());
        assert_eq!((answered, roles.collect::<Vec<_>>()), (status, expected), "{operation}");
    }
}

#[test]
fn only_the_newest_primary_address_is_primary() {
    let address = |value: &str| json!({ "value": value, "primary": true });
    let both = json!([address("old@example.com"), address("new@example.com")]);
    for operations in [
        json!([{ "op": "add", "path": "emails", "value": [address("new@example.com")] }]),
        json!([{ "op": "replace", "path": "emails", "value": both }]),
        json!([
            { "op": "add", "path": r#"emails[type eq "home"].value"#, "value": "new@example.com" },
            { "op": "add", "path": r#"emails[type eq "home"].primary"#, "value": true },
        ]),
    ] {
        let mut provider = Provider::new("");
        provider.send("POST /Users", "ann", &json!({ "userName": "ann", "emails": [address("old@example.com")] }));
        for _ in 0..2 {
            assert_eq!(provider.patch("/Users/ann", &operations), 200);
            let user = provider.get("/Users/ann");
            let primary = user["emails"].as_array().into_iter().flatten().filter(|email| email["primary"] == true);
            let primary: Vec<&str> = primary.filter_map(|email| email["value"].as_str()).collect();
            assert_eq!(primary, ["new@example.com"], "{operations}");
        }
    }
}

#[test]
fn a_newcomer_with_a_used_name_inherits_nothing_and_a_returner_is_provisioned() {
    let mut provider = Provider::with_team();
    provider.patch("/Groups/red", &json!([{ "op": "add", "path": "externalId", "value": "first" }]));
    provider.patch("/Users/bob", &json!([{ "op": "replace", "path": "active", "value": false }]));
    let patch = |value: Value| json!({ "Operations": [{ "op": "replace", "value": value }] });
    for (line, body) in [
        ("PATCH /Users/bob", patch(json!({ "externalId": "rob", "active": true }))),
        ("PATCH /Users/bob", json!({ "Operations": [{ "op": "remove", "path": "externalId" }] })),
        ("PUT /Users/bob", json!({ "userName": "bob@example.com", "externalId": "rob", "active": true })),
        ("PATCH /Groups/red", patch(json!({ "externalId": "second" }))),
    ] {
        let (status, error) = provider.send(line, "", &body);
        assert_eq!((status, provider.team()), (409, vec!["ada".to_owned()]), "{line} {body}");
        assert!(error["detail"].as_str().is_some_and(|detail| detail.contains("allow_external_id_change")), "{error}");
    }
    let (status, error) =
        provider.send("POST /Users", "new", &json!({ "userName": "bob@example.com", "externalId": "bob" }));
    assert!(status == 409 && error["detail"].as_str().is_some_and(|detail| detail.contains("inactive")), "{error}");

    assert_eq!(provider.send("POST /Users", "new", &json!({ "userName": "rob", "externalId": "bob" })).0, 201);
    assert_eq!(provider.given("company:acme#employee@user:"), ["ada", "bob", "eve"]);
    assert_eq!(provider.team(), ["ada"], "the groups of the earlier job stay behind");
    assert_eq!(provider.get("/Users/bob")["status"], "404");
}

/// The model keeps every user for ever. The directory has only rows, and the suspensions that were made.
#[test]
fn a_subject_is_suspended_if_a_leaver_has_or_had_it_and_no_active_user_has_it() {
    #[derive(Default)]
    struct Person {
        name: &'static str,
        names: BTreeSet<&'static str>,
        is_active: bool,
        is_deleted: bool,
    }
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    fn follow(directory: &Directory, suspended: &mut BTreeSet<String>) {
        for subject in directory.subjects() {
            match directory.subject_state(subject) {
                SubjectState::Suspended => suspended.insert(subject.clone()),
                SubjectState::Resumed | SubjectState::Undecided => suspended.remove(subject),
            };
        }
    }
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut provider = Provider::new("suspend = \"user:{userName}\"");
        let mut people: BTreeMap<String, Person> = BTreeMap::new();
        let mut suspended: BTreeSet<String> = BTreeSet::new();
        for step in 0..30 {
            let name = *NAMES.choose(&mut random).expect("there are some");
            let is_active = random.random_bool(0.7);
            let body = json!({ "userName": name, "active": is_active });
            let present: Vec<String> =
                people.iter().filter(|(_, one)| !one.is_deleted).map(|(id, _)| id.clone()).collect();
            let chosen = present.choose(&mut random).filter(|_| random.random_bool(0.75)).cloned();
            let id = chosen.clone().unwrap_or_else(|| format!("u{step}"));
            if chosen.is_some() && random.random_bool(0.25) {
                provider.directory.deactivate(&id);
                follow(&provider.directory, &mut suspended);
                provider.send(&format!("DELETE /Users/{id}"), "", &Value::Null);
                let person = people.entry(id).or_default();
                person.is_active = false;
                person.is_deleted = true;
            } else {
                let line = if chosen.is_some() { format!("PUT /Users/{id}") } else { "POST /Users".to_owned() };
                if provider.send(&line, &id, &body).0 < 300 {
                    let person = people.entry(id).or_default();
                    person.name = name;
                    person.names.insert(name);
                    person.is_active = is_active;
                } else if let Some(person) = people.get_mut(&id) {
                    person.is_active &= is_active;
                }
            }
            if random.random_bool(0.3) {
                provider.directory = provider.restored();
                let deleted = suspended.iter().filter(|subject| provider.directory.users_of(subject).is_empty());
                provider.directory.deleted_subjects = deleted.cloned().collect();
                provider.directory.take_changed();
            }
            follow(&provider.directory, &mut suspended);
            let expected = NAMES.into_iter().filter(|name| {
                people.values().any(|one| !one.is_active && one.names.contains(name))
                    && !people.values().any(|one| one.is_active && one.name == *name)
            });
            let expected: BTreeSet<String> = expected.map(|name| format!("user:{name}")).collect();
            assert_eq!(suspended, expected, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn rows_without_former_subjects_are_read() {
    let mut provider = Provider::new("suspend = \"user:{userName}\"");
    let content =
        br#"{"attributes":{"id":"u","meta":{"resourceType":"User"},"userName":"ann"},"is_active":false,"round":0}"#;
    let row = wire::SourceRow {
        table: "public.users".to_owned(),
        key: "u".to_owned(),
        content: content.to_vec(),
        ..Default::default()
    };
    assert!(restore(&provider.tables, &mut provider.directory, &row));
    assert_eq!(provider.send("PUT /Users/u", "", &json!({ "userName": "eve" })).1["active"], false);
    assert_eq!(provider.restored().subject_state("user:ann"), SubjectState::Suspended);
}

#[test]
fn the_usual_filters_of_providers_use_an_index() {
    let mut provider = Provider::with_team();
    let address = json!([{ "op": "add", "path": r#"emails[type eq "work"].value"#, "value": "Eve@work.example" }]);
    provider.patch("/Users/eve", &address);
    for (kind, text, expected) in [
        (ResourceKind::User, r#"emails[type eq "work"].value eq "eve@work.example""#, vec!["eve"]),
        (ResourceKind::User, r#"externalId eq "ada" or userName eq "BOB@example.com""#, vec!["ada", "bob"]),
        (ResourceKind::Group, r#"members[value eq "bob"]"#, vec!["red"]),
        (ResourceKind::Group, r#"id eq "red" and members eq "eve""#, vec![]),
    ] {
        let filter = Filter::parse(kind, text).expect(text);
        let candidates = Operations::new(&mut provider.directory, &provider.tables, "", 0).candidates(kind, &filter);
        assert_eq!(candidates.expect(text).into_iter().collect::<Vec<_>>(), expected, "{text}");
        assert!(filter.named_members().is_some(), "{text}");
        assert_eq!(
            provider.get(&format!("/{}?filter={text}", kind.endpoint()))["totalResults"],
            expected.len(),
            "{text}"
        );
    }
}

#[test]
fn versions_change_with_the_resource_and_guard_it() {
    let mut provider = Provider::with_team();
    let version = |provider: &mut Provider| provider.get("/Groups/red")["meta"]["version"].as_str().map(str::to_owned);
    let before = version(&mut provider);
    provider.patch("/Groups/red", &json!([{ "op": "add", "path": "members", "value": [{ "value": "ada" }] }]));
    let read = ScimRequest { if_none_match: before.clone(), ..request("GET /Groups/red", "", &Value::Null) };
    assert_eq!(provider.perform(&read).status, 304);
    provider.send("DELETE /Users/bob", "", &Value::Null);
    let delete = |if_match| ScimRequest { if_match, ..request("DELETE /Groups/red", "", &Value::Null) };
    assert_eq!(provider.perform(&delete(before)).status, 412);
    let now = version(&mut provider);
    assert_eq!(provider.perform(&delete(now)).status, 204);
}

#[test]
fn lists_come_in_pages_with_the_attributes_that_are_asked_for() {
    let mut provider = Provider::with_team();
    let page = provider.get("/Users?startIndex=2&count=1&attributes=userName,meta.resourceType");
    let bob = json!({
        "schemas": ["urn:ietf:params:scim:schemas:core:2.0:User"], "id": "bob", "userName": "bob@example.com",
        "meta": { "resourceType": "User" },
    });
    assert_eq!((&page["totalResults"], &page["startIndex"], &page["Resources"]), (&json!(3), &json!(2), &json!([bob])));
    assert_eq!(provider.get("/Users?count=-1&startIndex=0")["itemsPerPage"], 0);
    assert_eq!(provider.get("/Users?filter=nickName eq \"a\"")["scimType"], "invalidFilter");
    assert_eq!(provider.send("POST /.search", "", &json!({ "filter": "members pr" })).1["Resources"][0]["id"], "red");
}

#[test]
fn a_resync_round_marks_only_the_rows_that_the_provider_names() {
    let mut provider = Provider::with_team_and(CHANGING_IDS);
    provider.directory.round = 1;
    provider.get("/Users");
    provider.get("/Users?filter=userName eq \"eve@example.com\"");
    provider.patch("/Users/bob", &json!([{ "op": "replace", "path": "externalId", "value": "rob" }]));
    provider.get("/Groups?filter=id eq \"red\" and members[value eq \"ada\"]");
    assert_eq!(provider.directory.rows_before(1).collect::<Vec<_>>(), [RowId::membership("red", "bob")]);
}

#[test]
fn random_requests_leave_no_row_behind() {
    let mut random = StdRng::seed_from_u64(43);
    let mut provider = Provider::with_team_and(&format!("{CHANGING_IDS}\nsuspend = \"user:{{externalId}}\""));
    let ids = ["ada", "bob", "eve", "red", "blue"];
    for _ in 0..600 {
        let [id, other, name] = [(); 3].map(|()| *ids.choose(&mut random).expect("there are some"));
        let endpoint = if ids[..3].contains(&id) { "Users" } else { "Groups" };
        let whole = json!({
            "userName": name, "displayName": name, "externalId": other, "active": random.random_bool(0.7),
            "members": [{ "value": other }, { "value": name }], ENTERPRISE: { "manager": other },
        });
        let op = *["add", "remove", "replace"].choose(&mut random).expect("there are some");
        let path = *["members", "manager", "displayName", "externalId"].choose(&mut random).expect("there are some");
        match random.random_range(0..8) {
            0 => provider.send(&format!("DELETE /{endpoint}/{id}"), "", &Value::Null).0,
            1 | 2 => provider.send(&format!("POST /{endpoint}"), id, &whole).0,
            3 => provider.send(&format!("PUT /{endpoint}/{id}"), "", &whole).0,
            _ => provider.patch(&format!("/{endpoint}/{id}"), &json!([{ "op": op, "path": path, "value": other }])),
        };
    }
}

#[test]
fn a_leaver_whose_id_has_become_invalid_is_suspended_under_the_escaped_id() {
    let mut provider = Provider::with_team_and("suspend = \"user:{userName}\"");
    let change = json!([{ "op": "replace", "value": { "userName": "eve l", "active": false } }]);
    assert_eq!(provider.patch("/Users/eve", &change), 200);
    assert_eq!(provider.directory.subject_state("user:eve=20l"), SubjectState::Suspended);
}

#[test]
fn an_invalid_scim_mapping_is_refused_with_the_position() {
    let users = "[tables.users]\nrelationships = [\"team:a#member@user:{externalId}\"]\n";
    for (text, expected) in [
        (users.replace("users", "people"), "6:9: SCIM has no table people"),
        (users.replace("externalId", "login"), "has no column \"login\""),
        (users.replace("externalId", "title -> groups.id"), "title is not the id of a row of groups"),
        (users.replace("externalId", "externalId|escape|lower"), "{externalId|trim|lower|escape}"),
        (format!("suspend = \"user:*\"\n{users}"), "5:12: write the subject as user:{externalId}"),
        (format!("suspend = \"user:{{login}}\"\n{users}"), "has no column \"login\""),
        (format!("# suspend = \"user:{{externalId}}\"\n{users}"), "[scim] needs suspend = "),
        (format!("key = \"key.pem\"\n{users}"), "both `certificate` and `key`"),
    ] {
        let problem = tables(&text).expect_err(&text);
        assert!(problem.contains(expected), "{text}: {problem}");
    }
}

#[test]
fn the_preview_shows_relationships_for_okta_and_entra_and_warns_of_names() {
    let seen = preview(&tables(&format!("suspend = \"user:{{externalId}}\"\n{TABLES}")).expect("valid"));
    let members = seen.tables.iter().find(|table| table.table.name == "members").expect("it has samples");
    let given =
        members.rows.iter().map(|(provider, given)| format!("{provider} {}", given.as_ref().expect("valid")[0].key));
    let given: Vec<String> = given.collect();
    assert!(
        given[0].starts_with("Okta team:sample=20team#member@user:00u") && given[1].starts_with("Entra"),
        "{given:?}"
    );
    assert!(seen.notes[0].contains("is suspended") && seen.notes[2].contains("reads displayName"), "{:?}", seen.notes);
}

#[test]
fn the_pages_of_a_filter_share_one_scan_until_the_directory_changes() {
    let mut provider = Provider::with_team();
    let page = |provider: &mut Provider, start: usize| {
        let list = provider.get(&format!("/Users?filter=active eq true&count=1&startIndex={start}"));
        let scan = provider.directory.paged_search.as_ref().map(|search| Arc::clone(&search.ids));
        ((list["totalResults"].clone(), list["Resources"][0]["id"].clone()), scan.expect("it has several pages"))
    };
    let (_, scan) = page(&mut provider, 1);
    assert_eq!(provider.get("/Users?filter=externalId eq \"bob\"")["totalResults"], 1);
    let (second, same_scan) = page(&mut provider, 2);
    assert_eq!((second, Arc::ptr_eq(&scan, &same_scan)), ((json!(3), json!("bob")), true));
    provider.patch("/Users/ada", &json!([{ "op": "replace", "path": "active", "value": false }]));
    assert_eq!(page(&mut provider, 2).0, (json!(2), json!("eve")));
    provider.directory.join("red", "eve", 0);
    assert!(provider.directory.paged_search.is_none());
    page(&mut provider, 1);
    provider.directory.leave("red", "eve");
    assert!(provider.directory.paged_search.is_none());
}
