//! Validates the schema and test files that a client sends, for the web console's playground. Reads no store and no
//! file, and keeps nothing.
//!
//! Any API key that may read can call this, so a node works on one request at a time, for at most a second. A step that
//! cannot be interrupted, such as compiling a schema, keeps other playground requests out until it ends, although its
//! client has an answer by then. Schema proofs get a part of the remaining time, so they end as "not judged" before the
//! call would fail.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use quorate_core::engine::CancelToken;
use quorate_core::model::{Error, ErrorCode, limits};
use quorate_runtime::clock::wall_clock;
use quorate_validation::{Environment, Queries, Report, Sections, SentFiles, ValidationProblem};
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use crate::Call;
use crate::backend::Backend;

/// How long a request waits for the one before it. This is a part of its second.
const TURN_WAIT: Duration = Duration::from_millis(250);

const BUSY: &str = "this node is validating another text, and takes one at a time; try again in a moment";
const LATE: &str = "the validation did not end within the second that a node gives it; use fewer relationships or \
                    assertions, or save the file and run `quorate validate`";

/// Validates files that a client sends.
pub struct PlaygroundService {
    backend: Arc<Backend>,
    /// One permit, for the validation that runs.
    permit: Arc<Semaphore>,
}

impl PlaygroundService {
    pub(crate) fn new(backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), permit: Arc::new(Semaphore::new(1)) }
    }

    /// The service of another store in the same process, which takes turns with this one.
    pub(crate) fn beside(&self, backend: &Arc<Backend>) -> Self {
        Self { backend: Arc::clone(backend), permit: Arc::clone(&self.permit) }
    }

    /// Validates the first of `files`, and answers `queries` about it. Each problem and warning names one of the files.
    pub fn validate_files(
        &self,
        call: Call,
        files: SentFiles,
        queries: Queries,
    ) -> BoxFuture<'_, Result<Report, Error>> {
        Box::pin(async move {
            check_size(&files, queries.bytes())?;
            self.with_turn(call, files, move |files, path, text, cancel_token| {
                let environment = Environment { files, now: wall_clock(), cancel_token: Some(cancel_token.clone()) };
                let mut report = match text {
                    Ok(text) => quorate_validation::validate_and_answer(&environment, path, &text, &queries),
                    Err(problem) => problem.into(),
                };
                for problem in report.problems.iter_mut().chain(&mut report.warnings) {
                    let sent = problem.file.as_deref().and_then(|file| files.find(file));
                    problem.file = Some(sent.map_or(path, |(name, _)| Path::new(name)).to_owned());
                }
                report
            })
            .await
        })
    }

    /// Splits the first of `files` into its sections.
    pub fn split_file(
        &self,
        call: Call,
        files: SentFiles,
    ) -> BoxFuture<'_, Result<Result<Sections, ValidationProblem>, Error>> {
        Box::pin(async move {
            check_size(&files, 0)?;
            self.with_turn(call, files, |_, path, text, _| {
                text.and_then(|text| quorate_validation::sections(path, &text))
                    .map_err(|problem| problem.with_file(path.to_owned()))
            })
            .await
        })
    }

    /// Runs `work` with all files, which have passed [`check_size`], and the path and the text of the first one.
    async fn with_turn<T, W>(&self, call: Call, files: SentFiles, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        W: FnOnce(&SentFiles, &Path, Result<String, ValidationProblem>, &CancelToken) -> T + Send + 'static,
    {
        let began = Instant::now();
        let own_deadline = began + Duration::from_millis(limits::VALIDATION_MS);
        let turn = timeout_at((began + TURN_WAIT).into(), Arc::clone(&self.permit).acquire_owned()).await;
        let Ok(Ok(turn)) = turn else { return Err(Error::new(ErrorCode::ResourceExhausted, BUSY)) };
        let work = move |cancel_token: &CancelToken| {
            let _turn = turn;
            let (name, text) = &files.0[0];
            let path = Path::new(name);
            let text = quorate_validation::read_text(text.as_bytes(), quorate_validation::FILE_BYTES)
                .map_err(|error| ValidationProblem::unreadable(error, path, ValidationProblem::whole));
            let result = work(&files, path, text, cancel_token);
            // What was interrupted says nothing about the files.
            if cancel_token.waits() { Ok(result) } else { Err(Error::new(ErrorCode::DeadlineExceeded, LATE)) }
        };
        self.backend.pool.evaluate(call.deadline.min(own_deadline), work).await.map_err(|error| {
            let is_own = error.code == ErrorCode::DeadlineExceeded && own_deadline <= call.deadline;
            if is_own { Error::new(ErrorCode::DeadlineExceeded, LATE) } else { error }
        })
    }
}

