//! Simulates connectors that take over a source (an external system whose rows become relationships) from each other,
//! and send its rows through any node. The source repeats older versions of rows, several rows yield the same
//! relationship, and some rows yield a relationship although one of their values is invalid.
//!
//! The invariant: at every stored position in the source, the relationships are those of the newest rows up to that
//! position.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_core::model::{
    Error, ErrorCode, Language, RelationName, RowName, RowVersion, SourceName, Tuple, TupleKey, TypeName, TypeRelation,
};
use quorate_service::{
    Call, Consistency, Ingest, IngestResult, OpenRequest, OpenResult, Phase, ReadTuples, RowChange, RowUpdate,
    Services, SourceLeaseToken, StalenessBound, SweepAnswer, SweepRequest,
};
use rand::RngExt;

use crate::client::{Answer, Clients, call};
use crate::net::Request;
use crate::workload::{Query, filter_of_relation, schema};

const ROWS: u32 = 8;
/// The most lines that are sent at once.
const AT_ONCE: usize = 6;

/// A version of a row: it lets a user view a document, or gives nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Line {
    row: u32,
    version: u64,
    gives: Option<(u32, u32)>,
    /// Whether a value of the row is unusable, which leaves what it gives as it is.
    fails: bool,
}

/// All lines of the source so far.
type Lines = Arc<Mutex<Vec<Line>>>;

impl Line {
    fn key(&self) -> Option<TupleKey> {
        self.gives.map(|(document, user)| Query { document, user, today: None }.tuple("viewer"))
    }

    fn change(&self) -> RowChange {
        let given = Vec::from_iter(self.key().map(Tuple::unqualified));
        let state = match (self.fails, given.is_empty()) {
            (true, _) => RowUpdate::FailsInPart { given, reason: "a value is unusable".to_owned() },
            (false, true) => RowUpdate::Gone,
            (false, false) => RowUpdate::Gives(given),
        };
        let row = RowName::new("rows", &self.row.to_string()).expect("valid");
        RowChange { row, version: RowVersion { number: self.version, part: 0 }, state, content: Vec::new() }
    }
}

/// The newest state of each row.
fn newest(lines: &[Line]) -> Vec<Line> {
    let mut rows: BTreeMap<u32, Line> = BTreeMap::new();
    for line in lines {
        let known = rows.entry(line.row).or_insert(*line);
        if line.version > known.version {
            *known = *line;
        }
    }
    rows.into_values().collect()
}

impl Clients {
    /// Starts connectors that send a source to a store in which nobody else writes relationships.
    pub async fn bring_rows(self) {
        self.run_state.lock().running += 1;
        if let Some(store) = self.create("rows", Language::Spicedb).await {
            let clients = Self { store, activity: Arc::default(), ..self.clone() };
            clients.begin().await;
            let lines = Lines::default();
            for holder in ["one", "other"] {
                tokio::spawn(clients.clone().connect(holder, Arc::clone(&lines)));
            }
        }
        self.run_state.lock().running -= 1;
    }

    async fn connect(self, holder: &'static str, lines: Lines) {
        self.run_state.lock().running += 1;
        loop {
            let is_over = self.run_state.lock().stop;
            let pause = self.net.random(|rng| rng.random_range(1..120));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if !is_over {
                self.say(&lines);
                if self.net.random(|rng| rng.random_bool(0.1)) {
                    // The new schema makes the cluster answer the rows again.
                    let op = self.number();
                    let number = self.net.random(|rng| rng.random_range(0..2));
                    let _ = self.send(op, &schema(number, op)).await;
                }
            }
            let said = lines.lock().clone();
            let (take_over, once) = self.net.random(|rng| (rng.random_bool(0.3), rng.random_range(1..=AT_ONCE)));
            let store = self.store.id;
            let all = said.clone();
            let request: Request = Box::new(move |services| {
                async move {
                    let bring =
                        ConnectorSession { services, call: call(store, StalenessBound::None), holder, take_over, once };
                    bring.rows(&all).await.map(Answer::Rows)
                }
                .boxed()
            });
            match self.ask(self.any_node(), request).await {
                Some(Ok(Answer::Rows(Some((through, found))))) => {
                    self.net.count("positions of a source", 1);
                    let right: BTreeSet<TupleKey> = newest(&said[..through]).iter().filter_map(Line::key).collect();
                    if found != right {
                        let what = format!("behind line {through}, there is {found:?}, and the rows give {right:?}");
                        self.net.observe(|observer| observer.violation("rows of a source", what));
                    }
                    if is_over && through == said.len() {
                        break;
                    }
                }
                // The cluster's version does not support sources.
                Some(Err(error)) if error.code == ErrorCode::WrongState && is_over => break,
                Some(_) | None => {}
            }
        }
        self.run_state.lock().running -= 1;
    }

