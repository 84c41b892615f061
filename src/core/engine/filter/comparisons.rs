//! Translates a *call* (an operand of a permission that attributes decide) to a condition of a database filter, such as
//! `level <= 3`. This works if the call only compares the object's attributes with known values.
//!
//! NULL means that nothing is stored. The attribute then has its default; without one, the whole call is unknown, which
//! grants nothing and still excludes.

use std::collections::BTreeSet;

use super::condition::{Column, Comparison, Order, RowCondition};
use super::{FilterError, columns};
use crate::caveat::{ArgumentValue, Formula, PartialArgument, ValueTest, ValueType};
use crate::engine::CheckError;
use crate::engine::check::{OperandValue, wrong_type};
use crate::engine::lookup::ExceptionSearch;
use crate::engine::plan::{CallPlan, MemberId, Operand, Plan};
use crate::mutant::Mutant;
use crate::schema::AttributeHolder;

/// The length of a time up to its microseconds: `2030-01-01T00:00:00.123456`.
const MICROSECONDS_END: usize = 26;

/// The rows for which a call in the member `at` holds, if each attribute of the object that it reads were a column. `None` if
/// it does more than databases do alike.
pub(super) fn of_call(
    plan: &Plan,
    call: &CallPlan,
    at: MemberId,
    counts_open: bool,
    search: &mut ExceptionSearch<'_>,
) -> Result<Option<RowCondition>, FilterError> {
    let mut arguments = Vec::new();
    let mut columns = Vec::new();
    let mut needed = Vec::new();
    for operand in &call.operands {
        let column = match operand {
            Operand::Attribute(read, _) | Operand::Presence(read) if read.holder == AttributeHolder::Object => {
                let Ok(column) = columns::column(plan, &plan.member(at).object_type, &read.name) else {
                    return Ok(None);
                };
                Some(column)
            }
            Operand::Attribute(..) | Operand::Presence(_) | Operand::Context(..) | Operand::Constant(_) => None,
        };
        arguments.push(match (search.operand(operand, at)?, &column) {
            (_, Some(column)) if matches!(operand, Operand::Presence(_)) => {
                return Ok(Some(RowCondition::has_value(column.clone())));
            }
            (OperandValue::Known(default), Some(_)) => PartialArgument::Open(Some(default)),
            (OperandValue::Unknown, Some(column)) => {
                needed.push(RowCondition::has_value(column.clone()));
                PartialArgument::Open(None)
            }
            (OperandValue::Known(value), None) => PartialArgument::Known(value),
            (OperandValue::Unknown, None) => return Ok(Some(RowCondition::Constant(call.excludes))),
            (OperandValue::Missing, _) => PartialArgument::Missing,
            (OperandValue::Invalid(reason), _) => {
                return Err(CheckError::Caveat(wrong_type(call, operand, reason)).into());
            }
        });
        columns.push(column);
    }
    let Some(caveat) = &call.caveat else {
        let ([PartialArgument::Open(Some(default))], [Some(flag)]) = (&arguments[..], &columns[..]) else {
            return Ok(None);
        };
        let is_true = Comparison::In(BTreeSet::from([true.to_string()]));
        return Ok(Some(RowCondition::test(flag.clone(), is_true, default.as_bool() == Some(true))));
    };
    // With what is open, a call holds wherever it is not false.
    let Some(partial) = caveat.partially(&arguments, !counts_open) else { return Ok(None) };
    let Some(condition) = of_formula(partial.formula, &columns) else { return Ok(None) };
    if let Some(indexes) = partial.undecided {
        let names = indexes.into_iter().filter_map(|index| match &call.operands[index] {
            Operand::Context(name, _) => Some(name.clone()),
            Operand::Attribute(..) | Operand::Presence(_) | Operand::Constant(_) => None,
        });
        search.undecided.get_or_insert_default().extend(names);
    }
    let holds = if counts_open { condition.negated() } else { condition };
    let is_known = RowCondition::join(true, needed);
    let excludes = if Mutant::FilterUnknownDoesNotExclude.is_on() { false } else { call.excludes };
    Ok(Some(if excludes {
        RowCondition::join(false, [is_known.negated(), holds])
    } else {
        RowCondition::join(true, [is_known, holds])
    }))
}

fn of_formula(formula: Formula, columns: &[Option<Column>]) -> Option<RowCondition> {
    match formula {
        Formula::Constant(value) => Some(RowCondition::Constant(value)),
        Formula::Junction { is_all, parts } => {
            let parts: Option<Vec<_>> = parts.into_iter().map(|part| of_formula(part, columns)).collect();
            Some(RowCondition::join(is_all, parts?))
        }
        Formula::Test { index, test, wanted, holds_by_default } => {
            let column = columns[index].clone()?;
            let comparison = comparison(column.value_type(), &test)?;
            let or_null = if Mutant::FilterForgetsDefaults.is_on() { false } else { holds_by_default };
            let test = RowCondition::test(column, comparison, or_null == wanted);
            Some(if wanted { test } else { test.negated() })
        }
    }
}

/// Databases order texts by their collations, and have no common form for durations and addresses. Their times end at
/// microseconds, and they would round a finer one.
fn comparison(of: ValueType, test: &ValueTest) -> Option<Comparison> {
    let is_ordered = match of {
        ValueType::Int | ValueType::Uint | ValueType::Double | ValueType::Timestamp => true,
        ValueType::Bool | ValueType::String => false,
        ValueType::Duration | ValueType::IpAddress => return None,
    };
    let plain = |value: &ArgumentValue| of.plain(&value.spelling(of)?);
    let rounded_down = |text: &str| {
        (of == ValueType::Timestamp && text.len() > MICROSECONDS_END + 1)
            .then(|| format!("{}Z", &text[..MICROSECONDS_END]))
    };
    match test {
        ValueTest::Among(values) => {
            let values: Vec<String> = values.iter().map(plain).collect::<Option<_>>()?;
            Some(Comparison::In(values.into_iter().filter(|text| rounded_down(text).is_none()).collect()))
        }
        ValueTest::Below(_) | ValueTest::Above(_) if !is_ordered => None,
        ValueTest::Below(value) => {
            let text = plain(value)?;
            Some(match rounded_down(&text) {
                Some(rounded) => Comparison::Order(Order::AtMost, rounded),
                None => Comparison::Order(Order::Less, text),
            })
        }
        ValueTest::Above(value) => {
            let text = plain(value)?;
            Some(Comparison::Order(Order::Greater, rounded_down(&text).unwrap_or(text)))
        }
    }
}
