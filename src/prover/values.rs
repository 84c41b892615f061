//! Searches for parameter values that make caveats true or false, for the prover's counterexamples. Only the constants
//! of the schema and values next to them are tried, so finding none proves nothing. Only [`result_for_default`] enters
//! proofs.
//!
//! Example: to make `level > 3` true, the constant 3 and its neighbours are tried for the *unknown* `level`, and 4
//! fits.

use std::collections::BTreeMap;

use quorate_core::caveat::{ArgumentValue, Caveat, CaveatContext, CaveatOutcome, ParameterType, ValueType};
use serde_json::{Map, Value as Json, json};

use crate::budget::{Exhausted, Meter};
use crate::vocabulary::{Invocation, Operand};

/// The most values that are tried for one unknown.
const MAX_CANDIDATES: usize = 48;
/// The most constants of each sort that candidates are made of.
const MAX_CONSTANTS: usize = 24;
/// The most evaluations for one set of constraints and one number of candidates.
const MAX_EVALUATIONS: usize = 3000;
/// The most unknowns of one set of constraints, which bounds the recursion.
const MAX_UNKNOWNS: usize = 64;
const CAVEAT_STEPS_PER_EVALUATION: u64 = 10_000;
const STEPS_PER_EVALUATION: usize = 10;

/// What a parameter gets.
#[derive(Debug, Clone)]
pub(crate) enum Term {
    Known(Json),
    /// The unknown with this number.
    Unknown(usize),
}

/// A caveat that is to have a result.
#[derive(Debug, Clone)]
pub(crate) struct Constraint<'a> {
    pub(crate) caveat: &'a Caveat,
    pub(crate) arguments: Vec<(&'a str, Term)>,
    pub(crate) holds: bool,
}

impl Constraint<'_> {
    pub(crate) fn unknowns(&self) -> impl Iterator<Item = (usize, &ParameterType)> {
        self.arguments.iter().filter_map(|(name, term)| match term {
            Term::Unknown(number) => Some((*number, self.caveat.parameters().get(*name)?)),
            Term::Known(_) => None,
        })
    }

    /// Whether the result is right, or may still become so.
    fn may_be_met(&self, values: &BTreeMap<usize, Json>, meter: &mut Meter<'_>) -> Result<bool, Exhausted> {
        let given = self.arguments.iter().filter_map(|(name, term)| match term {
            Term::Known(json) => Some(((*name).to_owned(), json.clone())),
            Term::Unknown(number) => Some(((*name).to_owned(), values.get(number)?.clone())),
        });
        let Ok(context) = CaveatContext::from_map(given.collect()) else { return Ok(false) };
        let mut steps = CAVEAT_STEPS_PER_EVALUATION;
        let outcome = self.caveat.evaluate_within(&CaveatContext::new(), &context, &mut steps);
        meter.spend(STEPS_PER_EVALUATION + (CAVEAT_STEPS_PER_EVALUATION - steps) as usize / 4)?;
        Ok(match outcome {
            Ok(CaveatOutcome::True) => self.holds,
            Ok(CaveatOutcome::False) => !self.holds,
            Ok(CaveatOutcome::Missing(_)) => self.unknowns().any(|(number, _)| !values.contains_key(&number)),
            Err(_) => false,
        })
    }
}

