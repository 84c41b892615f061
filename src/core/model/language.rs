//! The languages that schemas are written in.

use serde::{Deserialize, Serialize};

/// A schema language. Only its front end knows what its names look like and what its text means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Language {
    /// The language of SpiceDB.
    Spicedb,
    /// The language of OpenFGA.
    Openfga,
}

impl Language {
    /// All languages.
    pub const ALL: [Self; 2] = [Self::Spicedb, Self::Openfga];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Spicedb => "spicedb",
            Self::Openfga => "openfga",
        }
    }
}
