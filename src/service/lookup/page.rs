//! Ends a page of a lookup at its limit, and keeps the walk for a later page. Most clients want only the first page of a list, so
//! that page keeps none.

use quorate_core::engine::{FoundResource, FoundSubject, ResourceLookup, SubjectLookup};
use quorate_core::model::{Error, limits};
use quorate_runtime::sharing::Client;

use crate::cursor::Cursor;
use crate::tuples::validation;
use crate::walk_memory::{Walk, WalkMemory};

/// How many results a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageSize {
    /// The limit that its cursors are bound to; 0 for none.
    pub(super) limit: usize,
    /// The size of the AuthZEN page that it is for. Such a request gets one more result, which shows that another page follows, and
    /// which begins that page. A limit takes precedence.
    pub(super) of_search: Option<usize>,
}

impl PageSize {
    pub(super) fn new(limit: usize, of_search: Option<usize>) -> Result<Self, Error> {
        validation::check_limit(limit.max(of_search.unwrap_or(0)), limits::LOOKUP_LIMIT)?;
        Ok(Self { limit, of_search: of_search.filter(|size| *size > 0 && limit == 0) })
    }

    /// The most results; 0 for all.
    pub(super) fn results(self) -> usize {
        self.of_search.map_or(self.limit, |size| size + 1)
    }
}

/// A lookup whose results come in pages.
pub(super) trait PagedWalk: Walk {
    type Found;

    fn is_over(&self) -> bool;
    /// Takes back its last result.
    fn put_back(&mut self, last: &Self::Found);
}

impl PagedWalk for ResourceLookup {
    type Found = FoundResource;

    fn is_over(&self) -> bool {
        Self::is_over(self)
    }

    fn put_back(&mut self, last: &FoundResource) {
        Self::put_back(self, last);
    }
}

impl PagedWalk for SubjectLookup {
    type Found = FoundSubject;

    fn is_over(&self) -> bool {
        Self::is_over(self)
    }

    fn put_back(&mut self, last: &FoundSubject) {
        Self::put_back(self, last);
    }
}

/// A page under way.
#[derive(Clone)]
pub(super) struct Page {
    /// The results that may still come. Those beyond must not be evaluated.
    pub(super) left: usize,
    looks_ahead: bool,
    /// After the last result so far, if the page looks ahead.
    cursor: Option<Cursor>,
    kept_in: Option<(WalkMemory, Client)>,
}

impl Page {
    pub(super) fn new(size: PageSize, is_first: bool, walks: &WalkMemory) -> Self {
        let left = if size.results() == 0 { usize::MAX } else { size.results() };
        let kept_in = (!is_first).then(|| (walks.clone(), Client::current()));
        Self { left, looks_ahead: size.of_search.is_some(), cursor: None, kept_in }
    }

    /// Adds a batch of `lookup`. Returns the lookup if the page needs more of it.
    pub(super) fn add<L: PagedWalk>(
        &mut self,
        mut batch: &[L::Found],
        mut lookup: L,
        cursor_after: impl Fn(&L::Found) -> Cursor,
    ) -> Option<L> {
        self.left -= batch.len();
        if self.left > 0 {
            if let Some(last) = batch.last().filter(|_| self.looks_ahead) {
                self.cursor = Some(cursor_after(last));
            }
            return (!lookup.is_over()).then_some(lookup);
        }
        let (walks, client) = self.kept_in.as_ref()?;
        if self.looks_ahead {
            lookup.put_back(batch.split_off_last()?);
        }
        if let Some(cursor) = batch.last().map(cursor_after).or(self.cursor.take()).filter(|_| !lookup.is_over()) {
            walks.pause(client, cursor, lookup);
        }
        None
    }
}