/// A value for each unknown, with which all constraints are met. `is_storable` tells the values that an unknown can have.
pub(crate) fn find_values(
    constraints: &[&Constraint<'_>],
    is_storable: &dyn Fn(usize, &Json) -> bool,
    meter: &mut Meter<'_>,
) -> Result<Option<BTreeMap<usize, Json>>, Exhausted> {
    let mut constants = Constants::default();
    let mut types = BTreeMap::new();
    for constraint in constraints {
        if !constraint.may_be_met(&BTreeMap::new(), meter)? {
            return Ok(None);
        }
        meter.spend(constraint.caveat.expression().len() / 4)?;
        for (_, term) in &constraint.arguments {
            if let Term::Known(json) = term {
                constants.add_json(json);
            }
        }
        constants.add_expression(constraint.caveat.expression());
        types.extend(constraint.unknowns());
    }
    if types.len() > MAX_UNKNOWNS {
        return Ok(None);
    }
    let mut candidates = Vec::new();
    for (number, of) in types {
        let mut values = constants.candidates(of);
        meter.spend(values.len() * STEPS_PER_EVALUATION)?;
        values.retain(|value| is_storable(number, value));
        candidates.push((number, values));
    }
    // With few candidates first, a wrong value of the first unknown does not use up all evaluations.
    let most = candidates.iter().map(|(_, values)| values.len()).max().unwrap_or(0);
    for width in [3, 8, MAX_CANDIDATES] {
        let mut attempt = Attempt { constraints, width, values: BTreeMap::new(), evaluations: 0 };
        if attempt.assign(&candidates, meter)? {
            return Ok(Some(attempt.values));
        }
        if width >= most {
            break;
        }
    }
    Ok(None)
}

/// A context to store with a relationship, with which each version of its caveat has the result `holds`.
pub(crate) fn stored_context(
    versions: &[&Caveat],
    holds: bool,
    meter: &mut Meter<'_>,
) -> Result<Option<CaveatContext>, Exhausted> {
    let mut names: Vec<&str> = versions.iter().flat_map(|it| it.parameters().keys()).map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    let arguments: Vec<_> = names.iter().enumerate().map(|(number, name)| (*name, Term::Unknown(number))).collect();
    let constraints: Vec<_> =
        versions.iter().map(|caveat| Constraint { caveat, arguments: arguments.clone(), holds }).collect();
    let values = find_values(&constraints.iter().collect::<Vec<_>>(), &|_, _| true, meter)?;
    let named = |values: BTreeMap<usize, Json>| values.into_iter().map(|(at, it)| (names[at].to_owned(), it)).collect();
    Ok(values.and_then(|values| CaveatContext::from_map(named(values)).ok()))
}

/// The result of a call whose attributes have the value `default`. `None` if the caveat fails, or needs the context, or a
/// constant whose spelling as an id might not give the very same value again.
pub(crate) fn result_for_default(
    caveat: &Caveat,
    invocation: &Invocation,
    default: &ArgumentValue,
    meter: &mut Meter<'_>,
) -> Result<Option<bool>, Exhausted> {
    let value = |(parameter, operand): &(String, Operand)| match operand {
        Operand::Attribute(..) => Some(default.clone()),
        Operand::Context(_) => None,
        Operand::Constant(text) => {
            let exact = [ValueType::Bool, ValueType::Int, ValueType::Uint, ValueType::String];
            let of = exact.into_iter().find(|it| it.parameter_type() == caveat.parameters()[parameter])?;
            ArgumentValue::from_id(of, spellings(of, &text.parse().ok()?)?.first()?)
        }
    };
    let Some(values) = invocation.operands.iter().map(value).collect::<Option<Vec<_>>>() else { return Ok(None) };
    let mut steps = CAVEAT_STEPS_PER_EVALUATION;
    let outcome = caveat.call(values.into_iter().map(Some), &mut steps);
    meter.spend(STEPS_PER_EVALUATION + (CAVEAT_STEPS_PER_EVALUATION - steps) as usize / 4)?;
    Ok(match outcome {
        Ok(CaveatOutcome::True) => Some(true),
        Ok(CaveatOutcome::False) => Some(false),
        Ok(CaveatOutcome::Missing(_)) | Err(_) => None,
    })
}

/// The ids of the relationships that store `json` in an attribute; `None` if none do.
pub(crate) fn spellings(of: ValueType, json: &Json) -> Option<Vec<String>> {
    let spell = |json: &Json| of.spell(&json.as_str().map_or_else(|| json.to_string(), str::to_owned)).ok();
    match json {
        Json::Array(elements) if elements.is_empty() => None,
        Json::Array(elements) => elements.iter().map(spell).collect(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Object(_) => Some(vec![spell(json)?]),
    }
}

/// A search by backtracking among the first `width` candidates of each unknown.
struct Attempt<'a> {
    constraints: &'a [&'a Constraint<'a>],
    width: usize,
    values: BTreeMap<usize, Json>,
    evaluations: usize,
}

impl Attempt<'_> {
    fn assign(&mut self, open: &[(usize, Vec<Json>)], meter: &mut Meter<'_>) -> Result<bool, Exhausted> {
        let Some(((number, candidates), rest)) = open.split_first() else { return Ok(true) };
        'candidates: for candidate in candidates.iter().take(self.width) {
            self.values.insert(*number, candidate.clone());
            for constraint in self.constraints.iter().filter(|it| it.unknowns().any(|(other, _)| other == *number)) {
                self.evaluations += 1;
                if self.evaluations > MAX_EVALUATIONS || !constraint.may_be_met(&self.values, meter)? {
                    continue 'candidates;
                }
            }
            if self.assign(rest, meter)? {
                return Ok(true);
            }
        }
        self.values.remove(number);
        Ok(false)
    }
}

