//! Compiles the syntax tree of a SpiceDB schema, with its caveats, to a `Schema`. Maps errors back to positions in the
//! text.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::annotations::{Annotations, incomplete_annotations};
use super::ast::{
    Block, CaveatNode, Expr, File, Item, MemberBody, MemberNode, ParameterNode, Statement, StatementKind,
};
use super::features::Feature;
use super::parser::{parse_implication, parse_text};
use super::partials::Partials;
use crate::caveat::{Caveat, CompileError, ParameterType, ValueType};
use crate::model::{CaveatName, RelationName, TypeName, limits};
use crate::schema::error::{position, quoted};
use crate::schema::validate::{ExpressionRules, MAX_PATTERNS_BYTES, SchemaViolation, find_faults};
use crate::schema::warnings::{MAX_WARNINGS, SchemaPart, SchemaWarning, doubtful_parts, mixed_operators};
use crate::schema::{
    Argument, AttributeHolder, AttributeRef, Call, Definition, DefinitionLayout, Implication, Member, Permission,
    Position, Relation, Rewrite, Schema, SchemaError, implication,
};

/// Reads and validates a schema text. A text without definitions is a valid, empty schema.
///
/// Of several type errors, the first in the text is reported.
pub fn parse(text: &str) -> Result<Schema, SchemaError> {
    let (mut compiler, annotations) = compile(text)?;
    if let Some(error) = compiler.unfit.take() {
        return Err(error);
    }
    let mut first: Option<(Range<usize>, SchemaViolation)> = None;
    let mut report = |fault: SchemaViolation| {
        let span = compiler.span_of(&fault);
        if first.as_ref().is_none_or(|(earliest, _)| span.start < earliest.start) {
            first = Some((span, fault));
        }
    };
    find_faults(&compiler.schema, &mut report);
    incomplete_annotations(&compiler.schema, &annotations, &mut report);
    match first {
        Some((span, fault)) => {
            let message = fault.message + &compiler.schema.suggestion(&fault.details);
            Err(SchemaError::type_check(text, span.start, message)
                .with_source(text, span.end, fault.source_code)
                .with_details(fault.details))
        }
        None => Ok(compiler.schema),
    }
}

/// Reads a schema text without checking that what it refers to exists and what it declares is used. Only for comparing
/// schemas.
pub fn parse_without_validation(text: &str) -> Result<Schema, SchemaError> {
    compile(text).map(|(compiler, _)| compiler.schema)
}

/// The warnings about `schema`, which was read from `text`, in the order of the text.
pub fn warnings(text: &str, schema: &Schema) -> Vec<SchemaWarning> {
    // A schema keeps no positions, so the text is compiled again.
    let Ok((compiler, _)) = compile(text) else { return Vec::new() };
    let doubtful = doubtful_parts(schema).into_iter().map(|fault| (compiler.span_of(&fault).start, fault.message));
    let mut found: Vec<(usize, String)> = doubtful.collect();
    // The permission of a partial has one place, however many definitions use it.
    let mut seen = BTreeSet::new();
    for (definition, members) in &compiler.spans {
        for (name, SourcePositions { mixed, .. }) in members {
            if let Some(offset) = *mixed
                && let Some(Member::Permission(permission)) = schema.member(definition.as_str(), name.as_str())
                && found.len() < MAX_WARNINGS
                && seen.insert(offset)
            {
                found.push((offset, mixed_operators(definition, name, &permission.rewrite)));
            }
        }
    }
    found.sort_by_key(|(offset, _)| *offset);
    found.into_iter().map(|(offset, message)| SchemaWarning { start: position(text, offset), message }).collect()
}

