//! Evaluates *calls* in a check. A call is an operand of a permission that attributes decide: `public`,
//! `has(deleted_at)`, or a caveat such as `cleared(subject.clearance, level)`. Reads the attributes of the object and
//! of the subject, and passes them to the caveat, if there is one. Explains a call by the relationships that it read.
//!
//! Invariant: a parameter gets its value from its argument alone, so no request overrules what is stored. An attribute
//! without a usable value makes the call *unknown*, whatever its other arguments are: it is then false for granting and
//! true for excluding, and never *open* (conditional). A default applies only where nothing at all is stored. Only the
//! values of the subject are kept, and only for that subject.

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::evaluation::Evaluation;
use super::explain::ExplanationBuilder;
use super::node::Node;
use super::reader::Reader;
use crate::caveat::{ArgumentValue, CaveatContext, CaveatOutcome, ContextError, Dialect, EvaluationError, ValueType};
use crate::engine::CheckError;
use crate::engine::explanation::{CaveatResult, Condition, ExplainedCall, Step, Verdict};
use crate::engine::plan::{CallPlan, Operand, SubjectKind};
use crate::model::{ObjectRef, RelationName, TupleFilter, limits};
use crate::mutant::Mutant;
use crate::schema::{Argument, AttributeHolder, AttributeRef, AttributeType, Call, Relation};

#[derive(Debug)]
pub(in crate::engine) enum OperandValue {
    Known(ArgumentValue),
    /// An attribute that is not stored and has no default, or whose relationships are [`StoredValue::Unusable`].
    Unknown,
    /// The request does not have it.
    Missing,
    /// The request has a value of another type; this says what was expected.
    Invalid(String),
}

/// What the store has of one attribute.
#[derive(Debug, Clone)]
pub(super) enum StoredValue {
    /// This value, or this set of at least one.
    Usable(ArgumentValue),
    /// No relationship.
    Absent,
    /// More values than it may have, one of another type, or the mark of one that could not be read.
    Unusable,
}

/// The result of a call, with missing values named as the request names them; `None` if it is unknown.
type CallResult = Option<Result<CaveatOutcome, EvaluationError>>;

impl<'a> Evaluation<'a> {
    /// Whether the call holds for the object of `at` and the subject.
    #[inline(never)]
    pub(super) fn call(&mut self, call: &CallPlan, at: Node) -> Result<Verdict, CheckError> {
        let verdict = verdict(call, &self.run_call(call, at)?);
        if verdict == Verdict::Open {
            self.reader.conditions.meet_open();
        }
        Ok(verdict)
    }

    /// Why the verdict on a call is open: the missing values of the request, or the failure as an error.
    pub(super) fn missing_in_call(&mut self, call: &CallPlan, at: Node) -> Result<Vec<String>, CheckError> {
        Ok(match self.run_call(call, at)?.transpose()? {
            Some(CaveatOutcome::Missing(names)) => names.into_iter().collect(),
            Some(CaveatOutcome::True | CaveatOutcome::False) | None => Vec::new(),
        })
    }

    fn run_call(&mut self, call: &CallPlan, at: Node) -> Result<CallResult, CheckError> {
        let mut values = SmallVec::<Option<ArgumentValue>, 4>::new();
        let mut invalid = None;
        for operand in &call.operands {
            let value = match self.operand(operand, at)? {
                OperandValue::Known(value) => Some(value),
                OperandValue::Unknown => return Ok(None),
                OperandValue::Missing => None,
                OperandValue::Invalid(reason) => {
                    invalid.get_or_insert((values.len(), reason));
                    None
                }
            };
            values.push(value);
        }
        let Some(caveat) = &call.caveat else {
            let holds = values.iter().flatten().any(|flag| flag.as_bool() == Some(true));
            return Ok(Some(Ok(if holds { CaveatOutcome::True } else { CaveatOutcome::False })));
        };
        if let Some((index, reason)) = invalid {
            return Ok(Some(Err(wrong_type(call, &call.operands[index], reason))));
        }
        let outcome = self.reader.meter.spend_on_caveat(|steps| caveat.call(values, steps))?;
        Ok(Some(outcome.map(|outcome| match outcome {
            CaveatOutcome::True | CaveatOutcome::False => outcome,
            CaveatOutcome::Missing(parameters) => {
                let missing =
                    caveat.parameters().keys().zip(&call.operands).filter(|(name, _)| parameters.contains(*name));
                CaveatOutcome::Missing(missing.filter_map(|(_, operand)| context_name(operand)).cloned().collect())
            }
        })))
    }

