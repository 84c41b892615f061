//! Makes the calls of the shared scenarios with the Rust client. `tests/sdk/drivers.py` describes the protocol.

mod arguments;
mod results;

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::suspensions::{Resumption, Suspension};
use quorate_client::watches::{Changes, Watch};
use quorate_client::{
    Check, Client, Column, ColumnType, Decision, Dialect, Error, Filter, ResourceLookup, SubjectLookup, Write,
};
use quorate_io::Resolver;
use serde_json::{Value, json};

use crate::arguments::{Spelling, context, list, seconds, text, time};
use crate::results::fields;

const PAGE_SIZE: u32 = 1_000;

/// The result of a call, or the fields of its error.
type Answer = Result<Value, Value>;

#[derive(Clone)]
struct Connection {
    client: Client,
    is_fast: bool,
    spelling: Spelling,
}

/// Gives a check, a lookup or a filter the options of a command.
macro_rules! query {
    ($connection:expr, $options:expr, $query:expr) => {{
        let contextual: Vec<_> =
            list(&$options["relationships"]).iter().map(|it| $connection.spelling.relationship(it)).collect();
        let query = $query.context(&context(&$options["context"])).relationships(&contextual);
        match $options["at_least"].as_str() {
            Some(zookie) => query.at_least_as_fresh(zookie),
            None if $connection.is_fast => query.minimize_latency(),
            None => query,
        }
    }};
}

impl Connection {
    fn check(&self, args: &Value, options: &Value) -> Check {
        let spelling = self.spelling;
        query!(self, options, Check::new(&spelling.object(&args[0]), text(&args[1]), spelling.subject(&args[2])))
    }

    /// Makes a call. A list is read whole.
    async fn call(&self, call: &str, args: &Value, options: &Value) -> Result<Value, Error> {
        let (client, spelling) = (&self.client, self.spelling);
        Ok(match call {
            "check" => json!(client.check(&self.check(args, options)).await? == Decision::Allowed),
            "authorize" => json!(client.authorize(&self.check(args, options)).await?),
            "explain" => results::explanation(&client.explain(&self.check(args, options)).await?),
            "check_many" => {
                let checks: Vec<Check> = list(&args[0]).iter().map(|it| self.check(it, options)).collect();
                let decisions = client.check_bulk(&checks).await?.into_iter();
                decisions.map(|it| Ok(it? == Decision::Allowed)).collect::<Result<_, Error>>()?
            }
            "lookup_resources" => {
                let lookup = ResourceLookup::new(text(&args[0]), text(&args[1]), spelling.subject(&args[2]));
                let (lookup, mut ids, mut cursor) = (query!(self, options, lookup), Vec::new(), None);
                loop {
                    let page = client.lookup_resources(&lookup.clone().page(PAGE_SIZE, cursor)).await?;
                    ids.extend(page.ids);
                    cursor = page.next_page;
                    if cursor.is_none() {
                        break ids.iter().map(|id| spelling.plain(id)).collect();
                    }
                }
            }
            "lookup_subjects" => {
                let lookup = SubjectLookup::new(&spelling.object(&args[0]), text(&args[1]), text(&args[2]));
                let found = client.lookup_subjects(&query!(self, options, lookup)).await?;
                found.ids.iter().map(|id| spelling.plain(id)).collect()
            }
            "filter" => {
                assert_eq!(options["dialect"], "sqlite");
                let (subject, id) = (spelling.subject(&args[2]), Column::new("id", ColumnType::Text));
                let mut filter = Filter::new(text(&args[0]), text(&args[1]), subject, Dialect::Sqlite, id);
                for (name, column) in options["columns"].as_object().into_iter().flatten() {
                    filter = filter.column(name, Column::new(text(column), ColumnType::Text));
                }
                let filter = if spelling.escapes { filter.escaped_ids() } else { filter };
                let condition = client.filter(&query!(self, options, filter)).await?;
                json!({ "condition": condition.text, "parameters": condition.parameters })
            }
            "relationships" => {
                client.relationships(&spelling.pattern(&args[0])).await?.iter().map(ToString::to_string).collect()
            }
            "grant" | "revoke" | "write" => json!({ "zookie": self.write(call, args, options).await? }),
            _ => self.administer(call, args, options).await?,
        })
    }

