//! Parses an invariant or assumption, `type: A => B`, whose sides are expressions of OpenFGA's language. `nil` stands
//! for the empty set of subjects, unless the type has a relation of that name.

use super::model::{At, Userset};
use super::read_dsl::parse_sides;
use crate::model::RelationName;
use crate::schema::implication::{self, FORM};
use crate::schema::validate::ExpressionRules;
use crate::schema::{ArrowKind, Definition, Implication, Rewrite, Schema, SchemaError};

/// Reads each of `claims` as an implication about `schema`. An error has its position in the claim.
pub fn implications(schema: &Schema, claims: &[&str]) -> Vec<Result<Implication, SchemaError>> {
    let rules = ExpressionRules::of(schema);
    let read = |claim: &&str| {
        let (name, _) = claim.split_once(':').ok_or_else(|| SchemaError::parse(claim, 0, FORM))?;
        let definition = implication::definition(schema, claim, name.trim())?;
        let [premise, conclusion] = parse_sides(claim, name.len() + 1)?;
        let offsets: Vec<usize> = premise.leaves().into_iter().chain(conclusion.leaves()).map(Userset::start).collect();
        let premise = rewrite(claim, definition, &premise)?;
        let conclusion = rewrite(claim, definition, &conclusion)?;
        let read = Implication { object_type: definition.name.clone(), premise, conclusion };
        implication::check(schema, &rules, claim, &read, &offsets).map(|()| read)
    };
    claims.iter().map(read).collect()
}

/// Reading limits the depth of a userset, which bounds the recursion.
fn rewrite(claim: &str, definition: &Definition, userset: &Userset) -> Result<Rewrite, SchemaError> {
    let name = |At { value, span }: &At<String>| {
        RelationName::kept(value).map_err(|error| SchemaError::parse(claim, span.start, error.to_string()))
    };
    let inner = |operand: &Userset| rewrite(claim, definition, operand);
    Ok(match userset {
        Userset::This(span) => return Err(SchemaError::parse(claim, span.start, FORM)),
        Userset::Computed(it) if it.value == "nil" && !definition.members.contains_key("nil") => Rewrite::Nil,
        Userset::Computed(it) => Rewrite::Computed(name(it)?),
        Userset::From { target, tupleset } => {
            Rewrite::Arrow { tupleset: name(tupleset)?, target: name(target)?, kind: ArrowKind::Any }
        }
        Userset::Union(operands, _) => Rewrite::Union(operands.iter().map(inner).collect::<Result<_, _>>()?),
        Userset::Intersection(operands, _) => {
            Rewrite::Intersection(operands.iter().map(inner).collect::<Result<_, _>>()?)
        }
        Userset::Difference(base, removed) => Rewrite::Exclusion(Box::new(inner(base)?), Box::new(inner(removed)?)),
    })
}
