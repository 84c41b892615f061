//! Checks the layering of the modules inside the core crate: defines which module may import which, and extracts a
//! file's imports.

use crate::lexer::{Placed, Token, tokens};

/// The layers with their ranks. A module may import modules of lower rank.
const RANKS: [(&str, u32); 6] = [("engine", 5), ("graph", 4), ("schema", 3), ("store", 3), ("caveat", 2), ("model", 1)];

/// Modules that import no layer but the model, and that every layer above the model may import.
const LEAVES: [&str; 3] = ["enforcement", "mutant", "text_encoding"];

/// Whether code in module `from` may name module `to`; if not, why.
pub(crate) fn may_import(from: &str, to: &str) -> Result<(), String> {
    if from == to {
        return Ok(());
    }
    let rank = |module: &str| RANKS.iter().find(|(name, _)| *name == module).map(|(_, rank)| *rank);
    let is_leaf = |module: &str| LEAVES.contains(&module);
    for module in [from, to] {
        if rank(module).is_none() && !is_leaf(module) {
            return Err(format!("module {module} has no place among the layers; give it one in tests/tidy/layers.rs"));
        }
    }
    let allowed = match (is_leaf(from), is_leaf(to)) {
        (true, _) => is_leaf(to) || to == "model",
        (false, true) => from != "model",
        (false, false) => rank(from) > rank(to),
    };
    if allowed { Ok(()) } else { Err(format!("{from} imports {to}, which does not stand below it")) }
}

/// The module path of a file of the core: `src/core/a/b.rs` is `[a, b]`, `src/core/a/mod.rs` is `[a]`, and the root is empty.
pub(crate) fn module_path(file: &str) -> Vec<&str> {
    let mut path: Vec<&str> = file.trim_start_matches("src/core/").trim_end_matches(".rs").split('/').collect();
    if ["mod", "lib"].contains(&path[path.len() - 1]) {
        path.pop();
    }
    path
}

/// The top modules that `text`, the file of `module`, names by `crate::…` or by `super::…`, each with its line.
pub(crate) fn imported_modules(module: &[&str], text: &str) -> Vec<(usize, String)> {
    let tokens = tokens(text);
    let mut found = Vec::new();
    let mut braces: Vec<bool> = Vec::new(); // For each open brace, whether it opened a module inside the file.
    let mut at = 0;
    while at < tokens.len() {
        match tokens[at].token {
            Token::Mark('{') => braces.push(opens_module(&tokens, at)),
            Token::Mark('}') => _ = braces.pop(),
            Token::Word("crate") => heads(&tokens, at + 1, &mut found),
            Token::Word("super") => {
                let depth = module.len() + braces.iter().filter(|inner| **inner).count();
                let climbs = tokens[at..].chunks(2).take_while(|pair| is_super(pair)).count();
                at += 2 * climbs.max(1) - 1;
                if climbs == depth {
                    heads(&tokens, at, &mut found);
                }
            }
            Token::Word(_) | Token::Colons | Token::Mark(_) => {}
        }
        at += 1;
    }
    found
}

fn is_super(pair: &[Placed<'_>]) -> bool {
    matches!(pair, [Placed { token: Token::Word("super"), .. }, Placed { token: Token::Colons, .. }])
}

fn opens_module(tokens: &[Placed<'_>], brace: usize) -> bool {
    brace >= 2 && tokens[brace - 2].token == Token::Word("mod")
}

/// The first words of the path or group of paths that follows the `::` at `at`.
fn heads(tokens: &[Placed<'_>], at: usize, found: &mut Vec<(usize, String)>) {
    let Some([Placed { token: Token::Colons, .. }, first, ..]) = tokens.get(at..) else { return };
    match first.token {
        Token::Word(word) => found.push((first.line, word.to_owned())),
        Token::Mark('{') => group_heads(&tokens[at + 2..], found),
        Token::Mark(_) | Token::Colons => {}
    }
}

/// The first words of the paths in a group whose opening brace has been passed.
fn group_heads(tokens: &[Placed<'_>], found: &mut Vec<(usize, String)>) {
    let mut depth = 0;
    let mut at_head = true;
    for placed in tokens {
        match placed.token {
            Token::Mark('{') => depth += 1,
            Token::Mark('}') if depth == 0 => return,
            Token::Mark('}') => depth -= 1,
            Token::Mark(',') if depth == 0 => at_head = true,
            Token::Word(word) if at_head => {
                found.push((placed.line, word.to_owned()));
                at_head = false;
            }
            Token::Word(_) | Token::Colons | Token::Mark(_) => {}
        }
    }
}

#[test]
fn files_know_their_module() {
    assert_eq!(module_path("src/core/engine/expand.rs"), ["engine", "expand"]);
    assert_eq!(module_path("src/core/model/mod.rs"), ["model"]);
    assert!(module_path("src/core/lib.rs").is_empty());
}

#[test]
fn layers_descend_and_leaves_stay_leaves() {
    for (from, to) in [
        ("engine", "schema"),
        ("store", "model"),
        ("schema", "text_encoding"),
        ("enforcement", "model"),
        ("store", "store"),
    ] {
        assert_eq!(may_import(from, to), Ok(()), "{from} → {to}");
    }
    for (from, to) in [
        ("graph", "engine"),
        ("schema", "store"),
        ("store", "schema"),
        ("model", "enforcement"),
        ("enforcement", "store"),
        ("engine", "somewhere"),
    ] {
        assert!(may_import(from, to).is_err(), "{from} → {to}");
    }
}

#[test]
fn imports_are_read_in_all_their_shapes() {
    let names = |module: &[&str], text| -> Vec<String> {
        imported_modules(module, text).into_iter().map(|(_, to)| to).collect()
    };
    let file = ["raft", "log"];
    assert_eq!(names(&file, "use crate::model::Tuple;"), ["model"]);
    assert_eq!(
        names(&file, "use crate::{model::{Tuple, Error}, store::ReadView as V, wire};"),
        ["model", "store", "wire"]
    );
    assert_eq!(names(&file, "fn f(x: crate::engine::Plan) {}"), ["engine"]);
    assert_eq!(names(&file, "use super::super::engine::Plan;"), ["engine"]);
    assert_eq!(names(&file, "use super::engine::Plan;"), [""; 0]);
    assert_eq!(names(&file, "mod tests { use super::super::log_store; }"), [""; 0]);
    assert_eq!(names(&file, "mod tests { use super::super::super::engine; }"), ["engine"]);
    assert_eq!(names(&["raft"], "use super::{engine, model};"), ["engine", "model"]);
    assert_eq!(names(&file, "// crate::engine\nlet s = \"crate::engine\";"), [""; 0]);
    assert_eq!(names(&file, "pub(crate) fn f(super_: u8) {}"), [""; 0]);
}