/// Where each of `parts` begins in `text`, a valid schema. Each part costs a pass over the text.
pub fn positions(text: &str, parts: &[SchemaPart<'_>]) -> Vec<Position> {
    let Some(Ok((compiler, _))) = (!parts.is_empty()).then(|| compile(text)) else { return Vec::new() };
    parts.iter().map(|part| position(text, compiler.span_of_part(*part).start)).collect()
}

/// Reads each of `claims` as an implication about `schema`, which was read from `text`. An error has its position in the claim.
pub fn implications(text: &str, schema: &Schema, claims: &[&str]) -> Vec<Result<Implication, SchemaError>> {
    // Only the text has the keywords, and the order of a caveat's parameters.
    let surroundings =
        parse_text(text).and_then(|file| Ok((file.features, parameters(&split(text, file.statements)?.1))));
    let rules = ExpressionRules::of(schema);
    let read = |claim: &&str| {
        let (features, parameters) = surroundings.as_ref().map_err(SchemaError::clone)?;
        let (object_type, premise, conclusion) = parse_implication(claim, *features)?;
        let members = &implication::definition(schema, claim, object_type.as_str())?.members;
        let attributes = members.iter().filter(|(_, member)| member.attribute().is_some()).map(|(name, _)| name);
        let scope = Scope { attributes: attributes.collect(), parameters };
        let mut offsets = Vec::new();
        let premise = lower_expression(&premise, &scope, &mut offsets);
        let conclusion = lower_expression(&conclusion, &scope, &mut offsets);
        let read = Implication { object_type, premise, conclusion };
        implication::check(schema, &rules, claim, &read, &offsets).map(|()| read)
    };
    claims.iter().map(read).collect()
}

fn compile(text: &str) -> Result<(Compiler<'_>, Annotations), SchemaError> {
    if text.len() > limits::SCHEMA_BYTES {
        let message = format!("the schema is {} bytes long, at most {} are allowed", text.len(), limits::SCHEMA_BYTES);
        return Err(SchemaError::parse(text, 0, message));
    }
    let File { features, statements, prefixed_annotation: _, unterminated: _ } = parse_text(text)?;
    let has_default = statements.iter().any(has_default);
    let (partials, statements) = split(text, statements)?;
    let mut compiler = Compiler {
        text,
        schema: Schema::default(),
        spans: BTreeMap::new(),
        partials: Partials::collect(text, partials)?,
        annotations: Annotations::new(),
        unfit: None,
        pattern_bytes: 0,
        parameters: parameters(&statements),
    };
    compiler.schema.outline.uses_attributes = features.has(Feature::Attributes);
    for statement in statements {
        match statement {
            Named::Definition(name, block, span) => compiler.define(name, block, span)?,
            Named::Caveat(node, span) => compiler.define_caveat(node, span)?,
        }
    }
    define_value_types(&mut compiler.schema);
    compiler.schema.outline.uses_defaults =
        has_default || compiler.schema.calls().any(|(_, call)| matches!(call, Call::Has(_)));
    let annotations = std::mem::take(&mut compiler.annotations);
    // Without the feature, annotations are read but ignored, as in SpiceDB.
    let annotations = if features.has(Feature::Typechecking) { annotations } else { Annotations::new() };
    Ok((compiler, annotations))
}

fn has_default(statement: &Statement) -> bool {
    let is_default =
        |item: &Item| matches!(item, Item::Member(MemberNode { body: MemberBody::Attribute(_, Some(_)), .. }));
    match &statement.kind {
        StatementKind::Definition(_, block) | StatementKind::Partial(_, block) => block.items.iter().any(is_default),
        StatementKind::Caveat(_) | StatementKind::Import(_) => false,
    }
}

/// The names of the parameters of each caveat, in the order of the text, which is that of the arguments of a call.
type Parameters = BTreeMap<CaveatName, Vec<String>>;

fn parameters(statements: &[Named]) -> Parameters {
    let of = |statement: &Named| match statement {
        Named::Definition(..) => None,
        Named::Caveat(node, _) => {
            Some((node.name.clone(), node.parameters.iter().map(|it| it.name.value.clone()).collect()))
        }
    };
    statements.iter().filter_map(of).collect()
}

/// Adds a definition without members for each type of value that an attribute has.
fn define_value_types(schema: &mut Schema) {
    let members = schema.definitions.values().flat_map(|definition| definition.members.values());
    let used: BTreeSet<TypeName> = members.filter_map(|member| Some(member.attribute()?.subject_type())).collect();
    for name in used {
        schema.outline.definitions.insert(name.clone(), DefinitionLayout::default());
        schema.definitions.insert(name.clone(), Definition { name, members: BTreeMap::new() });
    }
}

enum Named {
    Definition(TypeName, Block, Range<usize>),
    Caveat(CaveatNode, Range<usize>),
}

/// A partial: its name and what is in it.
type Partial = (String, Block);

/// Separates the partials, which must be known before all definitions, wherever they stand.
fn split(text: &str, statements: Vec<Statement>) -> Result<(Vec<Partial>, Vec<Named>), SchemaError> {
    let mut partials = Vec::new();
    let mut named = Vec::new();
    for Statement { kind, span, lead: _ } in statements {
        match kind {
            StatementKind::Partial(name, block) => partials.push((name, block)),
            StatementKind::Definition(name, block) => named.push(Named::Definition(name, block, span)),
            StatementKind::Caveat(node) => named.push(Named::Caveat(node, span)),
            StatementKind::Import(_) => {
                let message = "`import` is not allowed here, since a server cannot read your files; `quorate schema \
                               write` and the `schemaFile` of a validation file resolve imports";
                return Err(SchemaError::parse(text, span.start, message).with_source(text, span.end, ""));
            }
        }
    }
    Ok((partials, named))
}

/// Where a member and its parts stand in the text.
struct SourcePositions {
    whole: Range<usize>,
    /// The offsets of the allowed subjects, or of the expression's leaves from left to right.
    parts: Vec<usize>,
    /// The offset of a `-` or `&` that stands beside a `+` without parentheses.
    mixed: Option<usize>,
}

struct Compiler<'a> {
    text: &'a str,
    schema: Schema,
    spans: BTreeMap<TypeName, BTreeMap<RelationName, SourcePositions>>,
    partials: Partials<'a>,
    annotations: Annotations,
    /// The error of the first caveat with an unused parameter or an invalid pattern. The text can still be read.
    unfit: Option<SchemaError>,
    /// The memory that the patterns of all caveats take, roughly.
    pattern_bytes: usize,
    parameters: Parameters,
}