    /// Adds new lines to the source, and repeats old ones.
    fn say(&self, lines: &Lines) {
        let mut lines = lines.lock();
        let count = lines.len();
        for version in count..count + self.net.random(|rng| rng.random_range(0..4)) {
            let line = self.net.random(|rng| {
                if rng.random_bool(0.3) && version > 0 {
                    lines[rng.random_range(0..version)]
                } else {
                    let gives = rng.random_bool(0.7).then(|| (rng.random_range(0..2), rng.random_range(0..3)));
                    Line { row: rng.random_range(0..ROWS), version: version as u64 + 1, gives, fails: version % 4 == 1 }
                }
            });
            lines.push(line);
        }
    }
}

/// One session of a connector.
struct ConnectorSession {
    services: Arc<Services>,
    call: Call,
    holder: &'static str,
    take_over: bool,
    /// How many lines are sent at once.
    once: usize,
}

/// The line up to which rows are stored, and the relationships of that state.
pub type Stored = (usize, BTreeSet<TupleKey>);

fn position(line: usize) -> Vec<u8> {
    (line as u64).to_be_bytes().to_vec()
}

impl ConnectorSession {
    /// Sends the next lines; `None` if another connector holds the source.
    async fn rows(self, lines: &[Line]) -> Result<Option<Stored>, Error> {
        let source = SourceName::new("rows").expect("valid");
        let object_type = TypeName::new("document");
        let relation = RelationName::new("viewer");
        let viewer = TypeRelation { object_type: object_type.expect("valid"), relation: relation.expect("valid") };
        let call = self.call;
        let relations = BTreeSet::from([viewer]);
        self.services.sources.register_source(call, source.clone(), relations.clone()).await?;
        let open = OpenRequest {
            source: source.clone(),
            holder: self.holder.to_owned(),
            mapping: b"mapping".to_vec(),
            lineage: "lines".to_owned(),
            relations,
            hold_ms: 1_000,
            take_over: self.take_over,
        };
        let OpenResult::Yes { epoch, position: mut from, phase, .. } =
            self.services.sources.open_source(call, open).await?
        else {
            return Ok(None);
        };
        let session = SourceLeaseToken { epoch, holder: self.holder.to_owned() };
        if matches!(phase, Phase::Due | Phase::Sending) {
            from = position(0);
            let begun =
                self.services.sources.begin_reconcile(call, source.clone(), session.clone(), from.clone()).await?;
            if begun.is_err() {
                return Ok(None);
            }
        }
        if phase != Phase::Idle && !self.sweep(&source, &session).await? {
            return Ok(None);
        }
        let first = from.as_slice().try_into().map_or(0, u64::from_be_bytes) as usize;
        let last = lines.len().min(first + self.once);
        let Some(next) = lines.get(first..last) else { return Ok(None) };
        let ingest = Ingest {
            store: call.store,
            source,
            session,
            schema_revision: None,
            from,
            to: position(last),
            changes: newest(next).iter().map(Line::change).collect(),
            progress: None,
            complete_to: 0,
            settled_below: 0,
        };
        let zookie = match self.services.sources.ingest(call, ingest).await? {
            IngestResult::Stored { zookie, .. } => zookie,
            IngestResult::Elsewhere(_)
            | IngestResult::Lost(_)
            | IngestResult::Full { .. }
            | IngestResult::Publishing
            | IngestResult::ReconcileDue(_) => {
                return Ok(None);
            }
        };
        let consistency = Consistency::AtExactSnapshot(zookie.encode());
        let read = ReadTuples { consistency, filter: filter_of_relation("viewer"), limit: 0, cursor: None };
        let mut pages = self.services.tuples.read_tuples(call, read).await?.pages;
        let mut found = BTreeSet::new();
        while let Some(page) = pages.recv().await {
            found.extend(page?.into_iter().map(|row| row.tuple.key));
        }
        Ok(Some((last, found)))
    }

    /// Removes what others wrote before. Returns whether that is complete.
    async fn sweep(&self, source: &SourceName, session: &SourceLeaseToken) -> Result<bool, Error> {
        let mut cursor = Vec::new();
        loop {
            let source = source.clone();
            let session = session.clone();
            let request = SweepRequest {
                source,
                session,
                version: 0,
                share: 0,
                confirmed: true,
                cursor,
                incomplete: vec![],
                job_continues: false,
            };
            match self.services.sources.sweep(self.call, request).await? {
                SweepAnswer::Swept(swept) if swept.done => return Ok(true),
                SweepAnswer::Swept(swept) => cursor = swept.cursor,
                SweepAnswer::Lost(_) | SweepAnswer::Asks(_) => return Ok(false),
            }
        }
    }
}
