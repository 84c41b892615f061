//! Finds the attributes of a schema, and validates the calls that read them. An *attribute* is a relation whose
//! subjects are values, as in `doc:a#level@int:3`. A *call* is an operand of a permission that attributes decide, such
//! as `public` or `cleared(subject.clearance, level)`. The *mark* is a relationship that stands for a value that could
//! not be read.
//!
//! In a valid schema, a call names a caveat of the schema and has one argument for each of its parameters. Each
//! attribute that it reads exists and has the type of its parameter; `subject.x` has it on every type that has `x`.

use std::collections::BTreeMap;
use std::fmt;

use super::call::{Argument, AttributeHolder, AttributeRef, AttributeType, Call};
use super::{AllowedSubject, AttributeDefault, Definition, Member, Relation, Rewrite, Schema, TypeRestriction};
use crate::caveat::{ArgumentValue, ParameterType, ValueType};
use crate::model::{ObjectId, ObjectRef, RelationName, SubjectRef, Tuple, TupleKey, TypeName};

impl AttributeType {
    /// The type that can stand for itself in a permission, and is false where nothing is stored.
    pub const BOOL: Self = Self { value: ValueType::Bool, is_set: false };

    /// Parses the text of a schema: `int`, `set<string>`.
    pub fn parse(text: &str) -> Option<Self> {
        let element = text.strip_prefix("set<").and_then(|rest| rest.strip_suffix('>'));
        Some(Self { value: ValueType::of_name(element.unwrap_or(text))?, is_set: element.is_some() })
    }

    /// The type of the attributes that a parameter takes, if it takes any.
    pub fn of_parameter(parameter: &ParameterType) -> Option<Self> {
        let (element, is_set) =
            if let ParameterType::List(element) = parameter { (&**element, true) } else { (parameter, false) };
        ValueType::ALL.into_iter().find(|value| value.parameter_type() == *element).map(|value| Self { value, is_set })
    }

    /// The type of the subjects that stand for its values.
    pub fn subject_type(self) -> TypeName {
        TypeName::new(self.value.name()).expect("the names of value types are valid")
    }

    /// Makes this attribute of `holder` unknown among `tuples`: it loses all values. A `bool` without a value would be
    /// false, so it gets both. Any other needs its [mark](AttributeType::mark) as well, or it would have its default.
    pub fn make_unknown(self, holder: &ObjectRef, name: &RelationName, tuples: &mut Vec<Tuple>) {
        tuples.retain(|Tuple { key, .. }| key.resource != *holder || key.relation != *name);
        if self != Self::BOOL {
            return;
        }
        tuples.extend(["false", "true"].map(|id| self.stored(holder, name, id)));
    }

    /// The relationship which says that this attribute of `holder` has a value that could not be read.
    pub fn mark(self, holder: &ObjectRef, name: &RelationName) -> Tuple {
        self.stored(holder, name, ValueType::UNKNOWN_ID)
    }

    fn stored(self, holder: &ObjectRef, name: &RelationName, id: &'static str) -> Tuple {
        let object = ObjectRef { object_type: self.subject_type(), object_id: ObjectId::new(id).expect("a constant") };
        let subject = SubjectRef { object, relation: None };
        Tuple::unqualified(TupleKey { resource: holder.clone(), relation: name.clone(), subject })
    }
}

impl Relation {
    pub fn of_attribute(attribute: AttributeType, default: Option<AttributeDefault>) -> Self {
        let allowed = vec![TypeRestriction::plain(AllowedSubject::Direct(attribute.subject_type()))];
        Self { allowed, attribute: Some(attribute), default }
    }
}

impl Member {
    pub fn attribute(&self) -> Option<AttributeType> {
        self.written()?.attribute
    }
}

impl Call {
    /// The name of [`Call::Has`], in a schema that has no caveat of this name.
    pub(super) const HAS: &str = "has";

