//! The section `[openfga]` of a node's configuration: the limits of OpenFGA's protocol, with the names and defaults of
//! OpenFGA's own settings.

use quorate_core::model::limits;

use super::section::section;
use super::{ConfigError, invalid};

/// About as many types as fit into the largest model.
const MAX_TYPES: usize = 10_000;

section! {
    /// The sizes of requests in OpenFGA's protocol.
    #[derive(Debug)]
    OpenfgaSection, OpenfgaOverrides, "openfga" {
        /// Checks in one BatchCheck, up to 10000 [default: 50]
        #[arg(value_name = "COUNT")]
        max_checks_per_batch_check: usize = 50,
            "openfga-max-checks-per-batch-check", "QUORATE_OPENFGA_MAX_CHECKS_PER_BATCH_CHECK";
        /// Tuples that one Write writes and deletes, up to 1000 [default: 100]
        #[arg(value_name = "COUNT")]
        max_tuples_per_write: usize = 100, "openfga-max-tuples-per-write", "QUORATE_OPENFGA_MAX_TUPLES_PER_WRITE";
        /// Types in one WriteAuthorizationModel, up to 10000 [default: 100]
        #[arg(value_name = "COUNT")]
        max_types_per_authorization_model: usize = 100,
            "openfga-max-types-per-authorization-model", "QUORATE_OPENFGA_MAX_TYPES_PER_AUTHORIZATION_MODEL";
    }
}

impl Default for OpenfgaSection {
    fn default() -> Self {
        OpenfgaOverrides::default().resolve()
    }
}

impl OpenfgaSection {
    /// The flags that give a node these values.
    pub fn to_flags(&self) -> Vec<String> {
        self.values().map(|(key, value, _)| format!("--{}={value}", key.replace(['.', '_'], "-"))).into()
    }

    /// Each key, with its value and its greatest value. Requests are never larger than those of SpiceDB's protocol.
    fn values(&self) -> [(&'static str, usize, usize); 3] {
        [
            ("openfga.max_checks_per_batch_check", self.max_checks_per_batch_check, limits::CHECKS_PER_BULK),
            ("openfga.max_tuples_per_write", self.max_tuples_per_write, limits::UPDATES_PER_WRITE),
            ("openfga.max_types_per_authorization_model", self.max_types_per_authorization_model, MAX_TYPES),
        ]
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        for (key, value, max_value) in self.values() {
            if !(1..=max_value).contains(&value) {
                return Err(invalid(key, format!("is {value}; use 1 to {max_value}")));
            }
        }
        Ok(())
    }
}

impl OpenfgaOverrides {
    /// Fills in defaults and validates: for commands that have only this section.
    pub fn validated(self) -> Result<OpenfgaSection, ConfigError> {
        let section = self.resolve();
        section.validate().map(|()| section)
    }
}

impl std::fmt::Debug for OpenfgaOverrides {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.clone().resolve().fmt(f)
    }
}
