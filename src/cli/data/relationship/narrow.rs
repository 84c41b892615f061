//! Finds the invalid line in a refused batch of `quorate relationship import`, by sending the batch again in smaller
//! parts. The relationships before the invalid one are written, and its line is reported.
//!
//! A server names the problem, but not its position, which does not help with several hundred lines.

use quorate_cli_common::call_error::CallError;
use quorate_core::model::Tuple;

use super::import_batches::WrittenBatch;
use crate::batch_reader::Batch;

/// Why a batch was not written completely.
pub(super) struct RefusedBatch {
    /// The line of the refused relationship, if a single one was refused.
    pub(super) line: Option<u64>,
    /// Everything up to this line is written.
    pub(super) done: u64,
    /// Whether any relationship of the batch is written. If not, the lines before may be only a header or comments.
    pub(super) has_begun: bool,
    pub(super) error: CallError,
}

/// Sends `batch` with `send`, in one part if the cluster accepts it.
pub(super) async fn send<F, A>(batch: &Batch<Tuple>, send: F) -> Result<WrittenBatch, RefusedBatch>
where
    F: Fn(Vec<Tuple>) -> A,
    A: Future<Output = Result<WrittenBatch, CallError>>,
{
    let count = batch.items.len();
    let mut done = 0;
    let mut size = count;
    let mut all = None::<WrittenBatch>;
    while done < count {
        let end = count.min(done + size);
        match send(batch.items[done..end].to_vec()).await {
            Ok(sent) => {
                all = Some(match all {
                    None => sent,
                    Some(before) => before.and(sent),
                });
                done = end;
            }
            Err(error) if error.is_refusal() && end - done > 1 => size = (end - done) / 2,
            Err(error) => {
                let line = (end - done == 1 && error.is_refusal()).then(|| batch.lines[done]);
                // The lines may be out of order: a later one replaces an earlier one of the same relationship.
                let first_left = batch.lines[done..].iter().min().copied().unwrap_or(batch.first_line);
                return Err(RefusedBatch { line, done: first_left - 1, has_begun: done > 0, error });
            }
        }
    }
    Ok(all.expect("a batch has at least one relationship"))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use quorate_cli_common::call_error::CallKind;
    use tonic::{Code, Status};

    use super::*;
    use crate::batch_reader::{Batches, Duplicates};

    fn batch(count: u32, wrong: u32) -> Batch<Tuple> {
        let line = |n: u32| format!("doc:{n}#{}@user:a\n", if n == wrong { "wrong" } else { "viewer" });
        let text = "// readers\n".to_owned() + &(0..count).map(line).collect::<String>();
        Batches::<_, Tuple>::new(text.as_bytes(), 1000, Duplicates::Drop, 0).next().expect("some").expect("good")
    }

    /// Sends `batch` to a server that accepts `max_accepted` relationships at a time. Returns how many were written, and the
    /// result.
    async fn sent(
        batch: &Batch<Tuple>,
        max_accepted: usize,
        code: Code,
    ) -> (usize, u32, Result<WrittenBatch, RefusedBatch>) {
        let held = RefCell::new(Vec::new());
        let calls = Cell::new(0);
        let outcome = send(batch, |items: Vec<Tuple>| {
            calls.set(calls.get() + 1);
            let is_wrong = items.len() > max_accepted || items.iter().any(|item| item.key.relation.as_str() == "wrong");
            if !is_wrong {
                held.borrow_mut().extend(items);
            }
            async move {
                if is_wrong {
                    Err(CallError::new(CallKind::KeyedWrite, "a:1", Status::new(code, "said")))
                } else {
                    Ok(WrittenBatch { zookie: None, needs_wait: false, took: Duration::ZERO, retries: 0 })
                }
            }
        })
        .await;
        (held.into_inner().len(), calls.get(), outcome)
    }

    #[tokio::test]
    async fn the_wrong_line_is_found_and_all_before_it_is_in() {
        for (count, wrong) in [(1000, 0), (1000, 1), (1000, 499), (1000, 500), (1000, 999), (1, 0), (7, 3)] {
            let (held, calls, outcome) = sent(&batch(count, wrong), 1000, Code::InvalidArgument).await;
            let refused = outcome.err().expect("one is wrong");
            let line = u64::from(wrong) + 2;
            assert_eq!((refused.line, refused.done, held), (Some(line), line - 1, wrong as usize));
            assert_eq!(refused.has_begun, wrong > 0);
            assert!(calls <= 20, "{calls}");
        }
    }

    #[tokio::test]
    async fn an_oversized_batch_is_split_and_other_errors_stop_the_import() {
        let good = batch(1000, 5000);
        let (held, calls, outcome) = sent(&good, 300, Code::OutOfRange).await;
        assert!(outcome.is_ok() && held == 1000 && calls <= 6, "{held} {calls}");
        let (held, calls, outcome) = sent(&good, 0, Code::PermissionDenied).await;
        let refused = outcome.err().expect("none is taken");
        assert_eq!((held, calls, refused.line, refused.done), (0, 1, None, 1));
    }
}
