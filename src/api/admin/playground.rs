//! Handles `ValidateFiles` of `quorate.v1.SchemaPlanService`, with which the console's playground validates a schema
//! and its tests, and converts the report to messages.

use quorate_convert::from_explanation;
use quorate_core::model::{Decision, Language, limits};
use quorate_core::text_encoding::ellipsize;
use quorate_service::Services;
use quorate_validation::{
    ClaimVerdict, ComparedMember, Counterexample, Counts, ExplainedCheck, InvariantVerdict, Presence, Queries, Report,
    SchemaComparison, Sections, SentFiles, ValidationProblem,
};
use quorate_wire::quorate::v1 as wire;
use tonic::{Request, Response, Status};

use crate::authzed::cluster_call;
use crate::to_status;

/// The maximum number of characters in a message, which may list all members of a relation.
const MESSAGE_CHARS: usize = 2_000;

pub(super) async fn validate(
    services: &Services,
    request: Request<wire::ValidateFilesRequest>,
) -> Result<Response<wire::ValidateFilesResponse>, Status> {
    // No store is read, so it works without a majority too.
    let call = cluster_call(services, &request);
    let wire::ValidateFilesRequest { files, split, check, compare_with } = request.into_inner();
    let first = files.first().map(|file| file.name.clone()).unwrap_or_default();
    let files = SentFiles(files.into_iter().map(|file| (file.name, file.text)).collect());
    let answer = if split {
        match services.playground.split_file(call, files).await.map_err(to_status)? {
            Ok(sections) => {
                wire::ValidateFilesResponse { sections: Some(from_sections(sections)), ..Default::default() }
            }
            Err(problem) => from_report(problem.into(), &first),
        }
    } else {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let queries = Queries { check: given(check), compare_with: given(compare_with) };
        from_report(services.playground.validate_files(call, files, queries).await.map_err(to_status)?, &first)
    };
    Ok(Response::new(answer))
}

/// The answer about the file named `file`.
fn from_report(report: Report, file: &str) -> wire::ValidateFilesResponse {
    let Report { problems, warnings, counts, invariants, assumptions, check, comparison } = report;
    let from_invariant = |InvariantVerdict { line, text, verdict }| wire::JudgedInvariant {
        file: file.to_owned(),
        line: short(line),
        text: ellipsize(&text, MESSAGE_CHARS),
        judgement: Some(from_verdict(verdict)),
    };
    let assertions = match counts {
        None | Some(Counts::Schema { .. }) => 0,
        Some(Counts::Validation { assertions, expectations }) => assertions + expectations,
        Some(Counts::Tests { tests: _, checks, lists }) => checks + lists,
    };
    wire::ValidateFilesResponse {
        problem_count: short(problems.len()),
        problems: problems.into_iter().take(limits::VALIDATION_PROBLEMS).map(from_problem).collect(),
        warnings: warnings.into_iter().map(from_problem).collect(),
        evaluated: counts.is_some(),
        assertions: short(assertions),
        sections: None,
        check: check.map(from_check),
        comparison: comparison.map(from_comparison),
        invariants: invariants.into_iter().take(limits::VALIDATION_PROBLEMS).map(from_invariant).collect(),
        assumptions: short(assumptions),
    }
}

fn from_problem(ValidationProblem { line, column, message, file, evidence }: ValidationProblem) -> wire::FileProblem {
    let evidence = *evidence.unwrap_or_default();
    wire::FileProblem {
        file: file.unwrap_or_default().display().to_string(),
        line: line.map_or(0, short),
        column: column.map_or(0, short),
        message: ellipsize(&message, MESSAGE_CHARS),
        relationships: evidence.relationships,
        check: evidence.check.unwrap_or_default(),
    }
}

/// All data of the explanation came with the request, so there is nothing to redact for any key.
fn from_check(check: Result<ExplainedCheck, ValidationProblem>) -> wire::FileCheck {
    match check {
        Ok(ExplainedCheck { subject, decision, explanation, duration }) => wire::FileCheck {
            explanation: Some(from_explanation(&explanation, &subject, duration)),
            missing: match decision {
                Decision::Conditional { missing } => missing,
                Decision::Allowed | Decision::Denied => Vec::new(),
            },
            error: String::new(),
        },
        Err(problem) => wire::FileCheck { error: ellipsize(&problem.message, MESSAGE_CHARS), ..Default::default() },
    }
}

fn from_comparison(comparison: Result<SchemaComparison, ValidationProblem>) -> wire::SchemaComparison {
    let members = match comparison {
        Ok(comparison) => comparison.members,
        Err(problem) => {
            return wire::SchemaComparison { error: ellipsize(&problem.message, MESSAGE_CHARS), ..Default::default() };
        }
    };
    let mut answer = wire::SchemaComparison::default();
    for member in members {
        match member.presence {
            Presence::Added => answer.added.push(member.full_name()),
            Presence::Removed => answer.removed.push(member.full_name()),
            Presence::Kept if member.is_same() => answer.same += u32::from(!member.is_relation),
            Presence::Kept => {
                answer.permission_count += 1;
                if answer.permissions.len() < limits::VALIDATION_PROBLEMS {
                    answer.permissions.push(from_member(member));
                }
            }
        }
    }
    answer
}

fn from_member(member: ComparedMember) -> wire::ComparedPermission {
    wire::ComparedPermission {
        definition: member.object_type.to_string(),
        name: member.name.to_string(),
        is_relation: member.is_relation,
        gains: Some(from_verdict(member.gains)),
        losses: Some(from_verdict(member.losses)),
    }
}

fn from_verdict(verdict: ClaimVerdict) -> wire::Judgement {
    let of_kind = |kind: wire::JudgementKind| wire::Judgement { kind: kind.into(), ..Default::default() };
    match verdict {
        ClaimVerdict::Proved => of_kind(wire::JudgementKind::Proved),
        ClaimVerdict::Example(example) => {
            wire::Judgement { example: Some(from_example(&example)), ..of_kind(wire::JudgementKind::Example) }
        }
        ClaimVerdict::Bounded { objects_per_type, untried_values: _ } => {
            wire::Judgement { objects_per_type: short(objects_per_type), ..of_kind(wire::JudgementKind::Bounded) }
        }
        ClaimVerdict::Undecided { reason, message } => {
            wire::Judgement { reason: reason.to_owned(), message, ..of_kind(wire::JudgementKind::NotJudged) }
        }
    }
}

fn from_example(example: &Counterexample) -> wire::Counterexample {
    wire::Counterexample {
        resource: example.resource.to_string(),
        subject: example.subject.to_string(),
        relationships: example.relationships(),
        context: example.context().unwrap_or_default(),
        allowed: example.checks(true),
        denied: example.checks(false),
        unaccepted: example.unaccepted.clone(),
        only_unaccepted_usersets: example.only_unaccepted_usersets,
        open_for_objects: example.open_for_objects,
        after_deletions: example.after_deletions,
    }
}

fn from_sections(
    Sections { language, schema, schema_file, relationships, assertions }: Sections,
) -> wire::FileSections {
    wire::FileSections { openfga: language == Language::Openfga, schema, schema_file, relationships, assertions }
}

fn short(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
