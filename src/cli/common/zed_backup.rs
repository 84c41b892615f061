//! Backup files as `zed backup create` writes them: an Avro object container with the schema first, then the
//! relationships.
//!
//! Files are not trusted: reading needs a limited amount of memory, whatever they contain.

use std::io;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use apache_avro::schema::RecordSchema;
use apache_avro::types::Value;
use apache_avro::{Codec, Reader, Schema, Writer};
use prost::Message;
use prost_types::{Struct, Timestamp};
use quorate_wire::authzed::v1::{ContextualizedCaveat, ObjectReference, Relationship, SubjectReference};

use crate::failure::Failure;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

/// The first bytes of a backup.
pub const BACKUP: &[u8] = b"Obj\x01";

/// Fails if `path` is a backup that zed has not finished.
pub fn check_complete(path: &Path) -> Result<(), Failure> {
    // zed keeps its position in this file until the backup is complete.
    let mut lock = path.as_os_str().to_owned();
    lock.push(".lock");
    if !Path::new(&lock).exists() {
        return Ok(());
    }
    Err(Failure::usage(format!("{} is not complete: zed still has its .lock file beside it", path.display()))
        .hint("let `zed backup create` finish it"))
}

// Converts between relationships and the records of a backup. The format and its names are defined by zed.
//
// A relationship without an expiration has Go's zero time instead, the first moment of the year 1. Older versions of
// zed did not have this field.

/// The key of the header with the token of the state.
pub const TOKEN_KEY: &str = "com.authzed.spicedb.zedtoken.v1";
/// The name of the record type for relationships, without its namespace.
pub const RELATIONSHIP_RECORD: &str = "relationship_v1";
/// The name of the record type for schemas, without its namespace.
pub const SCHEMA_RECORD: &str = "schema_v1";
/// The positions of the record types in the union.
const RELATIONSHIP_PLACE: u32 = 0;
const SCHEMA_PLACE: u32 = 1;

/// The first moment of the year 1, in milliseconds since 1970.
const NEVER: i64 = -62_135_596_800_000;

/// The Avro schema of written backups.
pub static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    const TEXT: &str = r#"[
        {"type": "record", "name": "relationship_v1", "namespace": "com.authzed.spicedb.backup", "fields": [
            {"name": "object_type", "type": "string"},
            {"name": "object_id", "type": "string"},
            {"name": "relation", "type": "string"},
            {"name": "subject_object_type", "type": "string"},
            {"name": "subject_object_id", "type": "string"},
            {"name": "subject_relation", "type": "string"},
            {"name": "caveat_name", "type": "string"},
            {"name": "caveat_context", "type": "bytes"},
            {"name": "expiration", "type": {"type": "long", "logicalType": "timestamp-millis"}}
        ]},
        {"type": "record", "name": "schema_v1", "namespace": "com.authzed.spicedb.backup", "fields": [
            {"name": "schema_text", "type": "string"}
        ]}
    ]"#;
    Schema::parse_str(TEXT).expect("a constant")
});

/// Why a record is not a valid relationship or schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A field is missing, or has another type.
    #[error("{0} is missing or has the wrong type")]
    Field(&'static str),
    /// The context of a caveat is not a message.
    #[error("the context of the caveat cannot be read")]
    Context,
    /// The relationship would have expired before 1970.
    #[error("it expires before 1970")]
    Expiration,
}

/// Creates the record of a schema.
pub fn schema_record(text: &str) -> Value {
    let fields = vec![("schema_text".to_owned(), Value::String(text.to_owned()))];
    Value::Union(SCHEMA_PLACE, Box::new(Value::Record(fields)))
}

/// Creates the record of a relationship.
pub fn relationship_record(relationship: Relationship) -> Value {
    let resource = relationship.resource.unwrap_or_default();
    let subject = relationship.subject.unwrap_or_default();
    let object = subject.object.unwrap_or_default();
    let (caveat, context) = match relationship.optional_caveat {
        None => (String::new(), Vec::new()),
        Some(caveat) => (caveat.caveat_name, caveat.context.map(|context| context.encode_to_vec()).unwrap_or_default()),
    };
    let expires = relationship
        .optional_expires_at
        .map_or(NEVER, |at| at.seconds.saturating_mul(1000).saturating_add(i64::from(at.nanos.div_euclid(1_000_000))));
    let text = |name: &str, value: String| (name.to_owned(), Value::String(value));
    let fields = vec![
        text("object_type", resource.object_type),
        text("object_id", resource.object_id),
        text("relation", relationship.relation),
        text("subject_object_type", object.object_type),
        text("subject_object_id", object.object_id),
        text("subject_relation", subject.optional_relation),
        text("caveat_name", caveat),
        ("caveat_context".to_owned(), Value::Bytes(context)),
        ("expiration".to_owned(), Value::TimestampMillis(expires)),
    ];
    Value::Union(RELATIONSHIP_PLACE, Box::new(Value::Record(fields)))
}

