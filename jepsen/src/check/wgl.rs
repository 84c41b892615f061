//! A linearizability checker for one register: searches for an order of the calls that explains every answer and agrees
//! with real time. This is the algorithm of Wing and Gong, with Lowe's memoization of tried configurations (WGL).

use std::collections::HashSet;

/// The most calls on one value that are searched.
const MAX_CALLS: usize = 256;
/// The most configurations that are tried.
const MAX_CONFIGURATIONS: usize = 500_000;

/// What a call did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// The value became this.
    Set(String),
    /// The value was `from` and became `to`.
    Swap {
        /// Before.
        from: String,
        /// After.
        to: String,
    },
    /// The value was this.
    Is(String),
    /// The value was not this.
    IsNot(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Call {
    /// Its operation in the history.
    pub(super) operation: u64,
    /// When it began.
    pub(super) start: u64,
    /// When it was over.
    pub(super) end: u64,
    /// Whether it may never have taken effect.
    pub(super) optional: bool,
    /// What it did.
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// An order exists.
    Order,
    /// No order exists.
    None,
    /// The search was abandoned.
    TooMuch,
}

/// Which calls are in the order so far.
type Done = [u64; MAX_CALLS / 64];

pub(super) fn search(calls: &[Call]) -> SearchResult {
    if calls.len() > MAX_CALLS {
        return SearchResult::TooMuch;
    }
    // Values are numbered, since configurations are compared often. Number 0 is "never set".
    let mut names = vec![String::new()];
    let mut number = |text: &str| {
        names.iter().position(|known| known == text).unwrap_or_else(|| {
            names.push(text.to_owned());
            names.len() - 1
        })
    };
    let steps: Vec<Transition> = calls
        .iter()
        .map(|call| match &call.action {
            Action::Set(to) => Transition { needs: Needs::Anything, becomes: Some(number(to)) },
            Action::Swap { from, to } => Transition { needs: Needs::Value(number(from)), becomes: Some(number(to)) },
            Action::Is(value) => Transition { needs: Needs::Value(number(value)), becomes: None },
            Action::IsNot(value) => Transition { needs: Needs::Other(number(value)), becomes: None },
        })
        .collect();

    let mut seen: HashSet<(Done, usize)> = HashSet::new();
    let mut open: Vec<(Done, usize)> = vec![([0; MAX_CALLS / 64], 0)];
    while let Some((done, value)) = open.pop() {
        let left = || (0..calls.len()).filter(|at| !is_done(&done, *at));
        let Some(deadline) = left().filter(|at| !calls[*at].optional).map(|at| calls[at].end).min() else {
            return SearchResult::Order;
        };
        for at in left().filter(|at| calls[*at].start <= deadline) {
            if let Some(next) = steps[at].after(value) {
                let mut with = done;
                with[at / 64] |= 1 << (at % 64);
                if seen.insert((with, next)) {
                    open.push((with, next));
                }
            }
        }
        if seen.len() > MAX_CONFIGURATIONS {
            return SearchResult::TooMuch;
        }
    }
    SearchResult::None
}

fn is_done(done: &Done, at: usize) -> bool {
    done[at / 64] & (1 << (at % 64)) != 0
}

enum Needs {
    Anything,
    Value(usize),
    Other(usize),
}

struct Transition {
    needs: Needs,
    becomes: Option<usize>,
}

impl Transition {
    /// The value after this step, if it is possible on `value`.
    fn after(&self, value: usize) -> Option<usize> {
        let possible = match self.needs {
            Needs::Anything => true,
            Needs::Value(needed) => value == needed,
            Needs::Other(other) => value != other,
        };
        possible.then(|| self.becomes.unwrap_or(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(start: u64, end: u64, action: Action) -> Call {
        Call { operation: start, start, end, optional: end == u64::MAX, action }
    }

    fn set(value: &str) -> Action {
        Action::Set(value.to_owned())
    }

    fn is(value: &str) -> Action {
        Action::Is(value.to_owned())
    }

    fn swap(from: &str, to: &str) -> Action {
        Action::Swap { from: from.to_owned(), to: to.to_owned() }
    }

    #[test]
    fn search_finds_an_order_exactly_for_linearizable_histories() {
        let never = u64::MAX;
        let cases: [(&str, Vec<Call>, SearchResult); 8] = [
            ("in turn", vec![call(1, 2, set("a")), call(3, 4, is("a"))], SearchResult::Order),
            ("a stale read", vec![call(1, 2, set("a")), call(3, 4, set("b")), call(5, 6, is("a"))], SearchResult::None),
            (
                "at the same time",
                vec![call(1, 2, set("a")), call(3, 6, set("b")), call(4, 5, is("a"))],
                SearchResult::Order,
            ),
            (
                "forth and back",
                vec![call(1, 2, set("a")), call(3, 9, set("b")), call(4, 5, is("b")), call(6, 7, is("a"))],
                SearchResult::None,
            ),
            (
                "an unknown write that was seen",
                vec![call(1, 2, set("a")), call(3, never, swap("a", "b")), call(5, 6, is("a")), call(7, 8, is("b"))],
                SearchResult::Order,
            ),
            (
                "an unknown write that never was",
                vec![call(1, 2, set("a")), call(3, never, swap("a", "b")), call(5, 6, is("a"))],
                SearchResult::Order,
            ),
            (
                "a lost update",
                vec![call(1, 2, set("a")), call(3, 5, swap("a", "b")), call(4, 6, swap("a", "c"))],
                SearchResult::None,
            ),
            (
                "a refusal without a reason",
                vec![call(1, 2, set("a")), call(3, 4, Action::IsNot("a".to_owned()))],
                SearchResult::None,
            ),
        ];
        for (name, calls, expected) in cases {
            assert_eq!(search(&calls), expected, "{name}");
        }
    }

    #[test]
    fn search_gives_up_on_too_many_calls_without_a_violation() {
        let calls: Vec<Call> = (0..257).map(|n| call(n, n, set("a"))).collect();
        assert_eq!(search(&calls), SearchResult::TooMuch);
    }
}
