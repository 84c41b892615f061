//! Parses an OpenFGA test file (YAML with a model, tuples and tests) into data with line numbers, without evaluating
//! it.

use std::collections::HashSet;
use std::path::Path;
use std::rc::Rc;

use quorate_core::caveat::CaveatContext;
use quorate_core::model::{ObjectRef, RelationName, SubjectRef, TypeName};
use quorate_core::schema::SchemaError;
use quorate_core::schema::openfga::Model;

use super::model_file;
use super::tuples::{self, LocatedTuple, context, in_node, object, relation_name, subject, unknown};
use crate::files::folder_of;
use crate::loaded_schema::{LoadedSchema, ModelLocation};
use crate::proofs::Claims;
use crate::yaml::{self, Node, Text};
use crate::{Environment, ValidationProblem};

/// The content of a file with tests.
#[derive(Debug)]
pub(super) struct TestFile {
    pub(super) name: Option<String>,
    pub(super) model: LoadedSchema,
    /// The tuples that all tests share.
    pub(super) tuples: Vec<LocatedTuple>,
    pub(super) tests: Vec<Test>,
    pub(super) claims: Claims,
}

#[derive(Debug, Default)]
pub(super) struct Test {
    pub(super) name: String,
    pub(super) tuples: Vec<LocatedTuple>,
    pub(super) checks: Vec<Checks>,
    pub(super) lists: Vec<LookupTest>,
}

/// Checks of each user with each object and each relation. A short text can stand for many, so they are not listed.
#[derive(Debug)]
pub(super) struct Checks {
    pub(super) users: Vec<SubjectRef>,
    pub(super) objects: Vec<ObjectRef>,
    pub(super) context: CaveatContext,
    /// The line, the relation and the expected answer.
    pub(super) assertions: Vec<(usize, RelationName, bool)>,
    /// One for each expectation that is left empty.
    pub(super) warnings: Vec<ValidationProblem>,
}

impl Checks {
    pub(super) fn count(&self) -> usize {
        self.users.len().saturating_mul(self.objects.len()).saturating_mul(self.assertions.len())
    }
}

/// A lookup with its expected results.
#[derive(Debug, Clone)]
pub(super) struct LookupTest {
    pub(super) line: usize,
    pub(super) asked: LookupQuery,
    pub(super) relation: RelationName,
    pub(super) context: Rc<CaveatContext>,
    pub(super) expected: Vec<String>,
}

#[derive(Debug, Clone)]
pub(super) enum LookupQuery {
    /// The objects of a type on which a user has the relation.
    Objects { user: SubjectRef, object_type: TypeName },
    /// The users of a type that have the relation on an object.
    Users { object: ObjectRef, user_type: TypeName, user_relation: Option<RelationName> },
}

impl TestFile {
    /// Parses `text`, the content of `path`, and loads the files that it names.
    pub(super) fn parse(environment: &Environment<'_>, path: &Path, text: &str) -> Result<Self, ValidationProblem> {
        let directory = folder_of(path);
        yaml::read(text, |root| {
            const NAMES: &str =
                "name, model, model_file, tuples, tuple_file, tuple_files, tests, invariants, assumptions";
            let mut store = None;
            let mut inline = None;
            let mut named = None;
            let mut tuples = Vec::new();
            let mut tests = Vec::new();
            let mut claims = Claims::default();
            for (name, node) in root.members("a file of tests")? {
                match name.text.as_str() {
                    "name" => store = node.text("name").ok().map(|name| name.text).filter(|name| !name.is_empty()),
                    "model" => inline = Some(node).filter(|node| !node.is_null()),
                    "model_file" => named = Some(node).filter(|node| !node.is_null()),
                    "invariants" => claims.invariants = Claims::list(node, "invariants")?,
                    "assumptions" => claims.assumptions = Claims::list(node, "assumptions")?,
                    "tests" => {
                        tests = node
                            .list("tests")?
                            .into_iter()
                            .map(|it| test(environment, it, directory))
                            .collect::<Result<_, _>>()?
                    }
                    other if !written(environment, other, node, directory, &mut tuples)? => {
                        return Err(unknown(&name, other, NAMES));
                    }
                    _ => {}
                }
            }
            let model = match (inline, named) {
                (Some(node), _) => inline_schema(node, text)?,
                (None, Some(node)) => {
                    let Text { line, text: file } = node.text("model_file")?;
                    let refuse = |problem: ValidationProblem| match problem.file {
                        None => ValidationProblem::at_line(line, format!("model_file {file:?}: {}", problem.message)),
                        Some(_) => problem,
                    };
                    let (model, path) = model_file::load(environment.files, directory, &file).map_err(refuse)?;
                    let schema = model_file::compile(&model, &path).map_err(|problem| problem.in_file(&path))?;
                    LoadedSchema::from_model(schema, model, ModelLocation::File(path))
                }
                (None, None) => {
                    return Err(ValidationProblem::whole("there is no model; give `model` or `model_file`"));
                }
            };
            // As in `fga`, tuple files may repeat each other.
            let mut seen = HashSet::new();
            let kept: Vec<bool> = tuples.iter().map(|it| seen.insert(&it.tuple) || it.file.is_none()).collect();
            let tuples = tuples.into_iter().zip(kept).filter_map(|(it, is_kept)| is_kept.then_some(it)).collect();
            Ok(Self { name: store, model, tuples, tests, claims })
        })
    }
}

