//! The result of a permission check: allowed, denied, or conditional on missing caveat parameters.

/// The result of a check. It has no variant for errors: a check that cannot keep its promises fails, and gives no
/// decision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a check that succeeds may still deny: compare the decision with `Decision::Allowed`"]
pub enum Decision {
    /// The subject has the permission.
    Allowed,
    /// The subject does not have it.
    Denied,
    /// The answer depends on caveat parameters that neither the request nor the relationships provide.
    Conditional {
        /// Their names, sorted, each once; never empty.
        missing: Vec<String>,
    },
}
