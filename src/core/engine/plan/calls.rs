//! Compiles *calls*: the operands of a permission that attributes decide, such as `public`, `has(deleted_at)` or
//! `same_team(team, subject.team)`. Records the caveat, if there is one, the arguments, and how well the call can
//! *lead* a lookup, that is, supply candidates from an attribute's index.
//!
//! A call whose attributes have no value grants nothing, but still excludes. Whether a call grants or excludes depends
//! on the path from the query to the call, so in a schema with calls each *member* (relation or permission) exists
//! twice, as in [`inactive_version`](super::inactive_version): for granting and for excluding.

use std::sync::Arc;

use crate::caveat::{ArgumentValue, Caveat, EqualitySide, ParameterType};
use crate::model::RelationName;
use crate::schema::{Argument, AttributeHolder, AttributeRef, AttributeType, Call, Schema};

/// A compiled call: an operand of a permission that attributes decide, such as `cleared(level)`.
#[derive(Debug)]
pub(in crate::engine) struct CallPlan {
    pub(in crate::engine) call: Call,
    /// Its caveat; `None` for a `bool` that stands for itself and for `has`, which have one operand.
    pub(in crate::engine) caveat: Option<Arc<Caveat>>,
    /// An operand for each parameter, in the order of their names.
    pub(in crate::engine) operands: Box<[Operand]>,
    /// Whether the call is used for excluding, and so is true where an attribute has no value.
    pub(in crate::engine) excludes: bool,
    /// The two operands, if the call is true exactly when they are equal.
    equality: Option<[Operand; 2]>,
    /// The two operands, if the call is true exactly when the first is an element of the second.
    membership: Option<[Operand; 2]>,
}

/// Where a parameter gets its value.
#[derive(Debug, Clone)]
pub(in crate::engine) enum Operand {
    /// From the store.
    Attribute(AttributeRef, AttributeType),
    /// From the store: whether the attribute has a value there.
    Presence(AttributeRef),
    /// From the request, under this name.
    Context(String, ParameterType),
    /// From the schema.
    Constant(ArgumentValue),
}

/// An attribute whose index finds the holders for which a call can be true.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine) struct IndexedAttribute<'a> {
    pub(in crate::engine) name: &'a RelationName,
    pub(in crate::engine) of: AttributeType,
    /// The value that the attribute must have, or a list of which it must have one. It does not depend on the holder.
    pub(in crate::engine) value: &'a Operand,
}

impl CallPlan {
    /// Compiles a call of a valid schema.
    pub(in crate::engine) fn new(schema: &Schema, call: &Call, excludes: bool) -> Self {
        let (caveat, operands, equality, membership) = match call {
            Call::Flag(flag) => {
                let flag = Operand::Attribute(flag.clone(), AttributeType::BOOL);
                let equality = [flag.clone(), Operand::Constant(ArgumentValue::from_bool(true))];
                (None, vec![flag], Some(equality), None)
            }
            Call::Has(read) => (None, vec![Operand::Presence(read.clone())], None, None),
            Call::Caveat { name, arguments } => {
                let caveat = schema.caveats.get(name).expect("a valid schema defines the caveats that it calls");
                let mut arguments: Vec<&(String, Argument)> = arguments.iter().collect();
                arguments.sort_unstable_by(|a, b| a.0.cmp(&b.0));
                let typed = arguments.into_iter().zip(caveat.parameters().values());
                let operands: Vec<Operand> = typed.map(|((_, argument), of)| Operand::new(argument, of)).collect();
                let equality = equality(caveat, &operands);
                let membership = membership(caveat, &operands);
                (Some(Arc::clone(caveat)), operands, equality, membership)
            }
        };
        Self { call: call.clone(), caveat, operands: operands.into(), excludes, equality, membership }
    }

    /// The attributes of `holder` that the call reads.
    pub(in crate::engine) fn attributes_of(&self, holder: AttributeHolder) -> impl Iterator<Item = &RelationName> {
        self.call.attributes().filter(move |read| read.holder == holder).map(|read| &read.name)
    }

