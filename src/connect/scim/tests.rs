//! Requests in the shapes that Okta and Entra document, against a directory in memory. After each, the rows that were
//! noted must be all that changed, and must be enough to restore the directory.

use std::collections::{BTreeMap, BTreeSet};

use quorate_convert::to_stored_tuple;
use quorate_wire::quorate::v1::{self as wire, row_change};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::attributes::ENTERPRISE;
use super::directory::{Directory, RowId};
use super::message::{ScimRequest, ScimResponse};
use super::operations::Operations;
use super::preview;
use super::tables::{ScimTables, restore};
use crate::mapping::Mapping;

const HEAD: &str = "source = \"idp\"\n[scim]\nlisten = \"127.0.0.1:0\"\ntoken_file = \"token\"\n";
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
    ScimTables::bind(&Mapping::parse(&format!("{HEAD}{text}")).map_err(first)?).map_err(first)
}

/// A directory, and the rows that a cluster would have.
struct Provider {
    tables: ScimTables,
    directory: Directory,
    rows: BTreeMap<RowId, wire::RowChange>,
    version: u64,
}

impl Provider {
    fn new() -> Self {
        Self {
            tables: tables(TABLES).expect("valid"),
            directory: Directory::default(),
            rows: BTreeMap::new(),
            version: 0,
        }
    }

    fn perform(&mut self, request: &ScimRequest) -> ScimResponse {
        self.version += 1;
        let directory = &mut self.directory;
        let tables = &self.tables;
        let version = self.version;
        let now = jiff::Timestamp::now();
        let response = Operations { directory, tables, base: "/v2", version, now, warning: None }.perform(request);
        let changed = self.directory.take_changed();
        assert!(response.is_ok() || changed.is_empty(), "{response:?} changed {changed:?}");
        self.rows.extend(changed.into_iter().map(|row| (row.clone(), self.tables.change(&self.directory, &row, 1))));
        self.rows.retain(|_, row| !matches!(row.change, Some(row_change::Change::Gone(_))));
        let mut restored = Directory::default();
        for wire::RowChange { table, key, content, .. } in self.rows.values().cloned() {
            assert!(restore(&mut restored, &wire::SourceRow { table, key, content, ..Default::default() }));
        }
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
        let mut provider = Self::new();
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
fn a_request_takes_effect_whole_or_says_why_not() {
    let mut provider = Provider::with_team();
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
fn in_a_new_round_only_what_the_provider_names_counts_as_sent() {
    let mut provider = Provider::with_team();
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
    let mut provider = Provider::with_team();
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
fn a_mapping_that_does_not_fit_is_refused_at_its_place() {
    let users = "[tables.users]\nrelationships = [\"team:a#member@user:{externalId}\"]\n";
    for (text, expected) in [
        (users.replace("users", "people"), "5:9: SCIM has no table people"),
        (users.replace("externalId", "login"), "has no column \"login\""),
        (users.replace("externalId", "title -> groups.id"), "title is not the id of a row of groups"),
        (users.replace("externalId", "externalId|escape|lower"), "{externalId|trim|lower|escape}"),
        (format!("suspend = \"user:*\"\n{users}"), "5:12: write the subject as user:{externalId}"),
        (format!("suspend = \"user:{{login}}\"\n{users}"), "has no column \"login\""),
        (format!("key = \"key.pem\"\n{users}"), "both `certificate` and `key`"),
    ] {
        let problem = tables(&text).expect_err(&text);
        assert!(problem.contains(expected), "{text}: {problem}");
    }
}

#[test]
fn a_check_shows_what_both_providers_would_give_and_warns_of_names() {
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