    pub fn attributes(&self) -> impl Iterator<Item = &AttributeRef> {
        let (flag, arguments) = match self {
            Self::Flag(flag) | Self::Has(flag) => (Some(flag), &[][..]),
            Self::Caveat { arguments, .. } => (None, &arguments[..]),
        };
        flag.into_iter().chain(arguments.iter().filter_map(|(_, argument)| match argument {
            Argument::Attribute(attribute) => Some(attribute),
            Argument::Context(_) | Argument::Constant(_) => None,
        }))
    }
}

impl Schema {
    /// The type of the attribute `name` of `object_type`, if there is one.
    pub fn attribute(&self, object_type: &str, name: &str) -> Option<AttributeType> {
        self.outline.uses_attributes.then(|| self.member(object_type, name)?.attribute()).flatten()
    }

    /// The default that the attribute `name` of `object_type` declares. A `bool` without one is false.
    pub fn attribute_default(&self, object_type: &str, name: &str) -> Option<&AttributeDefault> {
        self.member(object_type, name)?.written()?.default.as_ref()
    }

    /// Whether a permission asks `has` of the attribute `name` of `object_type`.
    pub fn asks_presence(&self, object_type: &str, name: &str) -> bool {
        self.calls().any(|(definition, call)| match call {
            Call::Has(read) => {
                read.name.as_str() == name
                    && (read.holder == AttributeHolder::Subject || definition.as_str() == object_type)
            }
            Call::Flag(_) | Call::Caveat { .. } => false,
        })
    }

    /// Whether `key` is the mark of an attribute whose value could not be read.
    pub fn is_mark(&self, key: &TupleKey) -> bool {
        key.subject.object.object_id.as_str() == ValueType::UNKNOWN_ID
            && self.attribute(key.resource.object_type.as_str(), key.relation.as_str()).is_some()
    }

    /// Whether the front end added the definition, for the values of attributes.
    pub fn is_value_type(&self, name: &str) -> bool {
        self.outline.uses_attributes && ValueType::of_name(name).is_some()
    }

    /// Whether any permission has a call.
    pub(crate) fn has_calls(&self) -> bool {
        self.calls().next().is_some()
    }

    /// All calls, each with the definition that has it.
    pub(super) fn calls(&self) -> impl Iterator<Item = (&TypeName, &Call)> {
        self.definitions.values().filter(|_| self.outline.uses_attributes).flat_map(|definition| {
            let leaves = definition.members.values().flat_map(|member| match member {
                Member::Relation(_) => Vec::new(),
                Member::Permission(it) => it.rewrite.leaves(),
            });
            leaves.filter_map(
                |leaf| if let Rewrite::Call(call) = leaf { Some((&definition.name, &**call)) } else { None },
            )
        })
    }
}

/// The attributes of a schema by name: what `subject.name` can mean.
pub(super) struct AttributeIndex<'a>(BTreeMap<&'a RelationName, Holders<'a>>);

