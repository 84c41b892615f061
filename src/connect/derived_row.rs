//! The result of applying a connector's mapping (its rules that convert rows to relationships) to one row: the
//! relationships that could be built, and the relationships and attribute values that could not, for example because a
//! column has an invalid value. If a relationship is missing, the nodes decide by the schema which of the row's other
//! relationships still apply.

use quorate_convert::from_tuple;
use quorate_core::model::{ObjectRef, RelationName, Tuple};
use quorate_core::schema::AttributeType;
use quorate_wire::quorate::v1::{self as wire, row_change};

use crate::mapping::RowError;

/// An attribute of an object for which a row has no usable value.
#[derive(Debug)]
pub(crate) struct UnusableAttribute {
    pub(crate) holder: ObjectRef,
    pub(crate) name: RelationName,
    pub(crate) of: AttributeType,
}

/// The relationships that were derived from one row, and the errors that prevented others.
#[derive(Debug, Default)]
pub(crate) struct DerivedRow {
    /// The relationships that could be built.
    pub(crate) made: Vec<Tuple>,
    /// Those that the row may give.
    pub(crate) uncertain: Vec<Tuple>,
    /// Marks (relationships that flag an attribute's value as unknown) for attributes that depend on a missing row.
    pub(crate) awaited: Vec<Tuple>,
    /// Whether a relationship could not be made because the source left a value out.
    pub(crate) is_unread: bool,
    unusable: Vec<UnusableAttribute>,
    lacks_relationship: bool,
    error: Option<RowError>,
}

impl DerivedRow {
    /// Notes that a value of an attribute is unusable.
    pub(crate) fn fail_attribute(&mut self, attribute: UnusableAttribute, error: RowError) {
        self.unusable.push(attribute);
        self.error.get_or_insert(error);
    }

    /// Notes that another relationship cannot be made.
    pub(crate) fn fail_relationship(&mut self, error: RowError) {
        self.lacks_relationship = true;
        self.error.get_or_insert(error);
    }

    /// Notes an error that concerns no relationship of this row.
    pub(crate) fn note(&mut self, error: RowError) {
        self.error.get_or_insert(error);
    }

    /// Whether anything is wrong with the row.
    pub(crate) fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// All relationships, if nothing is wrong.
    pub(crate) fn into_result(self) -> Result<Vec<Tuple>, RowError> {
        match self.error {
            None => Ok(self.made),
            Some(error) => Err(error),
        }
    }

    /// The values that the row lacks. Always set if it has failed: that tells the nodes that it lacks no others.
    pub(crate) fn unknown_values(&self) -> Option<wire::UnknownValues> {
        let unusable = self.unusable.iter().map(|UnusableAttribute { holder, name, of }| of.mark(holder, name));
        let marks: Vec<_> = unusable.chain(self.awaited.iter().cloned()).map(|mark| from_tuple(&mark)).collect();
        (self.has_failed() || !marks.is_empty()).then_some(wire::UnknownValues { marks })
    }

    /// The state of the row, for the cluster.
    pub(crate) fn into_change(mut self) -> row_change::Change {
        let unknown = self.unknown_values();
        for UnusableAttribute { holder, name, of } in &self.unusable {
            of.make_unknown(holder, name, &mut self.made);
        }
        let relationships: Vec<_> = self.made.iter().map(from_tuple).collect();
        match self.error {
            Some(RowError(reason)) if self.lacks_relationship || relationships.is_empty() => {
                let uncertain = self.uncertain.iter().map(from_tuple).collect();
                row_change::Change::Fails(wire::RowFails {
                    reason,
                    relationships,
                    uncertain,
                    was_read: !self.is_unread,
                    unknown,
                })
            }
            // A node that knows no `failure` applies the row, so its restrictions hold there, too.
            error => {
                let failure = error.map(|RowError(reason)| reason).unwrap_or_default();
                row_change::Change::Gives(wire::RowGives { relationships, failure, unknown })
            }
        }
    }
}
