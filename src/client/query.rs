//! What checks, lookups and filters share: their consistency, and the values that they give to caveats.

use quorate_core::caveat::CaveatContext;
use quorate_wire::authzed::v1 as wire;
use quorate_wire::authzed::v1::consistency::Requirement;
use serde_json::Value;

use crate::error::{Error, ErrorKind};

/// The values of caveat parameters, for a query or a [`Relationship`](crate::Relationship).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Context(pub(crate) CaveatContext);

impl Context {
    /// Takes pairs such as `[("ip", "10.1.2.3")]`, or a `serde_json::Map`. Integers of 64 bits keep all their digits.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`], if lists and objects are nested more than 32 levels deep.
    pub fn new(values: impl IntoIterator<Item = (impl Into<String>, impl Into<Value>)>) -> Result<Self, Error> {
        let values = values.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        CaveatContext::from_map(values).map(Self).map_err(|error| Error::new(ErrorKind::InvalidInput, error))
    }
}

pub(crate) fn at_least_as_fresh(zookie: String) -> wire::Consistency {
    wire::Consistency { requirement: Some(Requirement::AtLeastAsFresh(wire::ZedToken { token: zookie })) }
}

pub(crate) fn fully_consistent() -> wire::Consistency {
    wire::Consistency { requirement: Some(Requirement::FullyConsistent(true)) }
}

/// The methods of a query whose field `request` has `consistency` and `context`.
macro_rules! query_options {
    () => {
        /// Requires a state that includes the write which returned `zookie`.
        #[must_use]
        pub fn at_least_as_fresh(mut self, zookie: impl Into<String>) -> Self {
            self.request.consistency = Some($crate::query::at_least_as_fresh(zookie.into()));
            self
        }

        /// Requires a state that includes every write which was acknowledged before the query.
        #[must_use]
        pub fn fully_consistent(mut self) -> Self {
            self.request.consistency = Some($crate::query::fully_consistent());
            self
        }

        /// Gives values to the parameters of caveats. A value that a relationship stores wins.
        #[must_use]
        pub fn context(mut self, context: &$crate::Context) -> Self {
            self.request.context = Some(quorate_convert::from_context(&context.0));
            self
        }
    };
}
pub(crate) use query_options;
