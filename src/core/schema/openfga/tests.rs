//! Shared helpers for the tests of parsing, validating and writing OpenFGA models.

use super::Model;
use crate::schema::{Member, Rewrite, Schema};

mod hostile;
mod reading;
mod refusals;
mod writing;

fn model(text: &str) -> Model {
    Model::read(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn schema(text: &str) -> Schema {
    super::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// A model in which `top` of type `doc` has the given definition, and `aaa` to `ddd` can be written.
fn with_definition(definition: &str) -> String {
    let relations = ["aaa", "bbb", "ccc", "ddd"].map(|name| format!("    define {name}: [user, doc]\n"));
    let relations = relations.concat();
    format!("model\n  schema 1.1\ntype user\ntype doc\n  relations\n{relations}    define top: {definition}\n")
}

/// The rewrite of `top`, with every operator in parentheses.
fn top(text: &str) -> String {
    match schema(text).member("doc", "top") {
        Some(Member::Permission(permission)) => shown(&permission.rewrite),
        other => panic!("{text}: {other:?}"),
    }
}

fn shown(rewrite: &Rewrite) -> String {
    let joined = |operands: &[Rewrite], operator: &str| {
        format!("({})", operands.iter().map(shown).collect::<Vec<_>>().join(operator))
    };
    match rewrite {
        Rewrite::Nil | Rewrite::Itself | Rewrite::Call(_) => panic!("this language has no words for {rewrite:?}"),
        Rewrite::Written => "this".to_owned(),
        Rewrite::Computed(name) => name.to_string(),
        Rewrite::Arrow { tupleset, target, kind: _ } => format!("{target} from {tupleset}"),
        Rewrite::Union(operands) => joined(operands, " or "),
        Rewrite::Intersection(operands) => joined(operands, " and "),
        Rewrite::Exclusion(base, removed) => format!("({} but not {})", shown(base), shown(removed)),
    }
}