impl Compiler<'_> {
    fn define(&mut self, name: TypeName, block: Block, span: Range<usize>) -> Result<(), SchemaError> {
        self.claim(name.as_str(), &span)?;
        let mut members = BTreeMap::new();
        let mut spans = BTreeMap::new();
        let mut outline = DefinitionLayout { comment: block.comment, members: Vec::new() };
        let nodes = self.partials.members_of(block.items)?;
        let attributes = nodes.iter().filter(|node| matches!(node.body, MemberBody::Attribute(..)));
        let scope =
            Scope { attributes: attributes.map(|node| &node.name.value).collect(), parameters: &self.parameters };
        for member in &nodes {
            let MemberNode { name: member_name, comment, body } = Rc::as_ref(member);
            let (member, parts) = lower(body, &scope);
            match members.entry(member_name.value.clone()) {
                Entry::Vacant(free) => free.insert(member),
                Entry::Occupied(_) => return Err(self.member_twice(&name, &member_name.value, &member_name.span)),
            };
            if let MemberBody::Permission { annotation: Some(types), .. } = body {
                self.annotations.insert((name.clone(), member_name.value.clone()), types.clone());
            }
            outline.members.push((member_name.value.clone(), comment.clone()));
            let mixed = if let MemberBody::Permission { mixed, .. } = body { *mixed } else { None };
            spans.insert(member_name.value.clone(), SourcePositions { whole: member_name.span.clone(), parts, mixed });
        }
        self.spans.insert(name.clone(), spans);
        self.schema.outline.definitions.insert(name.clone(), outline);
        self.schema.definitions.insert(name.clone(), Definition { name, members });
        Ok(())
    }

    fn define_caveat(&mut self, node: CaveatNode, span: Range<usize>) -> Result<(), SchemaError> {
        self.claim(node.name.as_str(), &span)?;
        let caveat = compile_caveat(self.text, &node)?;
        if self.unfit.is_none() {
            self.unfit = unused_parameter(self.text, &caveat, &span)
                .or_else(|| bad_pattern(self.text, &caveat, &node.expression));
        }
        self.pattern_bytes += caveat.pattern_bytes();
        if self.pattern_bytes > MAX_PATTERNS_BYTES {
            let message = format!(
                "from here on, the patterns of `matches` use more than {MAX_PATTERNS_BYTES} bytes of memory: shorten \
                 their repetitions of Unicode classes"
            );
            return Err(SchemaError::parse(self.text, span.start, message).with_source(self.text, span.end, ""));
        }
        self.schema.outline.caveats.insert(node.name.clone(), node.comment);
        self.schema.caveats.insert(node.name, caveat);
        Ok(())
    }

    /// Definitions, caveats and partials share one name space.
    fn claim(&self, name: &str, span: &Range<usize>) -> Result<(), SchemaError> {
        let taken_by = if self.schema.definitions.contains_key(name) {
            "a definition"
        } else if self.schema.caveats.contains_key(name) {
            "a caveat"
        } else if self.partials.has(name) {
            "a partial"
        } else if self.schema.outline.uses_attributes && ValueType::of_name(name).is_some() {
            "a type of values, since the schema says `use attributes`: choose another name"
        } else {
            return Ok(());
        };
        let message = format!("the name `{name}` is already used by {taken_by}");
        Err(SchemaError::parse(self.text, span.start, message).with_source(self.text, span.end, name))
    }

    fn member_twice(&self, definition: &TypeName, member: &RelationName, span: &Range<usize>) -> SchemaError {
        let message = format!("relation or permission `{member}` is defined twice under definition `{definition}`");
        SchemaError::type_check(self.text, span.start, message)
            .with_source(self.text, span.end, member.as_str())
            .with_details(vec![
                ("definition_name", definition.to_string()),
                ("relation_or_permission_name", member.to_string()),
            ])
    }

    fn span_of(&self, fault: &SchemaViolation) -> Range<usize> {
        self.span_of_part(SchemaPart { definition: &fault.definition, member: &fault.member, leaf: fault.part })
    }

    fn span_of_part(&self, SchemaPart { definition, member, leaf }: SchemaPart<'_>) -> Range<usize> {
        let spans = self.spans.get(definition).and_then(|members| members.get(member));
        let Some(SourcePositions { whole, parts, mixed: _ }) = spans else { return 0..0 };
        match leaf.and_then(|part| parts.get(part)) {
            Some(start) => *start..whole.end.max(*start),
            None => whole.clone(),
        }
    }
}