/// The constants of some caveats and calls.
#[derive(Debug, Default)]
struct Constants {
    numbers: Vec<f64>,
    texts: Vec<String>,
    /// The names after a period, which may be keys of a map.
    fields: Vec<String>,
}

fn add<T: PartialEq>(list: &mut Vec<T>, value: T) {
    if list.len() < MAX_CONSTANTS && !list.contains(&value) {
        list.push(value);
    }
}

impl Constants {
    /// The parser of JSON limits its depth, which bounds the recursion.
    fn add_json(&mut self, json: &Json) {
        match json {
            Json::Null | Json::Bool(_) => {}
            Json::Number(number) => add(&mut self.numbers, number.as_f64().unwrap_or_default()),
            Json::String(text) => add(&mut self.texts, text.clone()),
            Json::Array(elements) => elements.iter().for_each(|element| self.add_json(element)),
            Json::Object(entries) => entries.iter().for_each(|(key, value)| {
                add(&mut self.texts, key.clone());
                self.add_json(value);
            }),
        }
    }

    /// Picks what looks like a constant. A wrong guess is only a useless candidate.
    fn add_expression(&mut self, expression: &str) {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let mut rest = expression;
        let mut previous = ' ';
        while let Some(first) = rest.chars().next() {
            let length_of = |is_part: &dyn Fn(char) -> bool| rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            let mut length = first.len_utf8();
            if first == '"' || first == '\'' {
                let text = rest[1..].split(first).next().unwrap_or_default();
                add(&mut self.texts, text.to_owned());
                length = rest.len().min(text.len() + 2);
            } else if first.is_ascii_digit() {
                length = length_of(&|c| c.is_ascii_digit() || c == '.');
                let number: f64 = rest[..length].parse().unwrap_or_default();
                add(&mut self.numbers, number);
                add(&mut self.numbers, if previous == '-' { -number } else { number });
            } else if is_word(first) {
                length = length_of(&is_word);
                if previous == '.' && !rest[length..].starts_with('(') {
                    add(&mut self.fields, rest[..length].to_owned());
                }
            }
            previous = first;
            rest = &rest[length..];
        }
    }

