//! Groups the Kafka connector's messages by their database transaction. With `provide.transaction.metadata`, Debezium
//! reports in a separate topic how many events each transaction has. So the events of a transaction can be stored
//! together, even if they are in several topics.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::change_batches::Message;
use super::tables::topic;
use crate::mapping::TableName;

/// How long the messages of a transaction wait for the next ones. Compaction may have removed some of them.
pub(super) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The transactions of the last seconds.
pub(super) struct Transactions {
    prefix: String,
    topics: BTreeSet<String>,
    known: HashMap<String, Transaction>,
}

struct Transaction {
    since: Instant,
    /// The number of events that have arrived.
    here: u64,
    /// The number of all its events, once that is known.
    events: Option<u64>,
}

/// The relevant fields of any message.
#[derive(Deserialize)]
struct Marks {
    /// The fields, if the message includes its schema.
    payload: Option<Box<Marks>>,
    transaction: Option<Id>,
    status: Option<String>,
    id: Option<serde_json::Value>,
    data_collections: Option<Vec<Collection>>,
}

#[derive(Deserialize)]
struct Id {
    id: String,
}

#[derive(Deserialize)]
struct Collection {
    data_collection: String,
    event_count: u64,
}

/// The part of an id that all events of a transaction share. PostgreSQL's ids are a number and a log position, which
/// differs from event to event. In those of MySQL, the number comes after the name of the server.
fn number(id: &str) -> &str {
    let (first, _) = id.split_once(':').unwrap_or((id, ""));
    if first.bytes().all(|byte| byte.is_ascii_digit()) { first } else { id }
}

fn marks(message: &Message) -> Option<Marks> {
    let marks: Marks = serde_json::from_slice(message.value.as_ref()?).ok()?;
    Some(match marks {
        Marks { payload: Some(payload), .. } => *payload,
        marks => marks,
    })
}

impl Transactions {
    /// The topic with the event counts of transactions.
    pub(super) fn topic(prefix: &str) -> String {
        format!("{prefix}.transaction")
    }

    pub(super) fn new(prefix: &str, topics: BTreeSet<String>) -> Self {
        Self { prefix: prefix.to_owned(), topics, known: HashMap::new() }
    }

    fn entry(&mut self, id: &str) -> &mut Transaction {
        let new = || Transaction { since: Instant::now(), here: 0, events: None };
        self.known.entry(number(id).to_owned()).or_insert_with(new)
    }

    /// Counts an event, and returns its transaction.
    pub(super) fn note(&mut self, message: &Message) -> Option<String> {
        let id = marks(message)?.transaction?.id;
        self.entry(&id).here += 1;
        Some(number(&id).to_owned())
    }

    /// Reads the number of events of a transaction.
    pub(super) fn learn(&mut self, message: &Message) {
        self.known.retain(|_, transaction| transaction.since.elapsed() < 2 * TRANSACTION_TIMEOUT);
        let Some(Marks { status, id: Some(serde_json::Value::String(id)), data_collections, .. }) = marks(message)
        else {
            return;
        };
        if status.as_deref() != Some("END") {
            return;
        }
        let is_read = |collection: &Collection| {
            let table = TableName::parse(&collection.data_collection);
            table.is_some_and(|table| self.topics.contains(&topic(&self.prefix, &table)))
        };
        let events = data_collections.iter().flatten().filter(|one| is_read(one)).map(|one| one.event_count).sum();
        self.entry(&id).events = Some(events);
    }

    /// Whether all events of a transaction are known to have arrived.
    pub(super) fn has_all_events(&self, transaction: &str) -> bool {
        self.known.get(transaction).is_some_and(|known| known.events.is_some_and(|events| known.here >= events))
    }

    /// Whether `message` can be stored without waiting for more events of its transaction. `now` is in milliseconds
    /// since 1970.
    pub(super) fn is_whole(&self, transaction: &str, message: &Message, now: u64) -> bool {
        let age = now.saturating_sub(u64::try_from(message.time).unwrap_or_default());
        let Some(known) = self.known.get(transaction) else { return true };
        self.has_all_events(transaction)
            || known.since.elapsed() > TRANSACTION_TIMEOUT
            || Duration::from_millis(age) > TRANSACTION_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(topic: &str, value: &str) -> Message {
        let topic = topic.to_owned();
        let value = Some(value.as_bytes().to_vec());
        Message { topic, partition: 0, offset: 0, epoch: 0, time: i64::MAX, key: None, value }
    }

    #[test]
    fn each_transaction_waits_for_its_own_events() {
        for (one, other, is_postgres) in [
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:23", "3e11fa47-71ca-11e1-9e33-c80aa9429562:24", false),
            ("0-1-7", "0-1-8", false),
            ("736:22244008", "737:22244696", true),
        ] {
            let topic = "crm.public.folders";
            let mut all = Transactions::new("crm", BTreeSet::from([topic.to_owned()]));
            let event = |id: &str| message(topic, &format!(r#"{{"transaction":{{"id":"{id}"}}}}"#));
            let end = |id: &str, events: u64| {
                let counts = format!(r#"[{{"data_collection":"public.folders","event_count":{events}}}]"#);
                message("crm.transaction", &format!(r#"{{"status":"END","id":"{id}","data_collections":{counts}}}"#))
            };
            let first = all.note(&event(one)).expect("it has an id");
            all.learn(&end(one, 2));
            let second = all.note(&event(other)).expect("it has an id");
            all.learn(&end(other, 1));
            assert_ne!(first, second);
            assert!(!all.is_whole(&first, &event(one), 0), "one event of {one} is missing");
            assert!(all.is_whole(&second, &event(other), 0));
            // PostgreSQL's ids differ from event to event.
            let same = if is_postgres { "736:22244088" } else { one };
            assert_eq!(all.note(&event(same)).as_ref(), Some(&first));
            assert!(all.is_whole(&first, &event(one), 0));
        }
    }
}