/// What the names in the permissions of one definition can mean, beside relations and permissions.
struct Scope<'a> {
    attributes: BTreeSet<&'a RelationName>,
    parameters: &'a Parameters,
}

fn lower(body: &MemberBody, scope: &Scope<'_>) -> (Member, Vec<usize>) {
    let mut parts = Vec::new();
    let member = match body {
        MemberBody::Relation(subjects) => {
            parts.extend(subjects.iter().map(|subject| subject.span.start));
            let allowed = subjects.iter().map(|subject| subject.value.clone()).collect();
            Member::Relation(Relation::of(allowed))
        }
        MemberBody::Attribute(of, default) => Member::Relation(Relation::of_attribute(*of, default.clone())),
        MemberBody::Permission { annotation: _, expr, mixed: _ } => {
            let rewrite = lower_expression(expr, scope, &mut parts);
            Member::Permission(Permission::computed(rewrite))
        }
    };
    (member, parts)
}

/// The parser limits the depth of an expression, which bounds the recursion.
fn lower_expression(expr: &Expr, scope: &Scope<'_>, parts: &mut Vec<usize>) -> Rewrite {
    let mut all = |operands: &[Expr]| operands.iter().map(|o| lower_expression(o, scope, parts)).collect();
    match expr {
        Expr::Union(operands) => Rewrite::Union(all(operands)),
        Expr::Intersection(operands) => Rewrite::Intersection(all(operands)),
        Expr::Exclusion(base, removed) => {
            let base = lower_expression(base, scope, parts);
            Rewrite::Exclusion(Box::new(base), Box::new(lower_expression(removed, scope, parts)))
        }
        Expr::Nil(offset) => {
            parts.push(*offset);
            Rewrite::Nil
        }
        Expr::Itself(offset) => {
            parts.push(*offset);
            Rewrite::Itself
        }
        Expr::Flag(offset, flag) => {
            parts.push(*offset);
            Rewrite::Call(Box::new(Call::Flag(flag.clone())))
        }
        Expr::Call { caveat, arguments } => {
            parts.push(caveat.span.start);
            if let (Call::HAS, [Argument::Attribute(read)]) = (caveat.value.as_str(), &arguments[..])
                && !scope.parameters.contains_key(&caveat.value)
            {
                return Rewrite::Call(Box::new(Call::Has(read.clone())));
            }
            // Arguments without a parameter get no name, and are reported with the other faults.
            let names = scope.parameters.get(&caveat.value).into_iter().flatten().cloned();
            let arguments = names.chain(std::iter::repeat(String::new())).zip(arguments.iter().cloned()).collect();
            Rewrite::Call(Box::new(Call::Caveat { name: caveat.value.clone(), arguments }))
        }
        Expr::Name(name) if scope.attributes.contains(&name.value) => {
            parts.push(name.span.start);
            let flag = AttributeRef { holder: AttributeHolder::Object, name: name.value.clone() };
            Rewrite::Call(Box::new(Call::Flag(flag)))
        }
        Expr::Name(name) => {
            parts.push(name.span.start);
            Rewrite::Computed(name.value.clone())
        }
        Expr::Arrow { tupleset, target, kind } => {
            parts.push(tupleset.span.start);
            Rewrite::Arrow { tupleset: tupleset.value.clone(), target: target.clone(), kind: *kind }
        }
    }
}

