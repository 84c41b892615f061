//! Reads the subjects of `quorate subject suspend` and `resume` from arguments and a file. Groups them by the store and
//! the origin of their suspensions (who made them: an operator, or a named system such as an identity provider).
//!
//! A line of `quorate subject list --json` names one suspension of a subject, and `resume` must end that one and no other.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::text_file;
use quorate_core::model::{ObjectRef, SourceName, StoreRef, escape_id};
use quorate_validation::FILE_BYTES;
use quorate_validation::text_format::fields::FieldRules;
use quorate_validation::text_format::subject_list::{self, ALL_STORES, ListedSubject, NO_ORIGIN};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Stores {
    /// In this store; without a name, in the store of the key.
    One(Option<StoreRef>),
    All,
}

/// Which of a subject's suspensions is meant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Target {
    pub(crate) stores: Stores,
    /// `None` for an operator.
    pub(crate) origin: Option<SourceName>,
}

impl Target {
    pub(crate) fn is_in_all_stores(&self) -> bool {
        self.stores == Stores::All
    }

    pub(crate) fn origin_name(&self) -> String {
        self.origin.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// The flags for calls about this target. The zookie of a change in all stores is one of the default store.
    pub(crate) fn connection(&self, flags: &ConnectionArgs) -> ConnectionArgs {
        match &self.stores {
            Stores::One(Some(store)) => flags.clone().in_store(store.clone()),
            Stores::One(None) | Stores::All => flags.without_store(),
        }
    }

    /// This target, with the store and the origin that `listed` names instead.
    pub(crate) fn as_listed(&self, listed: &ListedSubject) -> Result<Self, String> {
        let stores = match listed.store.as_deref() {
            None => self.stores.clone(),
            Some(ALL_STORES) => Stores::All,
            Some("") => return Err(format!("the store is empty; write its name, or {ALL_STORES} for all stores")),
            Some(name) => Stores::One(Some(name.parse().map_err(|error| format!("store: {error}"))?)),
        };
        let origin = match listed.origin.as_deref() {
            None => self.origin.clone(),
            Some("" | NO_ORIGIN) => None,
            Some(name) => Some(SourceName::new(name).map_err(|error| format!("origin: {error}"))?),
        };
        Ok(Self { stores, origin })
    }
}

/// Subjects with the same target.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) target: Target,
    pub(crate) subjects: Vec<ObjectRef>,
}

/// Groups the subjects in the order of their first mention, each once for each target.
pub(crate) fn group(subjects: impl IntoIterator<Item = (Target, ObjectRef)>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut positions = HashMap::new();
    let mut seen = HashSet::new();
    for (target, subject) in subjects {
        let position = *positions.entry(target.clone()).or_insert_with(|| {
            groups.push(Group { target, subjects: Vec::new() });
            groups.len() - 1
        });
        if seen.insert((position, subject.clone())) {
            groups[position].subjects.push(subject);
        }
    }
    groups
}

pub(crate) fn refusal(path: &Path, problem: String) -> Failure {
    Failure::usage(format!("{}: {problem}; nothing was changed", path.display()))
}

/// Reads the subjects of a file, each with the target that `target_of` finds for its line.
pub(crate) fn read(
    path: &Path,
    escapes_ids: bool,
    mut target_of: impl FnMut(&ListedSubject) -> Result<Target, String>,
) -> Result<Vec<(Target, ObjectRef)>, Failure> {
    let refuse = |problem: String| refusal(path, problem);
    let text = text_file::read(path, FILE_BYTES).map_err(|error| refuse(error.to_string()))?;
    let found = subject_list::read(&text, FieldRules { dates: None, escapes_ids });
    let found = found.map_err(|error| refuse(error.to_string()))?;
    if found.is_empty() {
        return Err(refuse("there are no subjects in it".to_owned()));
    }
    let mut convert = |listed: ListedSubject| -> Result<_, String> {
        let target = target_of(&listed)?;
        if !escapes_ids {
            return Ok((target, listed.subject));
        }
        let mut id = String::new();
        escape_id(listed.subject.object_id.as_str(), &mut id);
        Ok((target, ObjectRef::new(listed.subject.object_type.as_str(), &id).map_err(|error| error.to_string())?))
    };
    let entry = |listed: ListedSubject| {
        let line = listed.line;
        convert(listed).map_err(|problem| refuse(format!("line {line}: {problem}")))
    };
    found.into_iter().map(entry).collect()
}
