//! `quorate relationship import --escape`: ids are escaped as a connector's `|escape` does it.

use quorate_core::caveat::ValueType;
use quorate_core::model::{NameError, ObjectId, Tuple, escape_id};
use quorate_validation::text_format::line_reader::{LineError, Records};

use super::RelationshipRecords;

/// The relationships of a file, with escaped ids. Wildcards and the values of attributes stay as they are.
pub(in crate::relationship) struct EscapedIds(pub(in crate::relationship) RelationshipRecords);

fn escape(tuple: &mut Tuple) -> Result<(), NameError> {
    for object in [&mut tuple.key.resource, &mut tuple.key.subject.object] {
        if !object.object_id.is_wildcard() && ValueType::of_name(object.object_type.as_str()).is_none() {
            let mut id = String::new();
            escape_id(object.object_id.as_str(), &mut id);
            object.object_id = ObjectId::new(&id)?;
        }
    }
    Ok(())
}

impl Records for EscapedIds {
    type Item = Tuple;

    fn next(&mut self) -> Result<Option<(u64, Tuple)>, LineError> {
        let Some((line, mut tuple)) = self.0.next()? else { return Ok(None) };
        escape(&mut tuple).map_err(|error| LineError::Record { line, problem: format!("once escaped, {error}") })?;
        Ok(Some((line, tuple)))
    }

    fn last_line(&self) -> u64 {
        self.0.last_line()
    }

    fn bytes(&self) -> u64 {
        self.0.bytes()
    }
}