    async fn write(&self, call: &str, args: &Value, options: &Value) -> Result<String, Error> {
        let spelling = self.spelling;
        let write = match call {
            "grant" => {
                let relationship = spelling.relationship(&json!({ "$": "touch", "args": args, "options": options }));
                Write::new().touch_relationship(relationship)
            }
            "revoke" => Write::new().delete(&spelling.object(&args[0]), text(&args[1]), spelling.subject(&args[2])),
            _ => {
                list(&args[0]).iter().map(|it| spelling.relationship(it)).fold(Write::new(), Write::touch_relationship)
            }
        };
        let mut write = match options["wait"].as_bool() {
            Some(true) => write.await_enforced(),
            Some(false) => write.no_wait(),
            None => write,
        };
        if let Some(key) = options["idempotency_key"].as_str() {
            write = write.idempotency_key(key);
        }
        self.client.write(&write).await
    }

    /// The writes that take no `Write`.
    async fn administer(&self, call: &str, args: &Value, options: &Value) -> Result<Value, Error> {
        let (mut client, spelling) = (self.client.clone(), self.spelling);
        if let Some(key) = options["idempotency_key"].as_str() {
            client = client.with_metadata("quorate-idempotency-key", key)?;
        }
        if let Some(reason) = options["reason"].as_str().filter(|_| call != "suspend") {
            client = client.with_metadata("quorate-reason", reason)?;
        }
        let (origin, is_everywhere) = (options["origin"].as_str().unwrap_or_default(), options["all_stores"] == true);
        Ok(match call {
            "write_schema" => json!({ "zookie": client.write_schema(text(&args[0])).await? }),
            "delete_relationships" => {
                json!({ "deleted": client.delete_relationships(&spelling.pattern(&args[0])).await?.deleted })
            }
            "set_relation" => {
                let subjects = args[2].as_array().into_iter().flatten().map(|name| spelling.subject(name));
                json!({ "zookie": client.set_relation(&spelling.object(&args[0]), text(&args[1]), subjects).await? })
            }
            "delete_object" => {
                let deleted = client.delete_object(&spelling.object(&args[0])).await?;
                json!({
                    "deleted": deleted.deleted,
                    "lifted_restrictions": deleted.lifted_restrictions,
                    "unawaited_edges": deleted.unawaited_edges,
                })
            }
            "suspend" => {
                let mut suspension =
                    Suspension::new(&spelling.objects(&args[0]), text(&options["reason"])).origin(origin);
                if let Some(until) = time(&options["until"]) {
                    suspension = suspension.until(until);
                }
                let suspension = if is_everywhere { suspension.all_stores() } else { suspension };
                results::suspended(&client.suspend(&suspension).await?)
            }
            "resume" => {
                let resumption = Resumption::new(&spelling.objects(&args[0])).origin(origin);
                let resumption = if is_everywhere { resumption.all_stores() } else { resumption };
                let resumed = client.resume(&resumption).await?;
                json!({ "ended": resumed.ended, "remaining": resumed.remaining })
            }
            other => panic!("the Rust driver has no call `{other}`"),
        })
    }

    /// Limits one call as a Rust program may: by dropping it.
    async fn call_within_timeout(&self, command: &Value) -> Answer {
        let options = &command["options"];
        let call = self.call(text(&command["call"]), &command["args"], options);
        match tokio::time::timeout(seconds(&options["timeout"]).unwrap_or(Duration::MAX), call).await {
            Ok(answer) => answer.map_err(fields),
            Err(late) => {
                Err(json!({ "type": "Unavailable", "code": "DEADLINE_EXCEEDED", "message": late.to_string() }))
            }
        }
    }

