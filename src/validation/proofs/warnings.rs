//! All warnings about a schema: those that its text shows, and those that the prover finds within a small budget.

use quorate_core::model::Language;
use quorate_core::schema::{ArrowKind, MAX_WARNINGS, Rewrite, SchemaPart};
use quorate_prover::{Budget, Finding, FindingKind};

use crate::loaded_schema::LoadedSchema;
use crate::{Environment, ValidationProblem};

/// The warnings, by file and line.
pub(crate) fn warnings(environment: &Environment<'_>, loaded: &LoadedSchema) -> Vec<ValidationProblem> {
    let mut warnings = loaded.warnings_of_text();
    let mut findings =
        quorate_prover::findings(&loaded.schema, &Budget::for_warnings().on_behalf_of(environment.proofs()));
    findings.truncate(MAX_WARNINGS.saturating_sub(warnings.len()));
    let described = findings.iter().map(|finding| {
        let part = SchemaPart { definition: &finding.object_type, member: &finding.permission, leaf: finding.leaf };
        (part, message(finding, loaded.language()))
    });
    warnings.extend(loaded.locate(described.collect()));
    // Of several at one place, that of the text says more: an arrow that finds nobody also never matters.
    warnings.sort_by(|a, b| (&a.file, a.line, a.column).cmp(&(&b.file, b.line, b.column)));
    warnings.dedup_by(|a, b| (&a.file, a.line, a.column) == (&b.file, b.line, b.column));
    warnings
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
