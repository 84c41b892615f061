//! The queue of tables that the PostgreSQL connector must compare with the cluster next. The task that reads the
//! replication stream adds a table when it may have missed row changes, for example because the table was detached for
//! a moment.
//!
//! The stream calls [`ComparisonRequests::request`]. The comparison takes requests before its regular work, reads the tables
//! only then, and calls [`ComparisonRequest::finish`] once the cluster has stored the repairs. A request that is
//! dropped unfinished returns to the queue. While any request is left, the stream does not record the table's change as
//! handled, so after a crash the next process requests the comparison again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::mapping::TableName;

/// The tables that are to be compared next. Has at most one entry for each mapped table.
#[derive(Debug, Clone, Default)]
pub(super) struct ComparisonRequests(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
struct Tables {
    /// The reasons of those that wait.
    waiting: BTreeMap<TableName, String>,
    /// How many requests were taken and are not finished.
    taken: usize,
}

#[derive(Debug)]
pub(super) struct ComparisonRequest {
    pub(super) table: TableName,
    /// What happened to it, for people.
    pub(super) reason: String,
    /// Where an unfinished request returns to.
    requests: Option<ComparisonRequests>,
}

impl ComparisonRequests {
    /// Asks for a comparison of `tables` that begins after this call.
    pub(super) fn request(&self, tables: impl IntoIterator<Item = TableName>, reason: &str) {
        self.change(|open| open.waiting.extend(tables.into_iter().map(|table| (table, reason.to_owned()))));
    }

    /// The next request, if there is one.
    pub(super) fn take(&self) -> Option<ComparisonRequest> {
        let (table, reason) = self.change(|open| {
            let next = open.waiting.pop_first()?;
            open.taken += 1;
            Some(next)
        })?;
        Some(ComparisonRequest { table, reason, requests: Some(self.clone()) })
    }

    pub(super) fn is_idle(&self) -> bool {
        self.change(|open| open.waiting.is_empty() && open.taken == 0)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Tables) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ComparisonRequest {
    /// The table was compared, and the cluster has what was found.
    pub(super) fn finish(mut self) {
        if let Some(requests) = self.requests.take() {
            requests.change(|open| open.taken -= 1);
        }
    }
}

impl Drop for ComparisonRequest {
    fn drop(&mut self) {
        let Some(requests) = self.requests.take() else { return };
        requests.change(|open| {
            open.taken -= 1;
            open.waiting.entry(self.table.clone()).or_insert_with(|| std::mem::take(&mut self.reason));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_stays_until_it_is_finished() {
        let requests = ComparisonRequests::default();
        let table = |name: &str| TableName::parse(name).expect("a name");
        assert!(requests.is_idle() && requests.take().is_none());
        requests.request([table("a"), table("b")], "they were detached");
        requests.request([table("a")], "it was attached");
        let first = requests.take().expect("there are two");
        assert_eq!((first.table.clone(), first.reason.as_str()), (table("a"), "it was attached"));
        drop(first);
        let names: Vec<TableName> = std::iter::from_fn(|| {
            let request = requests.take()?;
            assert!(!requests.is_idle());
            let name = request.table.clone();
            request.finish();
            Some(name)
        })
        .collect();
        assert_eq!(names, [table("a"), table("b")]);
        assert!(requests.is_idle());
    }
}
