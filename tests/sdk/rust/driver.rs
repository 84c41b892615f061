//! Makes the calls of the shared scenarios with the Rust client. `tests/sdk/drivers.py` describes the protocol.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::{Check, Client, Decision, Error, ErrorKind, Object, ResourceLookup, Write};
use quorate_io::Resolver;
use serde_json::{Value, json};

/// What the manual asks for awaited writes.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a call, or the fields of its error.
type Answer = Result<Value, Value>;

#[derive(Clone)]
struct Connection {
    client: Client,
    /// A client has one timeout for all calls, so awaited writes have their own client.
    awaiting: Client,
    is_fully_consistent: bool,
}

/// A lookup, which is made when its first item is asked for.
struct List {
    client: Client,
    lookup: ResourceLookup,
    patience: Option<Duration>,
    ids: Option<VecDeque<String>>,
}

#[derive(Default)]
struct Driver {
    connections: HashMap<String, Connection>,
    lists: HashMap<String, List>,
    records: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
}

impl Driver {
    async fn answer(&mut self, command: &Value) -> Answer {
        let (args, options) = (&command["args"], &command["options"]);
        let name = command["client"].as_str().unwrap_or_default();
        let patience = seconds(&options["timeout"]);
        match text(&command["call"]) {
            "resolve" => {
                let address = |ip: &Value| SocketAddr::new(text(ip).parse().expect("an IP address"), 0);
                let addresses = args[1].as_array().expect("a list").iter().map(address).collect();
                self.records.lock().insert(text(&args[0]).to_owned(), addresses);
            }
            "connect" => {
                let connection = self.connect(options).map_err(fields)?;
                self.connections.insert(name.to_owned(), connection);
            }
            "close" => {
                self.connections.remove(name);
                self.lists.remove(name);
            }
            "check" => {
                let connection = &self.connections[name];
                let check = Check::new(&object(&args[0]), text(&args[1]), &object(&args[2]));
                let check = if connection.is_fully_consistent { check.fully_consistent() } else { check };
                return Ok(json!(within(patience, connection.client.check(&check)).await? == Decision::Allowed));
            }
            call @ ("grant" | "revoke") => {
                let connection = &self.connections[name];
                let (resource, relation, subject) = (object(&args[0]), text(&args[1]), object(&args[2]));
                let (client, mut write) = if call == "grant" {
                    (&connection.client, Write::new().touch(&resource, relation, &subject))
                } else {
                    (&connection.awaiting, Write::new().delete(&resource, relation, &subject).await_enforced())
                };
                if let Some(key) = options["idempotency_key"].as_str() {
                    write = write.idempotency_key(key);
                }
                let zookie = within(patience, client.write(&write)).await?;
                return Ok(json!({ "zookie": zookie }));
            }
            "lookup_resources" => {
                let connection = &self.connections[name];
                let lookup = ResourceLookup::new(text(&args[0]), text(&args[1]), &object(&args[2]));
                let lookup = if connection.is_fully_consistent { lookup.fully_consistent() } else { lookup };
                let list = List { client: connection.client.clone(), lookup, patience, ids: None };
                self.lists.insert(text(&command["as"]).to_owned(), list);
            }
            "next" => {
                let list = self.lists.get_mut(name).expect("a list");
                if list.ids.is_none() {
                    let found = within(list.patience, list.client.lookup_resources(&list.lookup)).await?;
                    list.ids = Some(found.ids.into_iter().collect());
                }
                let ids = list.ids.get_or_insert_default();
                return Ok((0..args[0].as_u64().expect("a count")).map_while(|_| ids.pop_front()).collect());
            }
            other => panic!("the Rust driver has no call `{other}`"),
        }
        Ok(Value::Null)
    }

    fn connect(&self, options: &Value) -> Result<Connection, Error> {
        let endpoints = match &options["endpoints"] {
            Value::Array(several) => several.iter().map(text).collect(),
            one => vec![text(one)],
        };
        let mut builder = Client::builder(endpoints).key(text(&options["key"])).resolver(self.resolver());
        if let Some(store) = options["store"].as_str() {
            builder = builder.store(store);
        }
        let awaiting = builder.clone().timeout(seconds(&options["wait_timeout"]).unwrap_or(WAIT_TIMEOUT)).build()?;
        if let Some(timeout) = seconds(&options["timeout"]) {
            builder = builder.timeout(timeout);
        }
        Ok(Connection { client: builder.build()?, awaiting, is_fully_consistent: options["consistency"] != "fast" })
    }

    /// Gives the addresses that the call `resolve` has set, and those of the system for all other names.
    fn resolver(&self) -> Resolver {
        let records = Arc::clone(&self.records);
        Resolver::with(Arc::new(move |host, done| {
            let published = records.lock().get(&host).cloned();
            tokio::spawn(async move {
                let found = match published {
                    Some(addresses) => Ok(addresses),
                    None => Resolver::shared().resolve(&host, 0).await.map_err(|error| error.to_string()),
                };
                done(found);
            });
            Ok(())
        }))
    }
}

/// Limits one call as a Rust program does: by dropping it.
async fn within<T>(patience: Option<Duration>, call: impl Future<Output = Result<T, Error>>) -> Result<T, Value> {
    match tokio::time::timeout(patience.unwrap_or(Duration::MAX), call).await {
        Ok(answer) => answer.map_err(fields),
        Err(late) => Err(json!({ "type": "Unavailable", "code": "DEADLINE_EXCEEDED", "message": late.to_string() })),
    }
}

fn fields(error: Error) -> Value {
    let (error_type, code) = match error.kind() {
        ErrorKind::Unavailable => ("Unavailable".to_owned(), Some("UNAVAILABLE")),
        ErrorKind::DeadlineExceeded => ("Unavailable".to_owned(), Some("DEADLINE_EXCEEDED")),
        other => (format!("{other:?}"), None),
    };
    json!({
        "type": error_type,
        "code": code,
        "message": error.to_string(),
        "reason": error.reason(),
        "effect": error.effect().as_str(),
        "zookie": error.zookie(),
    })
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn seconds(value: &Value) -> Option<Duration> {
    value.as_f64().map(Duration::from_secs_f64)
}

fn object(value: &Value) -> Object {
    let (object_type, id) = text(value).split_once(':').expect("TYPE:ID");
    Object::new(object_type, id)
}

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a thread");
    let mut driver = Driver::default();
    for line in std::io::stdin().lines() {
        let command = serde_json::from_str(&line.expect("UTF-8")).expect("JSON");
        let answer = match runtime.block_on(driver.answer(&command)) {
            Ok(result) => json!({ "result": result }),
            Err(error) => json!({ "error": error }),
        };
        println!("{answer}");
    }
}