struct Holders<'a> {
    all: Vec<(&'a TypeName, AttributeType)>,
    /// The first whose attribute has another type than that of the very first.
    odd: Option<(&'a TypeName, AttributeType)>,
}

impl<'a> AttributeIndex<'a> {
    pub(super) fn of(schema: &'a Schema) -> Self {
        let mut index = BTreeMap::new();
        for definition in schema.definitions.values().filter(|_| schema.outline.uses_attributes) {
            for (name, member) in &definition.members {
                let Some(of) = member.attribute() else { continue };
                let Holders { all, odd } = index.entry(name).or_insert(Holders { all: Vec::new(), odd: None });
                all.push((&definition.name, of));
                *odd = odd.or((all[0].1 != of).then_some((&definition.name, of)));
            }
        }
        Self(index)
    }

    /// The types that have an attribute of this name. Each name has an answer once, for walks that visit each once.
    pub(super) fn take_holders(&mut self, name: &RelationName) -> impl Iterator<Item = &'a TypeName> + use<'a> {
        self.0.remove(name).into_iter().flat_map(|holders| holders.all).map(|(holder, _)| holder)
    }

    /// Says what is wrong with a call in a permission of `definition`.
    pub(super) fn check(&self, schema: &Schema, definition: &Definition, call: &Call) -> Result<(), String> {
        let (name, arguments) = match call {
            Call::Caveat { name, arguments } => (name, arguments),
            Call::Has(read) => return self.type_of(definition, read).map(drop),
            Call::Flag(flag) => {
                return match self.type_of(definition, flag)? {
                    AttributeType::BOOL => Ok(()),
                    of => Err(format!(
                        "attribute `{flag}` has type `{of}`, and only a `bool` stands for itself: pass it to a caveat"
                    )),
                };
            }
        };
        let caveat = schema.caveats.get(name).ok_or_else(|| match name.as_str() {
            Call::HAS => "`has` takes one attribute, as in `has(deleted_at)` or `has(subject.team)`".to_owned(),
            _ => format!("caveat `{name}` not found: define it"),
        })?;
        let wanted = caveat.parameters().len();
        let given = arguments.len();
        if wanted != given {
            return Err(format!("caveat `{name}` takes one argument for each parameter: {wanted}, not {given}"));
        }
        for (parameter, argument) in arguments {
            let of = caveat.parameters().get(parameter).ok_or_else(|| format!("`{name}` lacks `{parameter}`"))?;
            let label = || format!("parameter `{parameter}` of caveat `{name}`");
            match argument {
                Argument::Context(_) => {}
                Argument::Constant(json) => {
                    ArgumentValue::from_constant(of, json).map_err(|reason| format!("{}: {reason}", label()))?;
                }
                Argument::Attribute(attribute) => {
                    let has = self.type_of(definition, attribute)?;
                    if AttributeType::of_parameter(of) != Some(has) {
                        let needs = if has.is_set { format!("list<{}>", has.value) } else { has.to_string() };
                        return Err(format!(
                            "{} has type `{of}`, but `{attribute}` needs one of type `{needs}`",
                            label()
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    fn type_of(&self, definition: &Definition, attribute: &AttributeRef) -> Result<AttributeType, String> {
        let AttributeRef { holder, name } = attribute;
        match (holder, self.0.get(name)) {
            (AttributeHolder::Object, _) => match definition.members.get(name).map(Member::attribute) {
                Some(Some(of)) => Ok(of),
                Some(None) => Err(format!("`{name}` of definition `{}` is not an attribute", definition.name)),
                None => Err(format!(
                    "attribute `{name}` not found under definition `{}`; one of the subject is written \
                     `subject.{name}`, a value of the request `context.{name}`",
                    definition.name
                )),
            },
            (AttributeHolder::Subject, None) => {
                Err(format!("no definition has an attribute `{name}` for `{attribute}`"))
            }
            (AttributeHolder::Subject, Some(Holders { all, odd: None })) => Ok(all[0].1),
            (AttributeHolder::Subject, Some(Holders { all, odd: Some((other, other_type)) })) => {
                let (first, first_type) = all[0];
                Err(format!(
                    "`{attribute}` must have one type, but it is `{first_type}` in definition `{first}` and \
                     `{other_type}` in definition `{other}`: rename one of them"
                ))
            }
        }
    }
}

/// As in the text of a schema.
impl fmt::Display for AttributeType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_set { write!(f, "set<{}>", self.value) } else { self.value.fmt(f) }
    }
}

impl fmt::Display for AttributeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.holder {
            AttributeHolder::Object => self.name.fmt(f),
            AttributeHolder::Subject => write!(f, "subject.{}", self.name),
        }
    }
}

impl fmt::Display for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attribute(attribute) => attribute.fmt(f),
            Self::Context(name) => write!(f, "context.{name}"),
            Self::Constant(json) => json.fmt(f),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(flag) => flag.fmt(f),
            Self::Has(read) => write!(f, "{}({read})", Self::HAS),
            Self::Caveat { name, arguments } => {
                let arguments: Vec<String> = arguments.iter().map(|(_, argument)| argument.to_string()).collect();
                write!(f, "{name}({})", arguments.join(", "))
            }
        }
    }
}
