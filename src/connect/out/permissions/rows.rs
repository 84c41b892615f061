//! The row types of the permission tables that an output keeps in PostgreSQL, and the batches in which they are
//! written. A *grant* gives a permission on an object to a subject or to a set, such as `group:eng#member`, or excludes
//! one from the permission, depending on its kind. A *membership* puts a subject into a set.

use quorate_core::model::TimestampMs;

/// The set whose members are the suspended subjects. The name of every other set has a colon.
pub(super) const SUSPENDED: &str = "suspended";

/// During a rollout, the tables also have the rows of the new version. This begins each of their objects, subjects and sets, and
/// nothing else.
pub(super) const NEW_VERSION: &str = "#";

/// A part of the rows to write.
#[derive(Debug)]
pub(super) enum RowBatch {
    /// Members of sets, and former members by set and subject.
    Members { there: Vec<Membership>, gone: Vec<(String, String)> },
    /// All rows of these objects in the table with this number.
    Objects { of: usize, objects: Vec<String>, grants: Vec<Grant> },
    /// All rows of these pairs of objects and subjects in that table.
    Pairs { of: usize, pairs: Vec<(String, String)>, grants: Vec<Grant> },
    /// The end: no part is missing.
    Done,
}

impl RowBatch {
    /// The same rows as those of the new version in a rollout.
    pub(super) fn of_new_version(mut self) -> Self {
        let (names, grants): (Vec<&mut String>, &mut [Grant]) = match &mut self {
            Self::Members { there, gone } => {
                let there = there.iter_mut().flat_map(|it| [&mut it.set, &mut it.subject]);
                (there.chain(gone.iter_mut().flat_map(|(set, subject)| [set, subject])).collect(), Default::default())
            }
            Self::Objects { objects, grants, .. } => (objects.iter_mut().collect(), grants.as_mut_slice()),
            Self::Pairs { pairs, grants, .. } => {
                (pairs.iter_mut().flat_map(|(object, subject)| [object, subject]).collect(), grants.as_mut_slice())
            }
            Self::Done => Default::default(),
        };
        for name in names.into_iter().chain(grants.iter_mut().flat_map(|it| [&mut it.object, &mut it.who])) {
            name.insert_str(0, NEW_VERSION);
        }
        self
    }
}

/// Who has a permission on an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Grant {
    pub(super) object: String,
    /// A set such as `group:eng#member`, or a subject such as `user:ada` or `user:*`.
    pub(super) who: String,
    pub(super) grant_kind: GrantKind,
    pub(super) until: Option<TimestampMs>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GrantKind {
    /// The subject has the permission.
    Allowed,
    /// The permission depends on values that only a request has.
    Conditional,
    /// The subject is an exception: everyone else has the permission.
    Excluded,
    /// The set is on one side of the term with this number.
    InTerm { term: usize, is_ban: bool, is_conditional: bool },
}

impl GrantKind {
    /// The value in the table. The kinds of tables have different values, so that a function which meets rows of another
    /// kind finds no grant in them: a transaction with an older snapshot calls the newest function.
    pub(super) fn text(self) -> String {
        match self {
            Self::Allowed => "allowed".to_owned(),
            Self::Conditional => "conditional".to_owned(),
            Self::Excluded => "excluded".to_owned(),
            Self::InTerm { term, is_ban, is_conditional } => {
                let side = if is_ban { "ban" } else { "grant" };
                format!("{}{side} {term}", if is_conditional { "conditional " } else { "" })
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Membership {
    /// `group:eng#member`.
    pub(super) set: String,
    /// `user:ada` or `user:*`.
    pub(super) subject: String,
    pub(super) is_conditional: bool,
    pub(super) until: Option<TimestampMs>,
}