    /// The values to try, the most telling first. The depth of a type is limited, which bounds the recursion.
    fn candidates(&self, of: &ParameterType) -> Vec<Json> {
        let near = |step: f64| {
            let numbers = self.numbers.iter().flat_map(move |it| [*it, it + step, it - step]);
            numbers.chain([1.0, 2.0, 0.0, 3.0, 1000.0, -1.0])
        };
        let texts = |of: ValueType, usual: &[&str]| -> Vec<Json> {
            // The address of a network is in the network.
            let own = self
                .texts
                .iter()
                .map(|it| if of == ValueType::IpAddress { it.split('/').next().unwrap_or(it) } else { it });
            own.chain(usual.iter().copied()).filter(|it| of.spell(it).is_ok()).map(Json::from).collect()
        };
        let all = match of {
            ParameterType::Bool => vec![json!(true), json!(false)],
            ParameterType::Int => near(1.0).map(|it| json!(it as i64)).collect(),
            ParameterType::Uint => near(1.0).map(|it| json!(it as u64)).collect(),
            ParameterType::Double => near(0.5).map(Json::from).collect(),
            ParameterType::String => texts(ValueType::String, &["a", "b", "c", "", "10.0.0.0/8"]),
            ParameterType::Bytes => vec![json!("YQ=="), json!("Yg=="), json!("")],
            ParameterType::Duration => texts(ValueType::Duration, &["1h", "1s", "87600h", "0s"]),
            ParameterType::Timestamp => {
                let usual =
                    ["2030-01-01T12:00:00Z", "2030-01-06T00:00:00Z", "2000-01-01T00:00:00Z", "2090-07-01T22:00:00Z"];
                texts(ValueType::Timestamp, &usual)
            }
            ParameterType::IpAddress => texts(ValueType::IpAddress, &["10.0.0.1", "203.0.113.1"]),
            ParameterType::Any => {
                let sorts = [ParameterType::Bool, ParameterType::String, ParameterType::Double];
                sorts.iter().flat_map(|of| self.candidates(of)).collect()
            }
            ParameterType::List(element) => {
                let elements = self.candidates(element);
                let is_flat = !matches!(**element, ParameterType::List(_) | ParameterType::Map(_));
                let several =
                    [2, 3, elements.len()].into_iter().filter(|_| is_flat).filter_map(|it| elements.get(..it));
                let single = elements.iter().take(MAX_CONSTANTS).map(|it| json!([it]));
                // Try each pair of elements: a caveat may require two roles in a list, and forbid a third.
                let indexes = (0..elements.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
                let pairs = indexes.filter(|_| is_flat).take(MAX_CANDIDATES);
                let pairs = pairs.map(|(first, second)| json!([elements[first], elements[second]]));
                single.chain([json!([])]).chain(several.map(Json::from)).chain(pairs).collect()
            }
            ParameterType::Map(value) => {
                let is_flat = !matches!(**value, ParameterType::List(_) | ParameterType::Map(_));
                let keys = self.fields.iter().chain(&self.texts).map(String::as_str).chain(["a"]);
                let with = |value: Json| -> Map<_, _> {
                    keys.clone()
                        .take(if is_flat { MAX_CONSTANTS } else { 1 })
                        .map(|key| (key.to_owned(), value.clone()))
                        .collect()
                };
                self.candidates(value)
                    .into_iter()
                    .take(MAX_CONSTANTS)
                    .map(with)
                    .chain([Map::new()])
                    .map(Json::Object)
                    .collect()
            }
        };
        let mut distinct = Vec::new();
        for value in all {
            if distinct.len() < MAX_CANDIDATES && !distinct.contains(&value) {
                distinct.push(value);
            }
        }
        distinct
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::schema::spicedb;

    use super::*;
    use crate::Budget;

    fn context(caveat: &str, holds: bool) -> Option<String> {
        let schema = spicedb::parse(&format!("caveat tested{caveat}")).expect("valid");
        let found = stored_context(&[&schema.caveats["tested"]], holds, &mut Meter::new(&Budget::default()));
        found.expect("within the budget").map(|it| it.to_string())
    }

    #[test]
    fn constants_and_their_neighbours_are_tried() {
        assert_eq!(context("(hour int) { hour > 9 && hour < 17 }", true).as_deref(), Some(r#"{"hour":10}"#));
        assert_eq!(context("(hour int) { hour > 9 && hour < 17 }", false).as_deref(), Some(r#"{"hour":9}"#));
        assert_eq!(context("(hour int) { hour > 9 && hour < 10 }", true), None);
    }

    #[test]
    fn usual_caveats_are_made_to_hold_and_to_fail() {
        for caveat in [
            r#"(ip ipaddress) { ip.in_cidr("192.168.0.0/16") }"#,
            "(ip ipaddress, cidr string) { ip.in_cidr(cidr) }",
            "(now timestamp, granted timestamp, lasts duration) { now < granted + lasts }",
            r#"(now timestamp) { now > timestamp("2040-01-01T00:00:00Z") }"#,
            "(day string, days list<string>) { day in days }",
            r#"(roles list<string>) { !("admin" in roles) && "buyer" in roles && "picker" in roles }"#,
            r#"(claims map<any>) { claims.role == "admin" }"#,
            "(has map<any>, needs map<any>) { needs.isSubtreeOf(has) }",
            "(amount double) { amount < -2.5 }",
            r#"(mail string) { mail.endsWith('@example.com') }"#,
        ] {
            assert!(context(caveat, true).is_some() && context(caveat, false).is_some(), "{caveat}");
        }
    }
}
