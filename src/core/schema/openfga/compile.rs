//! Compiles a parsed OpenFGA model to a `Schema`, the representation that both schema languages share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::error::{ModelError, ModelRule, RuleViolation};
use super::model::{Condition, Model, Restriction, Subjects, Userset, is_json};
use super::names::{NamedRelation, Names};
use super::validate::validate;
use crate::caveat::{Caveat, CompileError, Dialect};
use crate::model::{CaveatName, RelationName};
use crate::schema::validate::MAX_PATTERNS_BYTES;
use crate::schema::{
    AllowedSubject, ArrowKind, Definition, DefinitionLayout, ExclusionCycle, InvalidTuples, Member, Permission,
    Relation, Rewrite, Schema, SchemaError, SchemaLayout, TypeRestriction, WildcardSubjects,
};

impl Model {
    /// The schema of the model, if the model is valid.
    pub fn compile(&self) -> Result<Schema, ModelError> {
        let names = validate(self).map_err(|fault| fault.locate(&self.files))?;
        let caveats = self.caveats(&names)?;
        let mut definitions = BTreeMap::new();
        let mut outline = SchemaLayout::default();
        for of in &self.types {
            let name = names.type_name(&of.name.value).expect("each type has its name").clone();
            definitions.insert(name.clone(), Definition { name: name.clone(), members: BTreeMap::new() });
            outline.definitions.insert(name, DefinitionLayout::default());
        }
        for named in &names.relations {
            let of = names.type_name(&named.of.name.value).expect("each type has its name");
            let definition = definitions.get_mut(of).expect("each type was defined");
            definition.members.insert(named.name.clone(), member(&names, named));
            let outline = outline.definitions.get_mut(of).expect("each type was defined");
            outline.members.push((named.name.clone(), String::new()));
        }
        outline.caveats = caveats.keys().map(|name| (name.clone(), String::new())).collect();
        outline.is_model = true;
        let invalid_tuples = InvalidTuples::Ignored;
        let paradox = ExclusionCycle::Denied;
        Ok(Schema { definitions, caveats, everyone: WildcardSubjects::Objects, invalid_tuples, paradox, outline })
    }

    /// The schema of a new model. Refuses a condition with a constant that no evaluation can read; stored models may have
    /// some.
    pub fn compile_new(&self) -> Result<Schema, ModelError> {
        let schema = self.compile()?;
        for condition in &self.conditions {
            let caveat = schema.caveats.get(condition.key.value.as_str());
            if let Some(error) = caveat.and_then(|caveat| caveat.unreadable_constant()) {
                return Err(self.not_compiled(condition, error));
            }
        }
        Ok(schema)
    }

    fn caveats(&self, names: &Names<'_>) -> Result<BTreeMap<CaveatName, Arc<Caveat>>, ModelError> {
        let mut caveats = BTreeMap::new();
        let mut pattern_bytes = 0;
        for condition in &self.conditions {
            let name = names.condition(&condition.key.value).expect("each condition has its name");
            let mut parameters = BTreeMap::new();
            for (parameter, of) in &condition.parameters {
                if parameters.insert(parameter.value.clone(), of.clone()).is_some() {
                    let message = format!("parameter `{}` of condition `{name}` is defined twice", parameter.value);
                    return Err(RuleViolation::new(ModelRule::Duplicate, parameter.span, message).locate(&self.files));
                }
            }
            let caveat = Caveat::compile_in(Dialect::Openfga, name, &parameters, &condition.expression.value)
                .map_err(|error| self.not_compiled(condition, &error))?;
            pattern_bytes += caveat.pattern_bytes();
            if pattern_bytes > MAX_PATTERNS_BYTES {
                let message = format!(
                    "from here on, the patterns of `matches` use more than {MAX_PATTERNS_BYTES} bytes of memory: shorten \
                     their repetitions of Unicode classes"
                );
                return Err(RuleViolation::new(ModelRule::TooLarge, condition.key.span, message).locate(&self.files));
            }
            caveats.insert(name.clone(), Arc::new(caveat));
        }
        Ok(caveats)
    }

    fn not_compiled(&self, condition: &Condition, error: &CompileError) -> ModelError {
        let span = condition.expression.span;
        ModelError::of(&self.files, span.file, |text| {
            let stands = text.get(span.start..span.end).unwrap_or_default();
            // JSON escapes line breaks and quotation marks, so the error can only point to the whole expression.
            let within = if is_json(text) { 0 } else { offset_in(stands, &condition.expression.value, error.offset) };
            let why = &error.message;
            let message = format!("the expression of condition `{}` is not valid: {why}", condition.name);
            SchemaError::parse(text, span.start + within, message).with_source(text, span.end, stands)
        })
    }
}

/// Maps byte `offset` of `expression` to the text that it was made from, whose lines may end with comments and blanks.
fn offset_in(text: &str, expression: &str, offset: Option<usize>) -> usize {
    let Some(before) = offset.and_then(|offset| expression.get(..offset)) else { return 0 };
    let (lines, column) = match before.rfind('\n') {
        Some(end) => (before.matches('\n').count(), before.len() - end - 1),
        None => (0, before.len()),
    };
    let begin: usize = text.split_inclusive('\n').take(lines).map(str::len).sum();
    let at = (begin + column).min(text.len());
    if text.is_char_boundary(at) { at } else { begin }
}

fn member(names: &Names<'_>, named: &NamedRelation<'_>) -> Member {
    let relation = named.relation;
    let mut seen = BTreeSet::new();
    let mut allowed: Vec<TypeRestriction> = relation.restrictions.iter().map(|it| allowed(names, &it.value)).collect();
    allowed.retain(|it| seen.insert(it.clone()));
    let written = Relation::of(allowed);
    if relation.userset.is_this() {
        return Member::Relation(written);
    }
    let written = Some(written).filter(|written| !written.allowed.is_empty());
    Member::Permission(Permission { rewrite: rewrite(&relation.userset), written })
}

fn allowed(names: &Names<'_>, restriction: &Restriction) -> TypeRestriction {
    let of = names.type_name(&restriction.subject_type).expect("a validated model names what is there").clone();
    let subject = match &restriction.subjects {
        Subjects::Objects => AllowedSubject::Direct(of),
        Subjects::Everyone => AllowedSubject::Wildcard(of),
        Subjects::Userset(name) => AllowedSubject::Userset(of, relation_name(name)),
    };
    let caveat = restriction.condition.as_deref().and_then(|name| names.condition(name)).cloned();
    TypeRestriction { subject, caveat, expires: false }
}

/// Reading limits the depth of a userset, which bounds the recursion.
fn rewrite(userset: &Userset) -> Rewrite {
    match userset {
        Userset::This(_) => Rewrite::Written,
        Userset::Computed(name) => Rewrite::Computed(relation_name(&name.value)),
        Userset::From { target, tupleset } => Rewrite::Arrow {
            tupleset: relation_name(&tupleset.value),
            target: relation_name(&target.value),
            kind: ArrowKind::Any,
        },
        Userset::Union(operands, _) => Rewrite::Union(operands.iter().map(rewrite).collect()),
        Userset::Intersection(operands, _) => Rewrite::Intersection(operands.iter().map(rewrite).collect()),
        Userset::Difference(base, removed) => Rewrite::Exclusion(Box::new(rewrite(base)), Box::new(rewrite(removed))),
    }
}

fn relation_name(name: &str) -> RelationName {
    RelationName::kept(name).expect("a validated model names what is there")
}
