//! Names the two schema languages: SpiceDB's and OpenFGA's.

use serde::{Deserialize, Serialize};

/// A schema language. Only its front end knows what its names look like and what its text means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Language {
    Spicedb,
    Openfga,
}

impl Language {
    pub const ALL: [Self; 2] = [Self::Spicedb, Self::Openfga];

    pub fn name(self) -> &'static str {
        match self {
            Self::Spicedb => "spicedb",
            Self::Openfga => "openfga",
        }
    }
}
