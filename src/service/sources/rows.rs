//! Reads the stored rows of a source (a database, topic or file that a connector reads), in pages.

use std::ops::ControlFlow;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consistency::Requirement;
use quorate_core::model::{Error, ErrorCode, RowName, SourceName, limits};

use super::{Row, SourceService, SourceState};
use crate::Call;

/// A request for rows of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRows {
    pub source: SourceName,
    /// Only rows that are not applied.
    pub only_unapplied: bool,
    pub table: Option<String>,
    /// Only these rows, whatever else is set.
    pub named: Vec<RowName>,
    pub after: Option<RowName>,
    pub limit: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowPage {
    /// The rows, in order.
    pub rows: Vec<(RowName, Row)>,
    /// Whether there may be more after them.
    pub more: bool,
    /// The position of the source at that time.
    pub position: Vec<u8>,
    /// Whether somebody had confirmed the running reconcile.
    pub confirmed: bool,
    /// The source's maximum silence; 0 for none.
    pub max_silence_ms: u64,
}

impl SourceService {
    /// Reads rows of a source, except deleted ones.
    pub fn read_source_rows(&self, call: Call, request: ReadRows) -> BoxFuture<'_, Result<RowPage, Error>> {
        Box::pin(async move {
            let count = request.named.len();
            let max_allowed = limits::READ_LIMIT;
            if count > max_allowed {
                let message = format!("the request names {count} rows, but the limit is {max_allowed}; split it");
                return Err(Error::new(ErrorCode::InvalidArgument, message));
            }
            let state = self.find_source(call, Requirement::FullyConsistent, &request.source).await?;
            let views = Arc::clone(self.backend.views()?);
            let max_silence_ms = self.max_silence_ms(call.store, &request.source);
            let read = move || {
                let SourceState { number, position, confirmed, .. } = state;
                let source_rows =
                    quorate_state_machine::SourceRows { key_values: views.key_values(), store: call.store, number };
                let (rows, more) = if !request.named.is_empty() {
                    (named(source_rows, &request.named)?, false)
                } else if request.only_unapplied {
                    unapplied(source_rows, &request)?
                } else {
                    all(source_rows, &request)?
                };
                Ok(RowPage { rows, more, position, confirmed, max_silence_ms })
            };
            let page = self.backend.pool.run(call.deadline, read).await?;
            self.backend.await_stable_state(call.deadline).await?;
            Ok(page)
        })
    }
}

fn named(source_rows: quorate_state_machine::SourceRows<'_>, names: &[RowName]) -> Result<Vec<(RowName, Row)>, Error> {
    let mut found = Vec::new();
    for name in names {
        let row = quorate_state_machine::find_row(source_rows.key_values, source_rows.store, source_rows.number, name)?
            .filter(|row| row.state.is_there());
        found.extend(row.map(|row| (name.clone(), row)));
    }
    Ok(found)
}

/// The position before all rows of the table, or after the last row of the previous page if that is later.
fn begin(request: &ReadRows) -> Option<String> {
    let after = request.after.as_ref().map(|row| row.as_str().to_owned());
    // All rows of the table come after this, since each has a key after the divider.
    after.max(request.table.as_ref().map(|table| format!("{table}\0")))
}

fn all(
    source_rows: quorate_state_machine::SourceRows<'_>,
    request: &ReadRows,
) -> Result<(Vec<(RowName, Row)>, bool), Error> {
    let mut found = Vec::new();
    let mut more = false;
    quorate_state_machine::rows(source_rows, begin(request).as_deref(), &mut |name, row| {
        if request.table.as_ref().is_some_and(|table| name.table() != table) {
            return ControlFlow::Break(());
        }
        if found.len() >= request.limit {
            more = true;
            return ControlFlow::Break(());
        }
        if row.state.is_there() {
            found.push((name, row));
        }
        ControlFlow::Continue(())
    })?;
    Ok((found, more))
}

pub(super) fn unapplied(
    source_rows: quorate_state_machine::SourceRows<'_>,
    request: &ReadRows,
) -> Result<(Vec<(RowName, Row)>, bool), Error> {
    let one_more = request.limit.saturating_add(1);
    let mut names = quorate_state_machine::unapplied_rows(source_rows, begin(request).as_deref(), one_more)?;
    // The rows of a table stand together, so this removes only names at the end.
    names.retain(|name| request.table.as_ref().is_none_or(|table| name.table() == table));
    let more = names.len() > request.limit;
    names.truncate(request.limit);
    Ok((named(source_rows, &names)?, more))
}
