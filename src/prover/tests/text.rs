//! Writes the generated schemas and claims (invariants and assumptions) of the prover's tests as text, so that each
//! passes through a real parser, and a failing case can be pasted into a file.

use quorate_core::caveat::Caveat;
use quorate_core::model::Language;
use quorate_core::schema::{self, Call, Definition, Implication, Member, Relation, Rewrite, Schema, SchemaError};

pub(super) fn language(schema: &Schema) -> Language {
    if schema.outline.is_model { Language::Openfga } else { Language::Spicedb }
}

/// The schema that the text of `schema` is read as.
pub(super) fn reread(schema: &Schema) -> Result<Schema, SchemaError> {
    schema::read(language(schema), &schema_text(schema))
}

pub(super) fn schema_text(schema: &Schema) -> String {
    let language = language(schema);
    let head = match language {
        Language::Openfga => "model\n  schema 1.1\n",
        Language::Spicedb if schema.outline.uses_attributes => "use attributes\nuse expiration\nuse self\n",
        Language::Spicedb => "use expiration\nuse self\n",
    };
    let definitions = schema.definitions.values().filter(|it| !schema.is_value_type(it.name.as_str()));
    let definitions = definitions.map(|it| definition_text(it, language));
    let caveats = schema.caveats.values().map(|it| caveat_text(it, language));
    [head.to_owned()].into_iter().chain(definitions).chain(caveats).collect()
}

pub(super) fn claim_text(claim: &Implication, language: Language) -> String {
    format!("{}: {} => {}", claim.object_type, claim.premise.to_text(language), claim.conclusion.to_text(language))
}

fn definition_text(definition: &Definition, language: Language) -> String {
    let line = |(name, member): (_, &Member)| match (language, member) {
        (Language::Spicedb, Member::Relation(Relation { attribute: Some(of), default, .. })) => {
            let default = default.as_ref().map(|it| format!(" = {it}")).unwrap_or_default();
            format!("    attribute {name}: {of}{default}\n")
        }
        (Language::Spicedb, Member::Relation(it)) => format!("    relation {name}: {}\n", kinds(it, " | ")),
        (Language::Spicedb, Member::Permission(it)) => {
            format!("    permission {name} = {}\n", in_order_of_parameters(&it.rewrite).to_text(language))
        }
        (Language::Openfga, Member::Relation(it)) => format!("    define {name}: [{}]\n", kinds(it, ", ")),
        (Language::Openfga, Member::Permission(it)) => {
            let written = it.written.as_ref().map(|it| kinds(it, ", ")).unwrap_or_default();
            format!("    define {name}: {}\n", it.rewrite.to_text(language).replace('…', &written))
        }
    };
    let lines: String = definition.members.iter().map(line).collect();
    match language {
        Language::Spicedb => format!("definition {} {{\n{lines}}}\n", definition.name),
        Language::Openfga if lines.is_empty() => format!("type {}\n", definition.name),
        Language::Openfga => format!("type {}\n  relations\n{lines}", definition.name),
    }
}

fn kinds(relation: &Relation, separator: &str) -> String {
    relation.allowed.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

/// A compiled caveat has its parameters in the order of their names, so its calls must follow that order.
fn in_order_of_parameters(rewrite: &Rewrite) -> Rewrite {
    let mut rewrite = rewrite.clone();
    let mut open = vec![&mut rewrite];
    while let Some(next) = open.pop() {
        if let Rewrite::Call(call) = next {
            if let Call::Caveat { arguments, .. } = call.as_mut() {
                arguments.sort_by(|one, other| one.0.cmp(&other.0));
            }
        } else {
            open.extend(super::changes::operands_mut(next));
        }
    }
    rewrite
}

fn caveat_text(caveat: &Caveat, language: Language) -> String {
    let (keyword, separator) = match language {
        Language::Spicedb => ("caveat", " "),
        Language::Openfga => ("condition", ": "),
    };
    let parameters: Vec<String> =
        caveat.parameters().iter().map(|(name, of)| format!("{name}{separator}{of}")).collect();
    format!("{keyword} {}({}) {{\n  {}\n}}\n", caveat.name(), parameters.join(", "), caveat.expression().trim())
}
