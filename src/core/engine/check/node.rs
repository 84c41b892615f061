//! Defines the `Node` of a check: a relation or permission of one object, asked either as "certainly?" or as
//! "possibly?" (`TruthBound`). Object ids are interned as small numbers, so that a node is a few machine words, and a
//! tuple costs no allocation once its id was seen.

use foldhash::HashMap;
use smallvec::SmallVec;

use super::small_map;
use super::small_map::INLINE_ENTRIES;
use crate::engine::plan::MemberId;
use crate::model::ObjectId;

/// An object id within one evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ObjectIx(u32);

impl ObjectIx {
    /// The first id that an evaluation meets.
    pub(super) const FIRST: Self = Self(0);
}

/// Which of two boolean queries is asked.
///
/// A tuple whose caveat cannot be evaluated is neither true nor false, and so is what depends on it. Kleene's
/// three-valued logic defines the result, and two boolean evaluations compute the same: one counts such tuples as
/// absent, the other as present. What is true in the first is true, what is false in the second is false, and the rest
/// depends on conditions. An exclusion switches the mode for its right side: `a - b` is certain where `a` is certain
/// and `b` not possible, and possible where `a` is possible and `b` not certain.
///
/// A tuple that may or may not have expired, since the time is not exact, is open in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum TruthBound {
    /// Whether the subject has the member whatever the open conditions result in.
    Certain,
    /// Whether the subject has the member for some result of the open conditions.
    Possible,
}

/// One `resource#relation`, asked in one mode: what the evaluation is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Node {
    /// The relation or permission, and with it the type.
    pub(super) member: MemberId,
    pub(super) object: ObjectIx,
    pub(super) mode: TruthBound,
}

impl Node {
    /// The same node in `mode`.
    pub(super) fn in_mode(self, mode: TruthBound) -> Self {
        Self { mode, ..self }
    }

    /// The same node in the other mode.
    pub(super) fn turned(self) -> Self {
        let mode = match self.mode {
            TruthBound::Certain => TruthBound::Possible,
            TruthBound::Possible => TruthBound::Certain,
        };
        self.in_mode(mode)
    }

    /// Another member of the same object, in the same mode.
    pub(super) fn beside(self, member: MemberId) -> Self {
        Self { member, ..self }
    }
}

/// The numbers of ids. All types share them: a node's member determines the type.
#[derive(Debug, Default)]
pub(super) struct ObjectInterner {
    ids: SmallVec<ObjectId, INLINE_ENTRIES>,
    /// While there are few ids, they are found by comparing each.
    numbers: Option<Box<HashMap<ObjectId, ObjectIx>>>,
}

impl ObjectInterner {
    /// Begins with `first`, whose number is [`ObjectIx::FIRST`].
    pub(super) fn of(first: &ObjectId) -> Self {
        let mut objects = Self::default();
        objects.ids.push(first.clone());
        objects
    }

    /// Forgets all ids.
    pub(super) fn clear(&mut self) {
        small_map::empty(&mut self.numbers);
        self.ids.clear();
    }

    fn find(&self, text: &str) -> Option<ObjectIx> {
        if self.ids.len() > INLINE_ENTRIES {
            return self.numbers.as_ref().and_then(|numbers| numbers.get(text)).copied();
        }
        self.ids.iter().position(|known| known.as_str() == text).map(|at| ObjectIx(at as u32))
    }

    /// The number of `id`.
    pub(super) fn intern(&mut self, id: &ObjectId) -> ObjectIx {
        self.find(id.as_str()).unwrap_or_else(|| self.add(id.clone()))
    }

    /// The number of the id `text`; an error if that is not a valid id.
    pub(super) fn intern_text(&mut self, text: &str) -> Result<ObjectIx, crate::model::NameError> {
        match self.find(text) {
            Some(number) => Ok(number),
            None => Ok(self.add(ObjectId::kept(text)?)),
        }
    }

    pub(super) fn id(&self, number: ObjectIx) -> &ObjectId {
        &self.ids[number.0 as usize]
    }

    fn add(&mut self, id: ObjectId) -> ObjectIx {
        let number =
            ObjectIx(u32::try_from(self.ids.len()).expect("a budget of reads bounds the ids of an evaluation"));
        self.ids.push(id);
        if self.ids.len() > INLINE_ENTRIES {
            // The earlier ids were only in the list so far: when the list outgrows its inline size, all ids enter the map.
            let first = if self.ids.len() == INLINE_ENTRIES + 1 { 0 } else { number.0 };
            let new = self.ids[first as usize..].iter().cloned().zip((first..).map(ObjectIx));
            self.numbers.get_or_insert_default().extend(new);
        }
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_has_one_number_however_many_there_are() {
        let mut objects = ObjectInterner::default();
        for turn in 0..3 {
            for n in 0..4 * INLINE_ENTRIES {
                let id = ObjectId::new(&format!("{turn}-{n}")).expect("a valid id");
                let number = objects.intern(&id);
                assert_eq!(number, ObjectIx(n as u32), "{id}");
                for known in [id.as_str(), &format!("{turn}-0")] {
                    let number = objects.intern_text(known).expect("a valid id");
                    assert_eq!(objects.id(number).as_str(), known);
                }
            }
            objects.clear();
        }
    }
}
