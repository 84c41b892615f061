//! Identifies the *predecessor* of an enforcement point, such as an edge: the process that used the point's directory
//! before. Writes that wait for all points need not wait for a predecessor that has stopped. But a directory may be a
//! copy, and then the predecessor may still run.

use crate::mutant::Mutant;

/// The instance that a point found in its directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Predecessor {
    pub instance: u64,
    /// Whether the point holds the very lock that this instance held, and not that of a copy.
    pub is_verified: bool,
}

impl Predecessor {
    /// The instance, if it has certainly ended. Otherwise writes wait for it as for any other point.
    pub fn ended(self) -> Option<u64> {
        if Mutant::SuccessorFromACopy.is_on() {
            return Some(self.instance);
        }
        self.is_verified.then_some(self.instance)
    }
}
