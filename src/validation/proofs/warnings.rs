//! Collects all warnings about a schema: those that need no proof, and those that the prover finds within a small
//! budget. Drops the warnings that a comment silences.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use quorate_core::model::{Language, limits};
use quorate_core::schema::{ArrowKind, MAX_WARNINGS, Rewrite, SchemaPart};
use quorate_prover::{Budget, Finding, FindingKind, Findings};

use crate::files::{folder_of, read_named};
use crate::loaded_schema::LoadedSchema;
use crate::{Environment, ValidationProblem};

/// In a comment, it silences the warnings of its line; in a line that has nothing else, those of the next one.
const SILENCER: &str = "quorate-ignore-warning";

/// The warnings, by file and line. `validated` is the file that has or names the schema, with its text.
pub(crate) fn warnings(
    environment: &Environment<'_>,
    loaded: &LoadedSchema,
    validated: (&Path, &str),
) -> Vec<ValidationProblem> {
    let mut warnings = loaded.warnings_of_text();
    let is_text_cut = warnings.len() >= MAX_WARNINGS;
    let Findings { found, is_complete } =
        quorate_prover::findings(&loaded.schema, &Budget::for_warnings().on_behalf_of(environment.proofs()));
    let described = found.iter().map(|finding| {
        let part = SchemaPart { definition: &finding.object_type, member: &finding.permission, leaf: finding.leaf };
        (part, message(finding, loaded.language()))
    });
    warnings.extend(loaded.locate(described.collect()));
    drop_silenced(environment, validated, &mut warnings);
    let is_cut = is_text_cut || warnings.len() > MAX_WARNINGS;
    warnings.truncate(MAX_WARNINGS);
    // Of several at one place, that of the text says more: an arrow that finds nobody also never matters.
    warnings.sort_by(|a, b| (&a.file, a.line, a.column).cmp(&(&b.file, b.line, b.column)));
    warnings.dedup_by(|a, b| (&a.file, a.line, a.column) == (&b.file, b.line, b.column));
    if is_cut {
        warnings.push(ValidationProblem::whole("there are more warnings; correct or silence these to see them"));
    } else if !is_complete {
        warnings.push(ValidationProblem::whole("the schema is too large to look at all its permissions for warnings"));
    }
    warnings
}

/// Removes the warnings that a comment silences.
pub(crate) fn drop_silenced(
    environment: &Environment<'_>,
    validated: (&Path, &str),
    warnings: &mut Vec<ValidationProblem>,
) {
    let mut silenced = HashMap::new();
    warnings.retain(|warning| {
        let lines = silenced
            .entry(warning.file.clone())
            .or_insert_with_key(|file| silenced_lines(environment, validated, file));
        warning.line.is_none_or(|line| !lines.contains(&line))
    });
}

/// The numbers of the lines of `file` whose warnings are not wanted.
fn silenced_lines(environment: &Environment<'_>, (path, text): (&Path, &str), file: &Option<PathBuf>) -> Vec<usize> {
    let other = file.as_deref().filter(|file| *file != path).map(|file| {
        let name = file.strip_prefix(folder_of(path)).unwrap_or(file).to_string_lossy();
        read_named(environment.files, folder_of(path), &name, limits::SCHEMA_BYTES).unwrap_or_default()
    });
    let silenced = |(number, line): (usize, &str)| {
        let (code, _) = line.split_once(SILENCER)?;
        Some(number + usize::from(code.chars().all(|it| it.is_whitespace() || "/*#".contains(it))))
    };
    (1..).zip(other.as_deref().unwrap_or(text).lines()).filter_map(silenced).collect()
}

fn message(Finding { object_type, permission, leaf: _, kind }: &Finding, language: Language) -> String {
    let name = format!("{object_type}#{permission}");
    match kind {
        FindingKind::NobodyCanHave => format!("nobody can have `{name}`, whatever is stored; correct its expression"),
        FindingKind::OperandNeverMatters(operand) => format!(
            "`{:.200}` in `{name}` never matters: without it, the same subjects have that, whatever is stored; remove it, or \
             correct the expression",
            operand.to_text(language)
        ),
        FindingKind::ArrowIgnoresSubject { tupleset, target, subject_type, by_wildcard } => {
            let arrow = Rewrite::Arrow { tupleset: tupleset.clone(), target: target.clone(), kind: ArrowKind::Any };
            let advice = if *by_wildcard {
                format!("give each such `{subject_type}` the relationship to itself, and not to `{subject_type}:*`")
            } else {
                format!("intersect `{tupleset}` with a condition on `subject.NAME`")
            };
            format!(
                "`{}` in `{name}` does not depend on who asks: once a `{subject_type}` in `{tupleset}` has `{target}`, it holds \
                 for everybody, strangers too; to test whoever asks, {advice}",
                arrow.to_text(language)
            )
        }
    }
}