fn check_size(SentFiles(files): &SentFiles, other_bytes: usize) -> Result<(), Error> {
    let bytes = other_bytes + files.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>();
    let message = if files.is_empty() {
        "there is no file to validate; send at least one".to_owned()
    } else if files.len() > limits::VALIDATION_FILES || bytes > limits::VALIDATION_BYTES {
        format!(
            "a node validates at most {} files with {} bytes together, and these are {} with {bytes}; save them, and run \
             `quorate validate`",
            limits::VALIDATION_FILES,
            limits::VALIDATION_BYTES,
            files.len()
        )
    } else if files.iter().any(|(name, _)| name.is_empty() || name.len() > limits::VALIDATION_NAME_BYTES) {
        format!("the name of a file must have 1 to {} bytes", limits::VALIDATION_NAME_BYTES)
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorCode::InvalidArgument, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::call;
    use crate::{ServiceLimits, Services};

    fn services(threads: usize) -> Services {
        let wait = Duration::from_secs(20);
        Services::new(ServiceLimits { concurrent_evaluations: threads, evaluation_wait: wait, request_timeout: wait })
    }

    fn sent(files: &[(&str, &str)]) -> SentFiles {
        SentFiles(files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect())
    }

    #[tokio::test]
    async fn named_files_come_from_the_request_alone() {
        // Without threads there is no time limit, which a busy machine would meet.
        let services = services(0);
        assert!(Path::new("openfga/mod.rs").is_file(), "the server has a file of the name that the request gives");
        let main = "schemaFile: openfga/mod.rs";
        let report = services
            .playground
            .validate_files(call(), sent(&[("a.yaml", main)]), Queries::default())
            .await
            .expect("validated");
        assert!(report.problems[0].at(Path::new("a.yaml")).ends_with("not among the files that were sent; add it"));
        let files = sent(&[("a.yaml", main), ("mod.rs", "\ndefinition user { relation own: nobody }")]);
        let problem = services
            .playground
            .validate_files(call(), files, Queries::default())
            .await
            .expect("validated")
            .problems
            .remove(0);
        assert_eq!((problem.file, problem.line, problem.column), (Some("mod.rs".into()), Some(2), Some(33)));
    }

    #[tokio::test]
    async fn a_request_is_small_and_has_the_node_to_itself() {
        let services = services(0);
        let long = "x".repeat(limits::VALIDATION_BYTES);
        for files in [vec![], vec![("a.zed", long.as_str())], vec![("a.zed", ""); 101], vec![("", "")]] {
            let refused = services
                .playground
                .validate_files(call(), sent(&files), Queries::default())
                .await
                .expect_err("out of bounds");
            assert_eq!(refused.code, ErrorCode::InvalidArgument);
        }
        let files = sent(&[("a.zed", "definition user {}")]);
        let queries = Queries { check: None, compare_with: Some(long) };
        let refused = services.playground.validate_files(call(), files.clone(), queries).await.expect_err("too long");
        assert_eq!(refused.code, ErrorCode::InvalidArgument);
        let other = services.playground.permit.try_acquire().expect("it is free");
        let refused = services
            .beside()
            .playground
            .validate_files(call(), files.clone(), Queries::default())
            .await
            .expect_err("it is taken");
        assert_eq!((refused.code, refused.message.as_str()), (ErrorCode::ResourceExhausted, BUSY));
        drop(other);
        assert_eq!(
            services
                .playground
                .validate_files(call(), files, Queries::default())
                .await
                .expect("it is free again")
                .problems,
            []
        );
    }

    #[tokio::test]
    async fn work_that_would_take_hours_ends_after_its_second() {
        let services = services(1);
        let names = |of: &str| (0..300).map(|number| format!("'{of}:{number}'")).collect::<Vec<_>>().join(",");
        let text = format!(
            "model: |\n  model\n    schema 1.1\n  type user\n  type doc\n    relations\n      define r: [user]\ntests:\n\
             - check:\n  - &many {{users: [{}], objects: [{}], assertions: {{r: false}}}}\n{}",
            names("user"),
            names("doc"),
            "  - *many\n".repeat(1_000)
        );
        let late = services
            .playground
            .validate_files(call(), sent(&[("a.fga.yaml", &text)]), Queries::default())
            .await
            .expect_err("90 million checks");
        assert_eq!((late.code, late.message.as_str()), (ErrorCode::DeadlineExceeded, LATE));
        let free = tokio::time::timeout(Duration::from_secs(60), services.playground.permit.acquire()).await;
        assert!(free.is_ok(), "the work stops too");
    }
}
