//! What checks, lookups and filters share: their consistency, the values that they give to caveats, and their contextual
//! relationships.

use prost::Message as _;
use quorate_core::caveat::CaveatContext;
use quorate_core::model::limits;
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::metadata;
use serde_json::Value;
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::error::{Error, ErrorKind};
use crate::relationships::Relationship;

/// In Base64 and with their names, the headers then fit into the 128 KiB of a node. A larger request would get an error without a
/// reason, or end the connection that all calls share.
const MAX_CONTEXTUAL_BYTES: usize = 64 << 10;

/// The values of caveat parameters, for a query or a [`Relationship`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Context(pub(crate) CaveatContext);

impl Context {
    /// Takes pairs such as `[("ip", "10.1.2.3")]`, or a `serde_json::Map`. Integers of 64 bits keep all their digits.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if lists and objects are nested more than 32 levels deep.
    pub fn new(values: impl IntoIterator<Item = (impl Into<String>, impl Into<Value>)>) -> Result<Self, Error> {
        let values = values.into_iter().map(|(name, value)| (name.into(), marked_exact(value.into(), 0))).collect();
        CaveatContext::from_map(values).map(Self).map_err(|error| Error::new(ErrorKind::InvalidInput, error))
    }

    /// The parameters with their values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter()
    }
}

/// Spells the integers ±2⁵³ as strings, as longer ones travel: a node refuses those numbers, since 2⁵³ + 1 rounds to them.
fn marked_exact(value: Value, depth: usize) -> Value {
    match value {
        Value::Number(number) if number.as_i64().is_some_and(|integer| integer.unsigned_abs() == 1 << 53) => {
            Value::String(format!("{number}."))
        }
        // Such a context is refused anyway.
        _ if depth > CaveatContext::MAX_DEPTH => value,
        Value::Array(elements) => elements.into_iter().map(|element| marked_exact(element, depth + 1)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, field)| (name, marked_exact(field, depth + 1))).collect()
        }
        other => other,
    }
}

/// Adds the contextual relationships of a query to its metadata, with their count: a node then refuses a list that has lost a part.
pub(crate) fn append_contextual(metadata: &mut MetadataMap, relationships: &[Relationship]) -> Result<(), Error> {
    let (count, max_count) = (relationships.len(), limits::CONTEXTUAL_RELATIONSHIPS);
    let bytes: usize = relationships.iter().map(|relationship| relationship.0.encoded_len()).sum();
    if count > max_count || bytes > MAX_CONTEXTUAL_BYTES {
        let message = format!(
            "the query has {count} contextual relationships with {bytes} bytes, but the limits are {max_count} and \
             {MAX_CONTEXTUAL_BYTES}; send fewer, or store them"
        );
        return Err(Error::new(ErrorKind::InvalidInput, message));
    }
    if count > 0 {
        metadata.insert(metadata::RELATIONSHIP_COUNT, count.into());
    }
    for relationship in relationships {
        metadata.append_bin(metadata::RELATIONSHIP, MetadataValue::from_bytes(&relationship.0.encode_to_vec()));
    }
    Ok(())
}

pub(crate) fn at_least_as_fresh(zookie: String) -> wire::Consistency {
    wire::Consistency { requirement: Some(Requirement::AtLeastAsFresh(wire::ZedToken { token: zookie })) }
}

pub(crate) fn fully_consistent() -> wire::Consistency {
    wire::Consistency { requirement: Some(Requirement::FullyConsistent(true)) }
}

pub(crate) fn minimize_latency() -> wire::Consistency {
    wire::Consistency { requirement: Some(Requirement::MinimizeLatency(true)) }
}

/// The methods of a query with the field `contextual`, and whose field `request` has `consistency` and `context`.
macro_rules! query_options {
    () => {
        /// Requires a state that includes the write which returned `zookie`.
        #[must_use]
        pub fn at_least_as_fresh(mut self, zookie: impl Into<String>) -> Self {
            self.request.consistency = Some($crate::query::at_least_as_fresh(zookie.into()));
            self
        }

        /// Requires a state that includes every write which was acknowledged before the query. That is the default at a node,
        /// but not at an edge.
        #[must_use]
        pub fn fully_consistent(mut self) -> Self {
            self.request.consistency = Some($crate::query::fully_consistent());
            self
        }

        /// Accepts the node's own replica, which needs no quorum, and may lack the writes of the last 10 seconds.
        #[must_use]
        pub fn minimize_latency(mut self) -> Self {
            self.request.consistency = Some($crate::query::minimize_latency());
            self
        }

        /// Gives values to the parameters of caveats. A value that a relationship stores wins.
        #[must_use]
        pub fn context(mut self, context: &$crate::Context) -> Self {
            self.request.context = Some(quorate_convert::from_context(&context.0));
            self
        }

        /// Adds contextual relationships, which count for this query only, such as the groups of a login token. Each replaces
        /// a stored one with the same resource, relation and subject. A query may have 200.
        #[must_use]
        pub fn relationships(mut self, relationships: &[$crate::Relationship]) -> Self {
            self.validity = relationships.iter().fold(self.validity, |validity, it| validity.and(it.1));
            self.contextual.extend_from_slice(relationships);
            self
        }
    };
}
pub(crate) use query_options;