/// The text of a schema record.
pub fn to_schema(fields: Vec<(String, Value)>) -> Result<String, RecordError> {
    let mut fields = Fields(fields);
    fields.text("schema_text")
}

/// Converts a record to a relationship.
pub fn to_relationship(fields: Vec<(String, Value)>) -> Result<Relationship, RecordError> {
    let mut fields = Fields(fields);
    let caveat_name = fields.text("caveat_name")?;
    let context = fields.bytes("caveat_context")?;
    let optional_caveat = if caveat_name.is_empty() {
        None
    } else {
        let context = Struct::decode(context.as_slice()).map_err(|_| RecordError::Context)?;
        Some(ContextualizedCaveat { caveat_name, context: Some(context) })
    };
    Ok(Relationship {
        resource: Some(ObjectReference {
            object_type: fields.text("object_type")?,
            object_id: fields.text("object_id")?,
        }),
        relation: fields.text("relation")?,
        subject: Some(SubjectReference {
            object: Some(ObjectReference {
                object_type: fields.text("subject_object_type")?,
                object_id: fields.text("subject_object_id")?,
            }),
            optional_relation: fields.text("subject_relation")?,
        }),
        optional_caveat,
        optional_expires_at: fields.expiration("expiration")?,
    })
}

/// The fields of a record, found by name: other versions may have more fields, or another order.
struct Fields(Vec<(String, Value)>);

impl Fields {
    fn take(&mut self, name: &str) -> Option<Value> {
        let at = self.0.iter().position(|(field, _)| field == name)?;
        Some(self.0.swap_remove(at).1)
    }

    fn text(&mut self, name: &'static str) -> Result<String, RecordError> {
        match self.take(name) {
            Some(Value::String(text)) => Ok(text),
            _ => Err(RecordError::Field(name)),
        }
    }

    fn bytes(&mut self, name: &'static str) -> Result<Vec<u8>, RecordError> {
        match self.take(name) {
            Some(Value::Bytes(bytes)) => Ok(bytes),
            _ => Err(RecordError::Field(name)),
        }
    }

    /// Reads an expiration. A missing field means that nothing expires. Any other time before 1970 is an error, and
    /// must not mean "never".
    fn expiration(&mut self, name: &'static str) -> Result<Option<Timestamp>, RecordError> {
        let millis = match self.take(name) {
            None | Some(Value::TimestampMillis(NEVER)) => return Ok(None),
            Some(Value::TimestampMillis(millis)) => u64::try_from(millis).map_err(|_| RecordError::Expiration)?,
            Some(_) => return Err(RecordError::Field(name)),
        };
        Ok(Some(Timestamp {
            seconds: i64::try_from(millis / 1000).expect("it was one before"),
            nanos: i32::try_from(millis % 1000 * 1_000_000).expect("below a thousand million"),
        }))
    }
}

// Reads a backup, record by record.
//
// The header can describe any data. It is checked against the format of a backup before the first record is read:
// recursive record types, for example, could be read for ever.

/// The maximum memory for one block of a file. Blocks of zed have a hundred records.
const MAX_BLOCK_BYTES: usize = 128 << 20;
/// The maximum number of types in a union, and of fields in a record. Backups have two and nine.
const MAX_PARTS: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not an Avro container, or is damaged.
    #[error("{}", in_words(.0))]
    Unreadable(Box<apache_avro::Error>),
    /// The file is an Avro container with other data.
    #[error("it is not a backup of SpiceDB: {0}")]
    Other(&'static str),
    #[error("record {0}: {1}")]
    Record(u64, RecordError),
    /// More relationships were to be skipped than the file has.
    #[error("it has only {has} relationships, fewer than the {skip} to skip: is this the same file?")]
    Shorter {
        /// The number of relationships to skip.
        skip: u64,
        /// The number of relationships in the file.
        has: u64,
    },
    /// The file continues after the last record that could be read.
    #[error("it ends in the middle, after {0} relationships")]
    Torn(u64),
}

impl From<apache_avro::Error> for BackupError {
    fn from(error: apache_avro::Error) -> Self {
        Self::Unreadable(Box::new(error))
    }
}

/// The message for `error`. Most files that cannot be read are incomplete copies.
fn in_words(error: &apache_avro::Error) -> String {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<io::Error>());
    match cause.map(io::Error::kind) {
        Some(io::ErrorKind::UnexpectedEof) => "it ends in the middle: a part of the file is missing".to_owned(),
        _ => error.to_string(),
    }
}

/// The name of a record's type, and its fields.
type NamedRecord = (String, Vec<(String, Value)>);

/// Counts the bytes that are read.
pub struct ByteCounter<R> {
    input: R,
    bytes: Arc<AtomicU64>,
}

impl<R: Read> Read for ByteCounter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.bytes.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

