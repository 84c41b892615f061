//! `ValidateFiles` of `quorate.v1.SchemaPlanService`.

use quorate_core::model::{Language, limits};
use quorate_service::Services;
use quorate_validation::{Counts, Report, Sections, SentFiles, ValidationProblem};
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
    let wire::ValidateFilesRequest { files, split } = request.into_inner();
    let files = SentFiles(files.into_iter().map(|file| (file.name, file.text)).collect());
    let answer = if split {
        match services.playground.split_file(call, files).await.map_err(to_status)? {
            Ok(sections) => {
                wire::ValidateFilesResponse { sections: Some(from_sections(sections)), ..Default::default() }
            }
            Err(problem) => from_report(problem.into()),
        }
    } else {
        from_report(services.playground.validate_files(call, files).await.map_err(to_status)?)
    };
    Ok(Response::new(answer))
}

fn from_report(Report { problems, warnings, counts }: Report) -> wire::ValidateFilesResponse {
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
    }
}

fn from_problem(ValidationProblem { line, column, mut message, file }: ValidationProblem) -> wire::FileProblem {
    if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS) {
        message.replace_range(end.., "…");
    }
    let file = file.unwrap_or_default().display().to_string();
    wire::FileProblem { file, line: line.map_or(0, short), column: column.map_or(0, short), message }
}

fn from_sections(
    Sections { language, schema, schema_file, relationships, assertions }: Sections,
) -> wire::FileSections {
    wire::FileSections { openfga: language == Language::Openfga, schema, schema_file, relationships, assertions }
}

fn short(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
