//! Converts attribute values as people type them, such as `ipaddress:10.0.0.1` and `bool:TRUE`, to their "spelling":
//! the canonical, escaped id under which a value is sent. In some stores such a text is an ordinary object id, so the
//! store's schema decides whether to convert it.

use std::collections::HashSet;
use std::sync::Arc;

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_core::caveat::ValueType;
use quorate_core::model::{SubjectRef, Tuple};
use quorate_core::schema::{Schema, spicedb};
use quorate_validation::text_format::dates::DateOrder;
use quorate_validation::text_format::line_reader::{LineError, Records};
use quorate_validation::text_format::plain_values::{spell_subject, spell_tuple, unspelled};
use quorate_wire::authzed::v1::ReadSchemaRequest;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

/// Turns plain values into ids. Reads the store's schema once, and only if a subject may be a value. Without the schema
/// nothing is changed, and a node refuses a plain value with its spelling.
pub(super) struct ValueSpeller {
    connection: ConnectionArgs,
    schema: OnceCell<Option<Schema>>,
}

impl ValueSpeller {
    pub(super) fn new(connection: &ConnectionArgs) -> Self {
        Self { connection: connection.clone(), schema: OnceCell::new() }
    }

    pub(super) async fn spell(&self, mut tuples: Vec<Tuple>) -> Result<Vec<Tuple>, Failure> {
        for tuple in &mut tuples {
            self.spell_tuple(tuple, None).await.map_err(Failure::new)?;
        }
        Ok(tuples)
    }

    async fn spell_tuple(&self, tuple: &mut Tuple, dates: Option<DateOrder>) -> Result<(), String> {
        self.schema_for(&tuple.key.subject).await.map_or(Ok(()), |schema| spell_tuple(schema, tuple, dates))
    }

    /// The subject of a query or a filter.
    pub(super) async fn subject(&self, mut subject: SubjectRef) -> Result<SubjectRef, Failure> {
        if let Some(schema) = self.schema_for(&subject).await {
            spell_subject(schema, &mut subject, None).map_err(Failure::new)?;
        }
        Ok(subject)
    }

    async fn schema_for(&self, subject: &SubjectRef) -> Option<&Schema> {
        unspelled(subject)?;
        self.schema.get_or_init(|| self.read()).await.as_ref()
    }

    /// Leaves out the values of attributes that a later one replaces, so that they never count. Without the schema, a node
    /// refuses such a batch, and its parts are written in order.
    pub(super) async fn last_values(&self, tuples: Vec<Tuple>) -> Vec<Tuple> {
        let mut seen = HashSet::new();
        let mut has_later = Vec::with_capacity(tuples.len());
        for Tuple { key, .. } in tuples.iter().rev() {
            let is_value = ValueType::of_name(key.subject.object.object_type.as_str()).is_some();
            has_later.push(is_value && !seen.insert((key.resource.clone(), key.relation.clone())));
        }
        if !has_later.contains(&true) {
            return tuples;
        }
        let Some(schema) = self.schema.get_or_init(|| self.read()).await else { return tuples };
        // A line that is wrong must still be refused.
        let is_single = |tuple: &Tuple| {
            let attribute = schema.attribute(tuple.key.resource.object_type.as_str(), tuple.key.relation.as_str());
            attribute.is_some_and(|of| !of.is_set) && schema.check_tuple(tuple).is_ok()
        };
        let marked = tuples.into_iter().zip(has_later.into_iter().rev());
        marked.filter(|(tuple, has_later)| !(*has_later && is_single(tuple))).map(|(tuple, _)| tuple).collect()
    }

    async fn read(&self) -> Option<Schema> {
        let cluster = self.connection.open(DEFAULT_TIMEOUT).ok()?;
        let answer = cluster.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await.ok()?;
        spicedb::parse(&answer.schema_text).ok()
    }
}

/// The relationships of a file, with their values spelled. Must be read outside of `runtime`.
pub(super) struct SpelledValues<R> {
    pub(super) records: R,
    pub(super) speller: Arc<ValueSpeller>,
    pub(super) dates: Option<DateOrder>,
    pub(super) runtime: Handle,
}

impl<R: Records<Item = Tuple>> Records for SpelledValues<R> {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        let Some((line, mut tuple)) = self.records.next()? else { return Ok(None) };
        if unspelled(&tuple.key.subject).is_some() {
            let spelled = self.runtime.block_on(self.speller.spell_tuple(&mut tuple, self.dates));
            spelled.map_err(|problem| LineError::Record { line, problem })?;
        }
        Ok(Some((line, tuple)))
    }

    fn last_line(&self) -> u64 {
        self.records.last_line()
    }

    fn bytes(&self) -> u64 {
        self.records.bytes()
    }
}