    /// The value of an operand of a call in the member of `at`.
    pub(super) fn operand(&mut self, operand: &Operand, at: Node) -> Result<OperandValue, CheckError> {
        let value = match operand {
            Operand::Constant(value) => return Ok(OperandValue::Known(value.clone())),
            Operand::Context(name, of) => {
                let Some(json) = self.reader.conditions.context().get(name) else { return Ok(OperandValue::Missing) };
                return Ok(
                    ArgumentValue::from_context(of, json).map_or_else(OperandValue::Invalid, OperandValue::Known)
                );
            }
            Operand::Attribute(read, of) => match self.stored(read, *of, at)? {
                StoredValue::Usable(value) => Some(value),
                StoredValue::Absent => match self.declaration(read, at).and_then(|it| it.default.as_ref()) {
                    Some(default) => Some(default.value()),
                    None => (*of == AttributeType::BOOL).then(|| ArgumentValue::from_bool(false)),
                },
                StoredValue::Unusable => None,
            },
            Operand::Presence(read) => {
                let of = self.declaration(read, at).and_then(|it| it.attribute);
                match of.map(|of| self.stored(read, of, at)).transpose()? {
                    Some(StoredValue::Usable(_)) => Some(ArgumentValue::from_bool(true)),
                    Some(StoredValue::Absent) | None => Some(ArgumentValue::from_bool(false)),
                    Some(StoredValue::Unusable) => None,
                }
            }
        };
        Ok(value.map_or(OperandValue::Unknown, OperandValue::Known))
    }

    /// The attribute in the schema; `None` if its holder is a userset, or of a type that has no such attribute.
    fn declaration(&self, read: &AttributeRef, at: Node) -> Option<&'a Relation> {
        let plan = self.reader.plan;
        let holder = match (read.holder, self.knowledge.subject.kind) {
            (AttributeHolder::Object, _) => &plan.member(at.member).object_type,
            (AttributeHolder::Subject, SubjectKind::Object(of)) => plan.type_name(of),
            (AttributeHolder::Subject, SubjectKind::Userset(_)) => return None,
        };
        plan.schema().member(holder.as_str(), read.name.as_str())?.written().filter(|it| it.attribute.is_some())
    }

    fn stored(&mut self, read: &AttributeRef, of: AttributeType, at: Node) -> Result<StoredValue, CheckError> {
        if read.holder == AttributeHolder::Object {
            let object = self.reader.resource(at);
            return self.reader.attribute(&object, &read.name, of);
        }
        let subject = &self.knowledge.subject;
        let member = match subject.kind {
            SubjectKind::Object(of) if !subject.reference.is_wildcard() => self.reader.plan.attribute(of, &read.name),
            SubjectKind::Object(_) | SubjectKind::Userset(_) => None,
        };
        let Some(member) = member else { return Ok(StoredValue::Absent) };
        if let Some(known) = self.subject_values.get(&member) {
            return Ok(known.clone());
        }
        let value = self.reader.attribute(&subject.reference.object, &read.name, of)?;
        self.subject_values.insert(member, value.clone());
        Ok(value)
    }
}