// Compiles the parameters and expressions of caveats, and maps their errors to places in the text.

/// The caveat that `node` describes.
pub(super) fn compile_caveat(text: &str, node: &CaveatNode) -> Result<Arc<Caveat>, SchemaError> {
    let mut parameters = BTreeMap::new();
    for ParameterNode { name, type_text } in &node.parameters {
        let refused = |message: String| {
            SchemaError::parse(text, name.span.start, message).with_source(text, name.span.end, name.value.as_str())
        };
        let parameter_type = ParameterType::parse(type_text).map_err(|error| {
            refused(format!("parameter {} of caveat `{}`: {error}", quoted(&name.value), node.name))
        })?;
        match parameters.entry(name.value.clone()) {
            Entry::Vacant(free) => free.insert(parameter_type),
            Entry::Occupied(_) => {
                let message = format!("parameter {} of caveat `{}` is defined twice", quoted(&name.value), node.name);
                return Err(refused(message));
            }
        };
    }
    let expression = &text[node.expression.clone()];
    Caveat::compile(&node.name, &parameters, expression).map(Arc::new).map_err(|error| not_compiled(text, node, &error))
}

/// The error if the expression does not use a parameter: a schema with such a caveat cannot be written. SpiceDB finds
/// this only when it checks types.
pub(super) fn unused_parameter(text: &str, caveat: &Caveat, span: &Range<usize>) -> Option<SchemaError> {
    let parameter = caveat.unused_parameter()?;
    let message = format!("parameter {parameter} is never used: remove it or use it");
    let details = vec![("caveat_name", caveat.name().to_string()), ("parameter_name", parameter.to_owned())];
    Some(
        SchemaError::type_check(text, span.start, message).with_source(text, span.end, parameter).with_details(details),
    )
}

/// The error if the expression has an invalid pattern: a schema with such a caveat cannot be written. SpiceDB finds
/// this only at each evaluation.
pub(super) fn bad_pattern(text: &str, caveat: &Caveat, expression: &Range<usize>) -> Option<SchemaError> {
    let error = caveat.bad_pattern()?;
    let message = format!("the expression of caveat `{}` is not valid: {}", caveat.name(), error.message);
    let at = expression.start + error.offset.unwrap_or(0).min(expression.len());
    let details = vec![("caveat_name", caveat.name().to_string())];
    let error = SchemaError::type_check(text, at, message).with_details(details);
    Some(error.with_source(text, expression.end, &text[expression.clone()]))
}

fn not_compiled(text: &str, node: &CaveatNode, error: &CompileError) -> SchemaError {
    let Range { start, end } = node.expression;
    let message = format!("the expression of caveat `{}` is not valid: {}", node.name, error.message);
    let at = start + error.offset.unwrap_or(0).min(end - start);
    SchemaError::parse(text, at, message).with_source(text, end, &text[start..end])
}
