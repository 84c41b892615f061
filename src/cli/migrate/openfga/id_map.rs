//! The ids of stores and models at the destination. A cluster of Quorate keeps the source's ids. An OpenFGA server
//! assigns its own; they are saved in a file, so that the next run finds its copies, and for whoever changes the
//! clients.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_cli_common::failure::Failure;
use quorate_cli_common::file_permissions;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopiedStore {
    /// The id of the store at the destination.
    pub(super) id: String,
    /// The ids of its models at the destination, by their ids at the source.
    pub(super) models: BTreeMap<String, String>,
}

/// How ids at the destination are found.
pub(super) enum IdMap {
    /// The destination keeps the source's ids.
    Same,
    /// The destination assigns its own ids.
    Own { path: PathBuf, saved: IdMapFile },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdMapFile {
    format: u32,
    /// The server that assigned the ids.
    server: String,
    /// The copies, by the ids of their stores at the source.
    stores: BTreeMap<String, CopiedStore>,
}

impl IdMap {
    /// Loads the ids that the server at `server` has assigned so far.
    pub(super) fn open(path: &Path, server: &str) -> Result<Self, Failure> {
        let shown = path.display();
        let saved = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                IdMapFile { format: FORMAT, server: server.to_owned(), stores: BTreeMap::new() }
            }
            Err(error) => return Err(Failure::usage(format!("cannot read {shown}: {error}"))),
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| Failure::usage(format!("{shown} does not hold the ids of a migration: {error}")))?,
        };
        if saved.format != FORMAT {
            return Err(Failure::usage(format!("{shown} was written by another version of Quorate")));
        }
        if saved.server != server {
            return Err(Failure::usage(format!("{shown} has the ids that {} gave, not {server}", saved.server))
                .hint("choose another file with --ids"));
        }
        Ok(Self::Own { path: path.to_owned(), saved })
    }

    /// Returns the ids of a store's copy; `None` if they are unknown. The copy itself may not exist.
    pub(super) fn copy_of(&self, store: &str) -> Option<CopiedStore> {
        match self {
            Self::Same => Some(CopiedStore { id: store.to_owned(), models: BTreeMap::new() }),
            Self::Own { saved, .. } => saved.stores.get(store).cloned(),
        }
    }

    /// Returns the id of the store that `copy` can be a copy of.
    pub(super) fn original_of<'a>(&'a self, copy: &'a str) -> Option<&'a str> {
        match self {
            Self::Same => Some(copy),
            Self::Own { saved, .. } => saved.stores.iter().find(|(_, it)| it.id == copy).map(|(id, _)| id.as_str()),
        }
    }

    /// Saves the ids of a store's copy.
    pub(super) fn keep(&mut self, store: &str, copied: &CopiedStore) -> Result<(), Failure> {
        let Self::Own { path, saved } = self else { return Ok(()) };
        saved.stores.insert(store.to_owned(), copied.clone());
        let text = serde_json::to_string_pretty(saved).expect("texts can be written as JSON") + "\n";
        file_permissions::replace(path, text.as_bytes()).map_err(|error| {
            let CopiedStore { id, .. } = copied;
            Failure::new(format!("cannot write {}: {error}", path.display()))
                .hint(format!("the copy of store {store} is {id}; free disk space, and repeat the command"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_by_the_next_run_and_belong_to_one_server() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("ids.json");
        let mut ids = IdMap::open(&path, "a:1").expect("nothing is there");
        assert_eq!(ids.copy_of("S"), None);
        let copied = CopiedStore { id: "T".to_owned(), models: BTreeMap::from([("M".to_owned(), "N".to_owned())]) };
        ids.keep("S", &copied).expect("writable");
        assert_eq!(IdMap::open(&path, "a:1").expect("it is ours").copy_of("S"), Some(copied.clone()));
        assert_eq!([ids.original_of("T"), ids.original_of("S")], [Some("S"), None]);
        assert!(IdMap::open(&path, "b:1").err().expect("another server").message().contains("a:1 gave, not b:1"));
        fs::write(&path, "{}").expect("writable");
        assert!(IdMap::open(&path, "a:1").err().expect("no ids").message().contains("does not hold the ids"));
        IdMap::Same.keep("S", &copied).expect("nothing is to be kept");
        assert_eq!(IdMap::Same.copy_of("S").map(|it| it.id).as_deref(), Some("S"));
    }
}