    async fn watch(&self, options: &Value) -> Result<Changes, Error> {
        let watch = match options["after"].as_str() {
            Some(zookie) => Watch::after(zookie),
            None if options["existing"] == true => Watch::existing(),
            None => Watch::from_now(),
        };
        let client =
            seconds(&options["timeout"]).map_or_else(|| self.client.clone(), |it| self.client.with_timeout(it));
        client.watch(&watch.types(list(&options["types"]).iter().map(text))).await
    }
}

enum Items {
    /// A list, which is read when its first item is asked for.
    Unread(Connection, Value),
    Read(VecDeque<Value>),
    Watched(Changes),
}

impl Items {
    async fn take(&mut self, count: u64) -> Answer {
        if let Self::Unread(connection, command) = self {
            let all = connection.call_within_timeout(command).await?;
            *self = Self::Read(list(&all).iter().cloned().collect());
        }
        match self {
            Self::Unread(..) => unreachable!("the list was just read"),
            Self::Read(items) => Ok((0..count).map_while(|_| items.pop_front()).collect()),
            Self::Watched(changes) => {
                let mut taken = Vec::new();
                while (taken.len() as u64) < count {
                    // Dropping the future, as `select!` does, must lose nothing.
                    if let Ok(change) = tokio::time::timeout(Duration::from_millis(5), changes.next()).await {
                        taken.push(results::change(&change.map_err(fields)?));
                    }
                }
                Ok(taken.into())
            }
        }
    }
}

#[derive(Default)]
struct Driver {
    connections: HashMap<String, Connection>,
    items: HashMap<String, Items>,
    records: Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>,
}

impl Driver {
    async fn answer(&mut self, command: &Value) -> Answer {
        let (args, options) = (&command["args"], &command["options"]);
        let name = command["client"].as_str().unwrap_or_default();
        let new_name = || text(&command["as"]).to_owned();
        match text(&command["call"]) {
            "resolve" => {
                let address = |ip: &Value| SocketAddr::new(text(ip).parse().expect("an IP address"), 0);
                self.records.lock().insert(text(&args[0]).to_owned(), list(&args[1]).iter().map(address).collect());
            }
            "connect" => {
                let connection = self.connect(options).map_err(fields)?;
                self.connections.insert(name.to_owned(), connection);
            }
            call @ ("with_store" | "with_actor") => {
                let original = self.connections[name].clone();
                let derive = if call == "with_store" { Client::with_store } else { Client::with_actor };
                let client = derive(&original.client, text(&args[0])).map_err(fields)?;
                self.connections.insert(new_name(), Connection { client, ..original });
            }
            "close" => {
                self.connections.remove(name);
                self.items.remove(name);
            }
            "lookup_resources" | "lookup_subjects" | "relationships" => {
                self.items.insert(new_name(), Items::Unread(self.connections[name].clone(), command.clone()));
            }
            "watch" => {
                let changes = self.connections[name].watch(options).await.map_err(fields)?;
                self.items.insert(new_name(), Items::Watched(changes));
            }
            "next" => return self.items.get_mut(name).expect("a list").take(args[0].as_u64().expect("a count")).await,
            _ => return self.connections[name].call_within_timeout(command).await,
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
        if let Some(timeout) = seconds(&options["timeout"]) {
            builder = builder.timeout(timeout);
        }
        if let Some(timeout) = seconds(&options["wait_timeout"]) {
            builder = builder.wait_timeout(timeout);
        }
        if options["wait"] == false {
            builder = builder.no_wait();
        }
        Ok(Connection {
            client: builder.build()?,
            is_fast: options["consistency"] == "fast",
            spelling: Spelling { escapes: options["escape_ids"] == true },
        })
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