/// A backup that is being read.
pub struct BackupReader<R: Read> {
    records: Reader<'static, ByteCounter<R>>,
    bytes: Arc<AtomicU64>,
    /// The names of the record types, by their position in the union.
    names: Vec<String>,
    schema: String,
    read: u64,
}

impl<R: Read> BackupReader<R> {
    /// Reads the header and the schema.
    pub fn new(input: R) -> Result<Self, BackupError> {
        // This applies to the whole process. Only the first call has an effect, and all have the same value.
        apache_avro::util::max_allocation_bytes(MAX_BLOCK_BYTES);
        let bytes = Arc::new(AtomicU64::new(0));
        let records = Reader::new(ByteCounter { input, bytes: Arc::clone(&bytes) })?;
        let names = record_names(records.writer_schema())?;
        let mut reader = Self { records, bytes, names, schema: String::new(), read: 0 };
        let first = reader.next_record()?.ok_or(BackupError::Other("it has no schema"))?;
        let (SCHEMA_RECORD, fields) = (first.0.as_str(), first.1) else {
            return Err(BackupError::Other("it does not begin with a schema"));
        };
        reader.schema = to_schema(fields).map_err(|error| BackupError::Record(0, error))?;
        Ok(reader)
    }

    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The token of the state that was backed up, if the file has it.
    pub fn token(&self) -> Option<String> {
        let token = self.records.user_metadata().get(TOKEN_KEY)?;
        String::from_utf8(token.clone()).ok()
    }

    /// The number of bytes read from the file.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the next relationship; `None` at the end. If `size` is known, fails if the file continues after the last
    /// record.
    pub fn next(&mut self, size: Option<u64>) -> Result<Option<Relationship>, BackupError> {
        let Some((name, fields)) = self.next_record()? else {
            // An empty block also ends the records, even if more data follows.
            return match size {
                Some(size) if size != self.bytes() => Err(BackupError::Torn(self.read)),
                _ => Ok(None),
            };
        };
        self.read += 1;
        if name != RELATIONSHIP_RECORD {
            return Err(BackupError::Other("it has more than one schema"));
        }
        to_relationship(fields).map(Some).map_err(|error| BackupError::Record(self.read, error))
    }

    fn next_record(&mut self) -> Result<Option<NamedRecord>, BackupError> {
        const NO_RECORD: BackupError = BackupError::Other("it contains something other than records");
        match self.records.next().transpose()? {
            None => Ok(None),
            Some(Value::Union(index, record)) => {
                let name = self.names.get(index as usize).ok_or(NO_RECORD)?.clone();
                let Value::Record(fields) = *record else { return Err(NO_RECORD) };
                Ok(Some((name, fields)))
            }
            Some(_) => Err(NO_RECORD),
        }
    }
}

/// Returns the names of the record types. Fails if the schema is anything but a union of flat records.
fn record_names(schema: &Schema) -> Result<Vec<String>, BackupError> {
    let Schema::Union(union) = schema else { return Err(BackupError::Other("its records are of one kind")) };
    if union.variants().len() > MAX_PARTS {
        return Err(BackupError::Other("it has too many kinds of records"));
    }
    let name = |schema: &Schema| match schema {
        Schema::Record(record) if is_flat(record) => Ok(record.name.name().to_owned()),
        _ => Err(BackupError::Other("it has other records")),
    };
    union.variants().iter().map(name).collect()
}

fn is_flat(record: &RecordSchema) -> bool {
    let is_plain =
        |schema: &Schema| matches!(schema, Schema::String | Schema::Bytes | Schema::Long | Schema::TimestampMillis);
    // A record takes at least as many bytes as it has fields, so the size of the file limits the number of fields.
    (1..=MAX_PARTS).contains(&record.fields.len()) && record.fields.iter().all(|field| is_plain(&field.schema))
}

// Writes a backup, as zed does.

/// The size of a block before compression.
const BLOCK_BYTES: usize = 64 << 10;

/// A backup that is being written.
pub struct BackupWriter<W: Write> {
    records: Writer<'static, W>,
}

impl<W: Write> BackupWriter<W> {
    /// Writes the header, with the token of the state, and the schema.
    pub fn new(to: W, schema: &str, token: &str) -> Result<Self, apache_avro::Error> {
        let mut records =
            Writer::builder().schema(&SCHEMA).writer(to).codec(Codec::Snappy).block_size(BLOCK_BYTES).build()?;
        records.add_user_metadata(TOKEN_KEY.to_owned(), token)?;
        records.append_value(schema_record(schema))?;
        Ok(Self { records })
    }

    pub fn append(&mut self, relationship: Relationship) -> Result<(), apache_avro::Error> {
        self.records.append_value(relationship_record(relationship)).map(|_| ())
    }

    /// Writes the remaining data, and returns the underlying writer.
    pub fn finish(self) -> Result<W, apache_avro::Error> {
        self.records.into_inner()
    }
}
