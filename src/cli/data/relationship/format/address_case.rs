//! E-mail addresses with capitals in a file. Applications ask about addresses in lower case, so a ban of
//! `Bob@Example.com` would ban nobody.

use quorate_cli_common::output::note;
use quorate_core::caveat::ValueType;
use quorate_core::model::{ObjectId, Tuple};
use quorate_validation::text_format::line_reader::{LineError, Records};

use super::RelationshipRecords;

/// What to do with an id that has an `@` and capitals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::relationship) enum Capitals {
    Lower,
    /// Keep them, and warn at the first one.
    Warn,
    Keep,
}

/// The relationships of a file, before their ids are escaped. The values of attributes stay as they are.
pub(in crate::relationship) struct AddressCase {
    pub(in crate::relationship) records: RelationshipRecords,
    pub(in crate::relationship) capitals: Capitals,
}

impl Records for AddressCase {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        let Some((line, mut tuple)) = self.records.next()? else { return Ok(None) };
        for object in [&mut tuple.key.resource, &mut tuple.key.subject.object] {
            let id = object.object_id.as_str();
            let is_address = id.contains('@') && ValueType::of_name(object.object_type.as_str()).is_none();
            if !is_address || !id.contains(char::is_uppercase) {
                continue;
            }
            match self.capitals {
                Capitals::Lower => {
                    let lower = ObjectId::kept(&id.to_lowercase());
                    object.object_id = lower
                        .map_err(|error| LineError::Record { line, problem: format!("in lower case, {error}") })?;
                }
                Capitals::Warn => {
                    note(format_args!(
                        "warning: line {line}: {id} has capitals, as later addresses may; a check of it in lower case will \
                         not find it. --lower imports addresses in lower case"
                    ));
                    self.capitals = Capitals::Keep;
                }
                Capitals::Keep => {}
            }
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
