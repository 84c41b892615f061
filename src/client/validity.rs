//! Invalid arguments of a request. Builders cannot fail, so a request remembers its first invalid argument, and the call refuses it.

use crate::error::{Error, ErrorKind};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Validity {
    #[default]
    Valid,
    /// On the wire, an empty part would match anything.
    EmptyPatternPart,
    /// On the wire, the id `*` means every object of the type, and a user may have chosen it.
    WildcardId,
}

impl Validity {
    pub(crate) fn and(self, other: Self) -> Self {
        if self == Self::Valid { other } else { self }
    }

    pub(crate) fn require(self) -> Result<(), Error> {
        let message = match self {
            Self::Valid => return Ok(()),
            Self::EmptyPatternPart => "a pattern has an empty type, id or relation",
            Self::WildcardId => {
                "a subject has the id `*`; for all objects of a type, write `Subject::everyone`, and pass an id that a user \
                 has chosen through `ids::escape_id`"
            }
        };
        Err(Error::new(ErrorKind::InvalidInput, message))
    }
}
