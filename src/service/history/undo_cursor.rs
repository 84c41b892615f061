//! The cursor of an undo that takes several calls (*parts*). An undo makes up to three passes over its writes, so that
//! it has restored every ban before it restores a grant.

use quorate_core::model::{Error, ErrorCode, Revision};

use super::effects::Effect;
use super::later_writes::UndoRange;

/// One walk through the writes, and the changes that it makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pass {
    /// Those that give no access. It also reports all that stays as it is.
    Taking,
    /// Those that may both give and take.
    Both,
    /// Those that only give.
    Giving,
}

impl Pass {
    const ALL: [Self; 3] = [Self::Taking, Self::Both, Self::Giving];

    pub(super) fn of(effect: Effect) -> Self {
        match effect {
            Effect { gives: false, .. } => Self::Taking,
            Effect { takes: true, .. } => Self::Both,
            Effect { takes: false, .. } => Self::Giving,
        }
    }
}

/// The position of an undo, and what its earlier parts have found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UndoCursor {
    pub(super) pass: Pass,
    /// The pass is through the writes up to here, and so many updates of the next.
    pub(super) after: Revision,
    pub(super) updates: usize,
    /// For each pass, whether a change waits for it.
    waiting: [bool; 3],
    /// Whether a restriction cannot be restored.
    pub(super) lacks_restriction: bool,
    /// Whether access remains that the writes gave.
    pub(super) has_remainder: bool,
}

impl UndoCursor {
    pub(super) fn start(range: UndoRange) -> Self {
        let (waiting, lacks_restriction, has_remainder) = Default::default();
        Self { pass: Pass::Taking, after: range.since, updates: 0, waiting, lacks_restriction, has_remainder }
    }

    pub(super) fn defer_to(&mut self, pass: Pass) {
        self.waiting[pass as usize] = true;
    }

    /// `AFTER.UPDATES`, and `.PASS.FLAGS` unless both are 0: nodes that know no passes read only the short form.
    pub(super) fn decode(range: UndoRange, text: Option<&str>) -> Result<Self, Error> {
        let Some(text) = text else { return Ok(Self::start(range)) };
        let decode = || {
            let numbers: Vec<u64> = text.splitn(5, '.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
            let [after, updates, pass, flags] = match numbers[..] {
                [after, updates] => [after, updates, 0, 0],
                _ => numbers.try_into().ok()?,
            };
            let [both, giving, lacks_restriction, has_remainder] = [0, 1, 2, 3].map(|bit| flags & (1 << bit) != 0);
            Some(Self {
                pass: *Pass::ALL.get(usize::try_from(pass).ok()?)?,
                after: Revision::new(after),
                updates: usize::try_from(updates).ok()?,
                waiting: [false, both, giving],
                lacks_restriction,
                has_remainder,
            })
        };
        let cursor = decode().filter(|cursor| (range.since..range.through).contains(&cursor.after));
        cursor.ok_or_else(Self::invalid)
    }

    pub(super) fn invalid() -> Error {
        const MESSAGE: &str = "the cursor is not one of this undo; send it with the request that returned it";
        Error::new(ErrorCode::InvalidCursor, MESSAGE)
    }

    /// The text for the next part; `None` after the last.
    pub(super) fn encode(mut self, range: UndoRange) -> Option<String> {
        if self.after >= range.through {
            let pass = Pass::ALL.into_iter().find(|pass| *pass > self.pass && self.waiting[*pass as usize])?;
            self = Self { pass, after: range.since, updates: 0, ..self };
        }
        let Self { pass, after, updates, waiting: [_, both, giving], lacks_restriction, has_remainder } = self;
        let flags =
            [has_remainder, lacks_restriction, giving, both].into_iter().fold(0, |all, it| all * 2 + u8::from(it));
        Some(match (pass as u8, flags) {
            (0, 0) => format!("{after}.{updates}"),
            (pass, flags) => format!("{after}.{updates}.{pass}.{flags}"),
        })
    }
}