impl Reader<'_> {
    /// Reads an attribute of `holder`.
    fn attribute(
        &mut self,
        holder: &ObjectRef,
        name: &RelationName,
        of: AttributeType,
    ) -> Result<StoredValue, CheckError> {
        let limit = if of.is_set { limits::VALUES_PER_SET } else { 1 };
        let now = self.conditions.now().earliest;
        let meter = &mut self.meter;
        let mut values = SmallVec::<ArgumentValue, 1>::new();
        let mut is_usable = true;
        // The look-up counts as one read, which covers the first row. Each further row counts as another read.
        meter.read()?;
        let mut end = Ok(());
        let mut is_first = true;
        self.view.subjects(holder, name, &mut |row| {
            if !std::mem::take(&mut is_first) {
                end = meter.read();
            }
            // Rows that are not values of the attribute are left from an earlier schema, or belong to another schema version.
            if !row.qualifiers.expired(now) {
                let is_value =
                    row.subject_type == of.value.name() && row.subject_relation.is_none() && row.qualifiers.is_empty();
                match ArgumentValue::from_id(of.value, row.subject_id).filter(|_| is_value && values.len() < limit) {
                    Some(value) => values.push(value),
                    None => is_usable = false,
                }
            }
            if end.is_ok() && is_usable { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        end?;
        Ok(match values.len() {
            _ if !is_usable && Mutant::DefaultForUnknown.is_on() => StoredValue::Absent,
            _ if !is_usable => StoredValue::Unusable,
            1.. if of.is_set => StoredValue::Usable(ArgumentValue::from_set(values)),
            _ => values.pop().map_or(StoredValue::Absent, StoredValue::Usable),
        })
    }
}

fn verdict(call: &CallPlan, result: &CallResult) -> Verdict {
    match result {
        None if call.excludes => Verdict::True,
        Some(Ok(CaveatOutcome::True)) => Verdict::True,
        None | Some(Ok(CaveatOutcome::False)) => Verdict::False,
        Some(Ok(CaveatOutcome::Missing(_)) | Err(_)) => Verdict::Open,
    }
}

fn context_name(operand: &Operand) -> Option<&String> {
    match operand {
        Operand::Context(name, _) => Some(name),
        Operand::Attribute(..) | Operand::Presence(_) | Operand::Constant(_) => None,
    }
}

/// The error for an operand that is [`OperandValue::Invalid`].
pub(in crate::engine) fn wrong_type(call: &CallPlan, operand: &Operand, reason: String) -> EvaluationError {
    let caveat = call.caveat.as_ref().map(|caveat| caveat.name().to_string()).unwrap_or_default();
    let parameter = context_name(operand).cloned().unwrap_or_default();
    // Only SpiceDB's language has attributes.
    ContextError::WrongType { kind: Dialect::Spicedb.noun(), caveat, parameter, reason }.into()
}

// Explains a call: the relationships that it read, and then the call itself with its values.

impl Evaluation<'_> {
    #[inline(never)]
    pub(super) fn steps_of_call(
        &mut self,
        call: &CallPlan,
        at: Node,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<Step>, Option<Condition>), CheckError> {
        let mut steps = Vec::new();
        let mut values = Vec::new();
        for read in call.call.attributes() {
            let Some(Relation { attribute: Some(of), default, .. }) = self.declaration(read, at) else {
                values.push(format!("{read} is not stored"));
                continue;
            };
            let is_usable = matches!(self.stored(read, *of, at)?, StoredValue::Usable(_));
            let (stored, is_marked) = self.stored_values(read, *of, at, &mut steps, builder)?;
            values.push(match (stored.len(), stored.join(", ")) {
                _ if is_marked => format!("{read} could not be read from its source"),
                (0, _) => match default.as_ref().filter(|_| !matches!(call.call, Call::Has(_))) {
                    Some(default) => format!("{read} is {default} by default"),
                    None => format!("{read} is not stored"),
                },
                (_, all) if is_usable && of.is_set => format!("{read} is [{all}]"),
                (_, all) if is_usable => format!("{read} is {all}"),
                (count, _) if of.is_set && count > limits::VALUES_PER_SET => {
                    format!("{read} has more than {} values", limits::VALUES_PER_SET)
                }
                (2.., all) if !of.is_set => format!("{read} has more than one value: {all}"),
                (_, all) => format!("{read} is not of type {of}: {all}"),
            });
        }
        let context = self.reader.conditions.context();
        let given = call.operands.iter().filter_map(context_name);
        let given: serde_json::Map<_, _> =
            given.filter_map(|name| Some((name.clone(), context.get(name)?.clone()))).collect();
        values.extend(given.iter().map(|(name, json)| format!("{} is {json}", Argument::Context(name.clone()))));
        let result = self.run_call(call, at)?;
        let verdict = verdict(call, &result);
        let result = result.map(|result| match result {
            Ok(CaveatOutcome::True) => CaveatResult::True,
            Ok(CaveatOutcome::False) => CaveatResult::False,
            Ok(CaveatOutcome::Missing(names)) => CaveatResult::Missing(names.into_iter().collect()),
            Err(error) => CaveatResult::Failed(error.to_string()),
        });
        // Clients take a condition as a sign that the request's context matters, so a decided call has no condition.
        let condition = (verdict == Verdict::Open).then(|| Condition {
            name: if let Call::Caveat { name, .. } = &call.call { name.to_string() } else { String::new() },
            expression: call.call.to_string(),
            context: CaveatContext::from_map(given).expect("values of a context make a context"),
            missing: if let Some(CaveatResult::Missing(names)) = &result { names.clone() } else { Vec::new() },
        });
        let explained = ExplainedCall { call: call.call.to_string(), values, result, verdict };
        if builder.take_room(explained.to_string().len()) {
            steps.push(Step { exclusions: 0, tuple: None, derivation: None, call: Some(explained) });
        }
        Ok((steps, condition))
    }

    /// Adds a step for each relationship of an attribute, and returns their values as people write them, and whether the
    /// mark is among them.
    fn stored_values(
        &mut self,
        read: &AttributeRef,
        of: AttributeType,
        at: Node,
        steps: &mut Vec<Step>,
        builder: &mut ExplanationBuilder,
    ) -> Result<(Vec<String>, bool), CheckError> {
        let holder = match read.holder {
            AttributeHolder::Object => self.reader.resource(at),
            AttributeHolder::Subject => self.knowledge.subject.reference.object.clone(),
        };
        let filter = TupleFilter {
            resource_type: Some(holder.object_type),
            resource_id: Some(holder.object_id),
            relation: Some(read.name.clone()),
            ..TupleFilter::default()
        };
        let now = self.reader.conditions.now().earliest;
        let mut values = Vec::new();
        let mut is_marked = false;
        // A page has room for more values than a set.
        for row in self.page(&filter, None)?.into_iter().filter(|row| !row.tuple.qualifiers.expired(now)) {
            let subject = &row.tuple.key.subject;
            is_marked |= subject.object.object_id.as_str() == ValueType::UNKNOWN_ID;
            let is_of_type = subject.object.object_type.as_str() == of.value.name();
            values.push(match of.value.plain(subject.object.object_id.as_str()).filter(|_| is_of_type) {
                Some(text) if of.value == ValueType::String => format!("{text:?}"),
                Some(text) => text,
                None => subject.to_string(),
            });
            if builder.take_room(row.tuple.text_bytes()) {
                steps.push(Step {
                    exclusions: 0,
                    tuple: Some(self.reader.explain(row)?),
                    derivation: None,
                    call: None,
                });
            }
        }
        Ok((values, is_marked))
    }
}
