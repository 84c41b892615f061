//! A service of notes, with checks, a suspension and a watch.

mod names;

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use quorate_client::ids::escape_id;
use quorate_client::suspensions::Suspension;
use quorate_client::watches::{Update, Watch};
use quorate_client::{Check, Client, Error, ErrorKind, Object, Pattern, Subject, Write};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("QUORATE_ENDPOINT")?;
    let client = Client::builder(endpoints.split(',')).key(std::env::var("QUORATE_KEY")?).build()?;
    client.write_schema(include_str!("../schema.zed")).await?;
    client.write(&Write::new().touch(&site(), names::site::ADMIN, &user("root"))).await?;
    let everyone = Subject::everyone(names::user::TYPE);
    client.write(&Write::new().touch(&site(), names::site::MEMBER, everyone)).await?;
    tokio::spawn(keep_copy(client.clone()));

    let routes = Router::new()
        .route("/notes/{id}", get(read_note).post(create_note).delete(delete_note))
        .route("/users/{id}/suspension", post(suspend_user));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    Ok(axum::serve(listener, routes.with_state(client)).await?)
}

// An escaped id names one object, whatever a user has put into it.
fn user(id: &str) -> Object {
    Object::new(names::user::TYPE, escape_id(id))
}

fn note(id: &str) -> Object {
    Object::new(names::note::TYPE, escape_id(id))
}

fn site() -> Object {
    Object::new(names::site::TYPE, "main")
}

/// The header stands in for your login.
fn caller(headers: &HeaderMap) -> Result<&str, StatusCode> {
    headers.get("x-user").and_then(|name| name.to_str().ok()).ok_or(StatusCode::UNAUTHORIZED)
}

fn status(error: Error) -> StatusCode {
    eprintln!("{error}");
    match (error.kind(), error.reason()) {
        (ErrorKind::Denied, _) => StatusCode::FORBIDDEN,
        (ErrorKind::InvalidInput, _) | (_, Some("INVALID_ARGUMENT")) => StatusCode::BAD_REQUEST,
        (_, Some("WRITE_OR_DELETE_PRECONDITION_FAILURE")) => StatusCode::CONFLICT,
        (ErrorKind::Unavailable | ErrorKind::DeadlineExceeded | ErrorKind::NotEnforced, _) => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn require(client: &Client, headers: &HeaderMap, permission: &str, resource: &Object) -> Result<(), StatusCode> {
    let check = Check::new(resource, permission, &user(caller(headers)?)).fully_consistent();
    client.with_timeout(Duration::from_secs(2)).authorize(&check).await.map_err(status)
}

type Reply = Result<String, StatusCode>;

async fn create_note(State(client): State<Client>, Path(id): Path<String>, headers: HeaderMap) -> Reply {
    require(&client, &headers, names::site::CREATE_NOTE, &site()).await?;
    let owners = Pattern::resource(&note(&id)).relation(names::note::OWNER);
    let write = Write::new().touch(&note(&id), names::note::OWNER, &user(caller(&headers)?)).must_not_exist(owners);
    client.write(&write).await.map_err(status)?;
    Ok(format!("created {id}\n"))
}

async fn read_note(State(client): State<Client>, Path(id): Path<String>, headers: HeaderMap) -> Reply {
    require(&client, &headers, names::note::VIEW, &note(&id)).await?;
    Ok(format!("the text of {id}\n"))
}

async fn delete_note(State(client): State<Client>, Path(id): Path<String>, headers: HeaderMap) -> Reply {
    require(&client, &headers, names::note::DELETE, &note(&id)).await?;
    client.delete_object(&note(&id)).await.map_err(status)?;
    Ok(format!("deleted {id}\n"))
}

async fn suspend_user(State(client): State<Client>, Path(id): Path<String>, headers: HeaderMap) -> Reply {
    require(&client, &headers, names::site::SUSPEND_USERS, &site()).await?;
    let client = client.with_actor(caller(&headers)?).map_err(status)?;
    client.suspend(&Suspension::new([&user(&id)], "locked by an admin")).await.map_err(status)?;
    Ok(format!("suspended {id}\n"))
}

/// After an error, begins again with an empty copy.
async fn keep_copy(client: Client) {
    while let Err(error) = copy_relationships(&client).await {
        eprintln!("the watch has failed: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn copy_relationships(client: &Client) -> Result<(), Error> {
    let mut copy = BTreeSet::new();
    let mut changes = client.watch(&Watch::existing().types([names::note::TYPE])).await?;
    loop {
        let change = changes.next().await?;
        for update in &change.updates {
            match update {
                Update::Touch(relationship) => copy.insert(relationship.key()),
                Update::Delete(relationship) => copy.remove(&relationship.key()),
            };
        }
        // The copy is complete from the first zookie on.
        if change.zookie.is_some() {
            let lines = copy.iter().map(|(note, relation, subject)| format!("{note}#{relation}@{subject}"));
            println!("{:?}", lines.collect::<Vec<_>>());
        }
    }
}
