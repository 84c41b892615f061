//! Splits a write whose items (such as relationships) do not fit into one audit line over further lines.

use crate::answer::AnswerSummary;
use crate::line::{Line, Outcome};
use crate::request::{AdminRequest, RequestSummary};
use crate::summary::{LIST_BYTES, LIST_ITEMS, ListSize};

/// The maximum number of further lines of one change. They wait in memory until it has ended.
pub const MAX_PARTS: usize = 2048;

/// Items in parts that each fit into a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FurtherItems {
    parts: Vec<Vec<String>>,
    /// The size of the last part.
    bytes: usize,
    is_cut: bool,
}

impl FurtherItems {
    pub const NONE: Self = Self { parts: Vec::new(), bytes: 0, is_cut: false };

    /// Whether it takes no more items.
    pub fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Adds an item, while there is room.
    pub fn add(&mut self, item: String) {
        let fits =
            self.parts.last().is_some_and(|part| part.len() < LIST_ITEMS && self.bytes + item.len() <= LIST_BYTES);
        self.is_cut |= !fits && self.parts.len() >= MAX_PARTS;
        if self.is_cut {
            return;
        }
        if !fits {
            self.parts.push(Vec::new());
            self.bytes = 0;
        }
        self.bytes += item.len();
        self.parts.last_mut().expect("there is one by now").push(item);
    }

    /// The lines that continue the list of `first`, which learns their number. A call without effect gets none.
    pub fn into_lines(self, first: &mut Line) -> Vec<Line> {
        if first.outcome == Outcome::Refused || self.parts.is_empty() {
            return Vec::new();
        }
        let bare = Line { what: None, answer: None, ..first.clone() };
        let mut lines: Vec<Line> =
            self.parts.into_iter().filter_map(|items| continuation(first, &bare, items)).collect();
        if self.is_cut {
            lines.push(Line { what: Some(RequestSummary::parts_left_out()), ..bare });
        }
        for (line, part) in lines.iter_mut().zip(2..) {
            line.part = Some(part);
        }
        first.parts = (!lines.is_empty()).then_some(lines.len() + 1);
        lines
    }
}

/// A line of the same shape as `first`, with other items.
fn continuation(first: &Line, bare: &Line, items: Vec<String>) -> Option<Line> {
    let size = ListSize::new(items.len() as u64, items.len());
    let what = match first.what.as_ref()? {
        RequestSummary::Write { .. } => RequestSummary::Write {
            set_relation: None,
            relationships: items,
            size,
            preconditions: 0,
            idempotency_key: None,
        },
        RequestSummary::Suspension { all_stores, origin, terms, .. } => {
            let (origin, terms) = (origin.clone(), terms.clone());
            RequestSummary::Suspension { subjects: items, size, all_stores: *all_stores, origin, terms }
        }
        RequestSummary::Admin(AdminRequest::Floors { .. }) => AdminRequest::Floors { floors: items, size }.into(),
        RequestSummary::Undo { dry_run: false, .. } => {
            let answer = Some(AnswerSummary::Undo { updates: items, size });
            return Some(Line { what: first.what.clone(), answer, ..bare.clone() });
        }
        _ => return None,
    };
    Some(Line { what: Some(what), ..bare.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::{Caller, Kind};
    use crate::summary::TruncatedList;

    /// The first line of a write of `count` items, and the further ones.
    fn lines(count: usize, outcome: Outcome) -> (Line, Vec<Line>) {
        let mut list = TruncatedList::default();
        let mut further = FurtherItems::NONE;
        for number in 0..count {
            if !list.include(|| number.to_string()) {
                further.add(number.to_string());
            }
        }
        let what = Some(RequestSummary::write(&list));
        let mut first = Line { what, outcome, ..Line::new(Kind::Change, Caller::default()) };
        let further = further.into_lines(&mut first);
        (first, further)
    }

    #[test]
    fn each_item_is_in_one_line_or_the_last_line_says_that_some_are_not() {
        let (first, further) = lines(250, Outcome::Done);
        let items = |line: &Line| match &line.what {
            Some(RequestSummary::Write { relationships, .. }) => relationships.clone(),
            other => panic!("{other:?}"),
        };
        let listed: Vec<String> = std::iter::once(&first).chain(&further).flat_map(items).collect();
        assert_eq!(listed, (0..250).map(|number| number.to_string()).collect::<Vec<_>>());
        assert_eq!([first.parts, first.part, further[0].part, further[1].part], [Some(3), None, Some(2), Some(3)]);

        let (first, further) = lines(250, Outcome::Refused);
        assert!(first.parts.is_none() && further.is_empty());
        let (_, further) = lines((MAX_PARTS + 1) * LIST_ITEMS + 1, Outcome::Done);
        assert_eq!(further.len(), MAX_PARTS + 1);
        assert_eq!(further[MAX_PARTS].what, Some(RequestSummary::parts_left_out()));
    }
}