/// Compiles a model that is in the file itself.
fn inline_schema(node: Node<'_>, file: &str) -> Result<LoadedSchema, ValidationProblem> {
    let Text { line, text } = node.text("model")?;
    // YAML indents and folds the text, so search for the line with its first word.
    let first = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().trim();
    let before = text.lines().take_while(|line| line.trim().is_empty()).count();
    let found = file.lines().skip(line.saturating_sub(1)).take(1_000).position(|line| line.trim() == first);
    let first_line = found.map_or(line, |location| (line + location).saturating_sub(before));
    let location = ModelLocation::Inline { first_line, last_line: node.end_line().saturating_sub(1).max(line) };
    let at = |error: &SchemaError| location.problem(None, error.start, &error.message);
    let model = Model::read(&text).map_err(|error| at(&error))?;
    let schema = model.compile_new().map_err(|error| at(&error.error))?;
    Ok(LoadedSchema::from_model(schema, model, location))
}

/// Adds the tuples in `node` if `name` is one of the names for tuples. Returns whether it is.
fn written(
    environment: &Environment<'_>,
    name: &str,
    node: Node<'_>,
    directory: &Path,
    found: &mut Vec<LocatedTuple>,
) -> Result<bool, ValidationProblem> {
    match name {
        _ if node.is_null() => return Ok(["tuples", "tuple_file", "tuple_files"].contains(&name)),
        "tuples" => found.extend(tuples::list(node)?),
        "tuple_file" => found.extend(tuples::load(environment, directory, &node.text(name)?)?),
        "tuple_files" => {
            for file in node.list(name)? {
                found.extend(tuples::load(environment, directory, &file.text("the name of a file")?)?);
            }
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn test(environment: &Environment<'_>, node: Node<'_>, directory: &Path) -> Result<Test, ValidationProblem> {
    const NAMES: &str = "name, description, tuples, tuple_file, tuple_files, check, list_objects, list_users";
    let mut test = Test::default();
    for (name, node) in node.members("a test")? {
        match name.text.as_str() {
            "name" => test.name = node.text("the name of a test")?.text,
            "description" => {}
            "check" => {
                for item in node.list("check")? {
                    test.checks.push(checks(item)?);
                }
            }
            "list_objects" => {
                for item in node.list("list_objects")? {
                    list_objects(item, &mut test.lists)?;
                }
            }
            "list_users" => {
                for item in node.list("list_users")? {
                    list_users(item, &mut test.lists)?;
                }
            }
            other if !written(environment, other, node, directory, &mut test.tuples)? => {
                return Err(unknown(&name, other, NAMES));
            }
            _ => {}
        }
    }
    Ok(test)
}

/// The maximum number of checks in one item, which combines each user with each object and each relation.
const MAX_CHECKS: usize = 100_000;

fn checks(item: Node<'_>) -> Result<Checks, ValidationProblem> {
    const NAMES: &str = "user, users, object, objects, context, assertions";
    let mut users = Vec::new();
    let mut objects = Vec::new();
    let mut values = CaveatContext::new();
    let mut assertions = Vec::new();
    let mut warnings = Vec::new();
    for (name, node) in item.members("a check")? {
        match name.text.as_str() {
            "user" => users.push(in_node(node, "user", subject)?),
            "users" => {
                for node in node.list("users")? {
                    users.push(in_node(node, "a user", subject)?);
                }
            }
            "object" => objects.push(in_node(node, "object", object)?),
            "objects" => {
                for node in node.list("objects")? {
                    objects.push(in_node(node, "an object", object)?);
                }
            }
            "context" => values = context(node)?,
            "assertions" => {
                for (relation, node) in node.members("assertions")? {
                    let name =
                        relation_name(&relation.text).map_err(|why| ValidationProblem::at_line(relation.line, why))?;
                    if node.is_null() {
                        let message = format!("nothing is expected of `{name}`, which counts as false, as in `fga`");
                        warnings.push(ValidationProblem::at_line(relation.line, message));
                    }
                    assertions.push((relation.line, name, !node.is_null() && node.boolean("what is expected")?));
                }
            }
            other => return Err(unknown(&name, other, NAMES)),
        }
    }
    if users.is_empty() || objects.is_empty() {
        return Err(item.problem("a check has a `user` and an `object`, or lists of them: `users` and `objects`"));
    }
    let checks = Checks { users, objects, context: values, assertions, warnings };
    if checks.count() > MAX_CHECKS {
        return Err(item.problem(format!("this is more than {MAX_CHECKS} checks at once")));
    }
    Ok(checks)
}

fn type_name(text: &str) -> Result<TypeName, String> {
    TypeName::kept(text).map_err(|error| error.to_string())
}

fn texts(node: Node<'_>, what: &str) -> Result<Vec<String>, ValidationProblem> {
    node.list(what)?.into_iter().map(|item| Ok(item.text("what is expected")?.text)).collect()
}

fn list_objects(item: Node<'_>, found: &mut Vec<LookupTest>) -> Result<(), ValidationProblem> {
    const NAMES: &str = "user, type, context, assertions";
    let mut user = None;
    let mut object_type = None;
    let mut values = CaveatContext::new();
    let mut assertions = Vec::new();
    for (name, node) in item.members("a list of objects")? {
        match name.text.as_str() {
            "user" => user = Some(in_node(node, "user", subject)?),
            "type" => object_type = Some(in_node(node, "type", type_name)?),
            "context" => values = context(node)?,
            "assertions" => assertions = node.members("assertions")?,
            other => return Err(unknown(&name, other, NAMES)),
        }
    }
    let (Some(user), Some(object_type)) = (user, object_type) else {
        return Err(item.problem("a list of objects has a `user` and a `type`"));
    };
    let values = Rc::new(values);
    for (relation, node) in assertions {
        let asked = LookupQuery::Objects { user: user.clone(), object_type: object_type.clone() };
        let expected = texts(node, &relation.text)?;
        found.push(list(relation, asked, &values, expected)?);
    }
    Ok(())
}

fn list_users(item: Node<'_>, found: &mut Vec<LookupTest>) -> Result<(), ValidationProblem> {
    const NAMES: &str = "object, user_filter, context, assertions";
    let mut resource = None;
    let mut filters = Vec::new();
    let mut values = CaveatContext::new();
    let mut assertions = Vec::new();
    for (name, node) in item.members("a list of users")? {
        match name.text.as_str() {
            "object" => resource = Some(in_node(node, "object", object)?),
            "user_filter" => filters = node.list("user_filter")?,
            "context" => values = context(node)?,
            "assertions" => assertions = node.members("assertions")?,
            other => return Err(unknown(&name, other, NAMES)),
        }
    }
    let (Some(object), [filter]) = (resource, filters.as_slice()) else {
        return Err(item.problem("a list of users has an `object`, and one `user_filter`"));
    };
    let mut user_type = None;
    let mut user_relation = None;
    for (name, node) in filter.members("user_filter")? {
        match name.text.as_str() {
            "type" => user_type = Some(in_node(node, "type", type_name)?),
            "relation" if node.is_null() => {}
            "relation" => user_relation = Some(in_node(node, "relation", relation_name)?),
            other => return Err(unknown(&name, other, "type, relation")),
        }
    }
    let user_type = user_type.ok_or_else(|| filter.problem("a `user_filter` has a `type`"))?;
    let values = Rc::new(values);
    for (relation, node) in assertions {
        let mut expected = Vec::new();
        for (name, node) in node.members(&relation.text)? {
            match name.text.as_str() {
                "users" => expected = texts(node, "users")?,
                other => return Err(unknown(&name, other, "users")),
            }
        }
        let user_type = user_type.clone();
        let user_relation = user_relation.clone();
        let asked = LookupQuery::Users { object: object.clone(), user_type, user_relation };
        found.push(list(relation, asked, &values, expected)?);
    }
    Ok(())
}

fn list(
    relation: Text,
    asked: LookupQuery,
    context: &Rc<CaveatContext>,
    expected: Vec<String>,
) -> Result<LookupTest, ValidationProblem> {
    let Text { line, text } = relation;
    let relation = relation_name(&text).map_err(|why| ValidationProblem::at_line(line, why))?;
    Ok(LookupTest { line, asked, relation, context: Rc::clone(context), expected })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SentFiles;

    #[test]
    fn tuple_files_may_repeat_each_other() {
        let tuple = "- {user: 'user:a', relation: r, object: 'doc:1'}";
        let files = SentFiles::from_files(&[("a.yaml", tuple), ("b.yaml", tuple), ("empty.yaml", "# later\n")]);
        let parse = |tuples: &str| {
            let model =
                "model: |\n  model\n    schema 1.1\n  type user\n  type doc\n    relations\n      define r: [user]\n";
            TestFile::parse(
                &Environment::from_files(&files),
                Path::new("store.fga.yaml"),
                &format!("{model}{tuples}\n"),
            )
        };
        let count = |tuples: &str| parse(tuples).expect(tuples).tuples.len();
        assert_eq!((count("tuple_files: [a.yaml, ./b.yaml]"), count(&format!("tuples:\n{tuple}\n{tuple}"))), (1, 2));
        let problem = parse("tuple_file: empty.yaml").expect_err("it has none");
        assert!(problem.line == Some(8) && problem.message.contains("there are no tuples in it"), "{problem:?}");
    }

    /// Fuzz test: the line of every problem is inside the file.
    #[test]
    fn a_file_of_tests_is_read_or_refused() {
        bolero::check!().for_each(|bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes);
            if let Err(problem) =
                TestFile::parse(&Environment::from_files(&SentFiles::default()), Path::new("store.fga.yaml"), &text)
            {
                let lines = text.split(['\n', '\r']).count() + 1;
                assert!(problem.line.is_none_or(|line| (1..=lines).contains(&line)), "{problem:?}");
            }
        });
    }
}