    /// The attribute of `holder` that the call compares with something else, if that is all it does.
    pub(in crate::engine) fn indexed(&self, holder: AttributeHolder) -> Option<IndexedAttribute<'_>> {
        self.compared(holder).or_else(|| Self::attribute_among(self.membership.as_ref()?, holder))
    }

    /// The single attribute of `holder` that must equal something else.
    fn compared(&self, holder: AttributeHolder) -> Option<IndexedAttribute<'_>> {
        Self::attribute_among(self.equality.as_ref()?, holder).filter(|indexed| !indexed.of.is_set)
    }

    fn attribute_among([left, right]: &[Operand; 2], holder: AttributeHolder) -> Option<IndexedAttribute<'_>> {
        let (attribute, value) = if left.is_of(holder) { (left, right) } else { (right, left) };
        match attribute {
            Operand::Attribute(read, of) if read.holder == holder && !value.is_of(holder) => {
                Some(IndexedAttribute { name: &read.name, of: *of, value })
            }
            Operand::Attribute(..) | Operand::Presence(_) | Operand::Context(..) | Operand::Constant(_) => None,
        }
    }

    /// How well the call leads, whatever the query is. Cursors depend on the order that follows from this, also those of
    /// other builds; so `in` gets its turn only when a query is known, and the first operand cannot lead.
    pub(super) fn lead(&self) -> Lead {
        match self.compared(AttributeHolder::Object) {
            // A `bool` attribute that is false is not stored, so no index finds its holders.
            Some(IndexedAttribute { value: Operand::Constant(value), .. }) if value.as_bool() == Some(false) => {
                Lead::None
            }
            Some(IndexedAttribute { value: Operand::Constant(_), .. }) => Lead::Index,
            Some(IndexedAttribute { value: Operand::Attribute(..), of, .. }) if of != AttributeType::BOOL => {
                Lead::Index
            }
            Some(_) => Lead::IndexOrNone,
            None if self.attributes_of(AttributeHolder::Object).next().is_none() => Lead::AllOrNothing,
            None => Lead::None,
        }
    }
}

impl Operand {
    fn new(argument: &Argument, of: &ParameterType) -> Self {
        const VALID: &str = "in a valid schema, an argument has the type of its parameter";
        match argument {
            Argument::Attribute(read) => Self::Attribute(read.clone(), AttributeType::of_parameter(of).expect(VALID)),
            Argument::Context(name) => Self::Context(name.clone(), of.clone()),
            Argument::Constant(json) => Self::Constant(ArgumentValue::from_constant(of, json).expect(VALID)),
        }
    }

    pub(in crate::engine) fn is_of(&self, holder: AttributeHolder) -> bool {
        matches!(self, Self::Attribute(read, _) | Self::Presence(read) if read.holder == holder)
    }
}

/// The sides of a caveat that is a single `==`. Values of different types can be equal too, so both sides must have the same
/// type.
fn equality(caveat: &Caveat, operands: &[Operand]) -> Option<[Operand; 2]> {
    let mut types = caveat.parameters().values();
    let of = types.next().filter(|first| types.all(|other| other == *first)).and_then(AttributeType::of_parameter)?;
    let [left, right] = caveat.equality()?.map(|side| match side {
        EqualitySide::Parameter(index) => operands.get(index).cloned(),
        EqualitySide::Constant(value) => value.spelling(of.value).map(|_| Operand::Constant(value)),
    });
    Some([left?, right?])
}

/// The sides of a caveat that is a single `in`, if all values have the same type.
fn membership(caveat: &Caveat, operands: &[Operand]) -> Option<[Operand; 2]> {
    let mut types = caveat.parameters().values().map(|of| Some(AttributeType::of_parameter(of)?.value));
    let of = types.next().filter(|first| types.all(|other| other == *first))??;
    let [element, list] = caveat.membership()?.map(|side| match side {
        EqualitySide::Parameter(index) => operands.get(index).cloned(),
        EqualitySide::Constant(value) => {
            value.elements().iter().all(|it| it.spelling(of).is_some()).then_some(Operand::Constant(value))
        }
    });
    Some([element?, list?])
}

/// How a part of a permission can lead a list of resources; the best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::engine) enum Lead {
    /// By relationships that name the subject.
    Relation,
    /// By the objects that have a value.
    Index,
    /// Like [`Lead::Index`], unless the request has no value, or asks for a `bool` that is false.
    IndexOrNone,
    /// The call holds for all objects or for none, depending on the query.
    AllOrNothing,
    /// Not at all, or only where nothing else does.
    None,
}
