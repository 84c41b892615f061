//! The values of a circuit's gates, in the three-valued logic of a check. An open value carries the missing parameters that it
//! depends on; operands that are true or false contribute none.
//!
//! Example: one operand is open for lack of `ip`, and another for lack of `time`. Their union is open for lack of both. With a third
//! operand that is true, the union is true.

use crate::model::Decision;

/// The bit of an open value that only a check can decide. The other bits stand for [`MissingParameters`].
const NEEDS_CHECK: u32 = 1 << 31;
const MAX_PARAMETERS: usize = 31;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    False,
    True,
    Open(u32),
}

impl Value {
    /// Stands for any value. A gate above it that is true or false has that value in a check, too.
    pub(super) const UNKNOWN: Self = Self::Open(NEEDS_CHECK);

    pub(super) fn negated(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::True => Self::False,
            Self::Open(_) => self,
        }
    }

    pub(super) fn without_reasons(self) -> Self {
        match self {
            Self::False | Self::True => self,
            Self::Open(_) => Self::Open(0),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Any,
    All,
}

impl Operator {
    /// The value without operands.
    pub(super) fn neutral(self) -> Value {
        match self {
            Self::Any => Value::False,
            Self::All => Value::True,
        }
    }

    pub(super) fn apply(self, left: Value, right: Value) -> Value {
        match (left, right) {
            (Value::Open(left), Value::Open(right)) => Value::Open(left | right),
            _ if left == self.neutral() => right,
            _ if right == self.neutral() => left,
            _ => self.neutral().negated(),
        }
    }
}

/// The names of the missing parameters, by their bit.
#[derive(Debug, Default)]
pub(super) struct MissingParameters(Vec<String>);

impl MissingParameters {
    /// The value that is open for lack of `names`. Without names, a caveat has failed.
    pub(super) fn open(&mut self, names: impl IntoIterator<Item = String>) -> Value {
        let mut bits = 0;
        for name in names {
            let bit = self.0.iter().position(|known| *known == name).unwrap_or(self.0.len());
            if bit == MAX_PARAMETERS {
                return Value::UNKNOWN;
            }
            if bit == self.0.len() {
                self.0.push(name);
            }
            bits |= 1 << bit;
        }
        if bits == 0 { Value::UNKNOWN } else { Value::Open(bits) }
    }

    /// `None` if a check must decide.
    pub(super) fn decision(&self, value: Value) -> Option<Decision> {
        match value {
            Value::False => Some(Decision::Denied),
            Value::True => Some(Decision::Allowed),
            Value::Open(bits) if bits == 0 || bits & NEEDS_CHECK != 0 => None,
            Value::Open(bits) => {
                let names = self.0.iter().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
                let mut missing: Vec<String> = names.map(|(_, name)| name.clone()).collect();
                missing.sort_unstable();
                Some(Decision::Conditional { missing })
            }
        }
    }
}
