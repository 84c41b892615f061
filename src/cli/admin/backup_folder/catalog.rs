//! The backups of a place, and the choice of one. Their names are `LINEAGE-INDEX`, and in an archive `LINEAGE-INDEX-WRITER`.
//!
//! Invariant: a backup whose manifest cannot be read never gives way to an earlier state unasked.

use quorate_backup::{Archive, ArchiveError, Base};
use quorate_cli_common::failure::Failure;

use super::manifest::Manifest;
use super::repository::Repository;

/// The failure of a command for the error of an archive.
pub fn failure(ArchiveError { message, hint }: ArchiveError) -> Failure {
    hint.into_iter().fold(Failure::new(message), Failure::hint)
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// Its name in its place.
    pub name: String,
    /// Its state and its files.
    pub manifest: Manifest,
    /// Whether it may lack writes from long before it was made.
    pub is_stale: bool,
    /// Its objects, if it is in an archive.
    pub base: Option<Base>,
}

impl Backup {
    /// A backup in a repository.
    pub fn in_repository(manifest: Manifest, is_stale: bool) -> Self {
        Self { name: manifest.name(), manifest, is_stale, base: None }
    }

    /// A backup in an archive.
    pub fn in_archive(base: Base) -> Self {
        Self {
            name: base.name.clone(),
            manifest: Manifest::of_base(&base),
            is_stale: base.state.stale,
            base: Some(base),
        }
    }

    /// Its rank among the bases of a continuous backup; 0 if it is none, and has no log.
    pub fn sequence(&self) -> u64 {
        self.base.as_ref().map_or(0, |base| base.state.sequence)
    }

    /// Whether reading it takes a private key.
    pub fn is_encrypted(&self) -> bool {
        self.base.as_ref().is_some_and(Base::is_encrypted)
    }
}

/// A backup by its name, or why its manifest cannot be read.
pub type NamedBackup = (String, Result<Backup, Failure>);

struct Entry {
    name: String,
    /// `false` if that is unknown.
    is_stale: bool,
    backup: Result<Backup, Failure>,
}

impl Entry {
    fn backup(&self) -> Result<&Backup, Failure> {
        self.backup.as_ref().map_err(|failure| Failure::new(failure.whole()))
    }
}

/// The backups of a place, in order of lineage and index.
pub struct Catalog {
    place: String,
    entries: Vec<Entry>,
    /// The names of what is still being written, or was interrupted.
    pub unfinished: Vec<String>,
}

impl Catalog {
    pub(super) fn of_repository(repository: &Repository) -> Result<Self, Failure> {
        let entry = |name: String| {
            let is_stale = repository.is_stale(&name);
            let backup = repository.manifest(&name).map(|manifest| Backup::in_repository(manifest, is_stale));
            Entry { name, is_stale, backup }
        };
        let entries = repository.names()?.into_iter().map(entry).collect();
        Ok(Self { place: repository.path().display().to_string(), entries, unfinished: Vec::new() })
    }

    pub(super) async fn of_archive(archive: &Archive) -> Result<Self, Failure> {
        let mut catalog = Self { place: archive.address().to_string(), entries: Vec::new(), unfinished: Vec::new() };
        for (name, base) in archive.bases().await.map_err(failure)? {
            let Some(base) = base.transpose() else {
                catalog.unfinished.push(name);
                continue;
            };
            let backup = base.map(Backup::in_archive).map_err(failure);
            catalog.entries.push(Entry { name, is_stale: backup.as_ref().is_ok_and(|backup| backup.is_stale), backup });
        }
        Ok(catalog)
    }

    /// The backups whose manifests can be read.
    pub fn whole(&self) -> impl Iterator<Item = &Backup> {
        self.entries.iter().filter_map(|entry| entry.backup.as_ref().ok())
    }

    /// The lineages of all backups, also of damaged ones.
    pub fn lineages(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|entry| Some(position(&entry.name)?.0))
    }

    /// Why the manifests of the others cannot be read.
    pub fn damaged(&self) -> impl Iterator<Item = Failure> {
        self.entries.iter().filter_map(|entry| entry.backup().err())
    }

    /// All backups. Fails if the manifest of one cannot be read.
    pub fn into_backups(self) -> Result<Vec<Backup>, Failure> {
        self.entries.into_iter().map(|entry| entry.backup).collect()
    }

    /// The backups with this index or name; by default all. Fails if there is none.
    pub fn into_matches(mut self, at: Option<&str>) -> Result<Vec<NamedBackup>, Failure> {
        self.entries.retain(|entry| at.is_none_or(|at| is_called(&entry.name, at)));
        if self.entries.is_empty() {
            return Err(self.none(at));
        }
        Ok(self.entries.into_iter().map(|entry| (entry.name, entry.backup)).collect())
    }

    /// The name of the only backup with this index or name, which may be damaged or unfinished.
    pub fn only_name(&self, at: &str) -> Result<String, Failure> {
        let names = self.entries.iter().map(|entry| &entry.name).chain(&self.unfinished);
        match Vec::from_iter(names.map(String::as_str).filter(|name| is_called(name, at)))[..] {
            [name] => Ok(name.to_owned()),
            [] => Err(self.none(Some(at))),
            ref names => Err(ambiguous(at, names)),
        }
    }

    /// The backup with this index or name; by default the most recent one that is not stale. Of several backups of the same
    /// state, it is the most recent one, and a stale one only if all are.
    pub fn pick(&self, at: Option<&str>) -> Result<Backup, Failure> {
        let Some(at) = at else { return self.newest() };
        let meant: Vec<&Entry> = self.entries.iter().filter(|entry| is_called(&entry.name, at)).collect();
        if let [only] = meant[..] {
            return only.backup().cloned();
        }
        let whole = meant.iter().filter_map(|entry| entry.backup.as_ref().ok());
        let best = whole.clone().max_by_key(|one| (!one.is_stale, one.manifest.created_ms));
        let is_same = |best: &&Backup| {
            whole.clone().filter(|one| one.manifest.backed_up == best.manifest.backed_up).count() == meant.len()
        };
        match best.filter(is_same) {
            Some(best) => Ok(best.clone()),
            None if meant.is_empty() => Err(self.none(Some(at))),
            None => Err(ambiguous(at, &Vec::from_iter(meant.iter().map(|entry| entry.name.as_str())))),
        }
    }

    fn newest(&self) -> Result<Backup, Failure> {
        let current = self.entries.iter().filter(|entry| !entry.is_stale);
        let whole = current.clone().filter_map(|entry| entry.backup.as_ref().ok());
        let newest = whole.max_by_key(|one| (one.manifest.created_ms, one.manifest.backed_up.revision));
        // A damaged manifest does not matter if its name shows an earlier state of the same cluster.
        for entry in current.filter(|entry| newest.is_none_or(|newest| !is_earlier(&entry.name, &newest.name))) {
            entry.backup()?;
        }
        newest.cloned().ok_or_else(|| match self.entries.is_empty() {
            true => self.none(None),
            false => Failure::new(format!("{} holds only stale backups, which may lack revocations", self.place))
                .hint("`quorate backup list` shows them; to use one all the same, name it with --at"),
        })
    }

    /// The name of the stale backup with the latest state of the same cluster, if that is later than the backup `name`.
    pub fn later_stale(&self, name: &str) -> Option<&str> {
        self.entries.iter().rfind(|entry| entry.is_stale && is_earlier(name, &entry.name)).map(|entry| &*entry.name)
    }

    /// The same among the unfinished ones.
    pub fn later_unfinished(&self, name: &str) -> Option<&str> {
        self.unfinished.iter().map(String::as_str).rfind(|other| is_earlier(name, other))
    }

    fn none(&self, at: Option<&str>) -> Failure {
        match at {
            None => Failure::new(format!("{} holds no backup", self.place)),
            Some(at) => Failure::new(format!("{} holds no backup at {at}", self.place))
                .hint("`quorate backup list` shows the existing ones"),
        }
    }
}

fn ambiguous(at: &str, names: &[&str]) -> Failure {
    Failure::usage(format!("--at {at} matches several backups; name one of {}", names.join(", ")))
}

/// The lineage and the index in a name.
pub fn position(name: &str) -> Option<(&str, u64)> {
    let mut parts = name.split('-');
    Some((parts.next()?, parts.next()?.parse().ok()?))
}

/// Whether `at` is the name, the index, or the name without its writer.
fn is_called(name: &str, at: &str) -> bool {
    name == at
        || position(name)
            .is_some_and(|(lineage, index)| at.parse() == Ok(index) || at == format!("{lineage}-{index:020}"))
}

/// Whether the backup `name` has an earlier state of the same cluster than the backup `other`.
fn is_earlier(name: &str, other: &str) -> bool {
    position(name).zip(position(other)).is_some_and(|(own, other)| own.0 == other.0 && own.1 < other.1)
}

#[cfg(test)]
mod tests {
    use quorate_backup::{BaseState, Digest};

    use super::*;

    fn entry(index: u64, writer: u8, hash: u8, stale: bool) -> Entry {
        let name = format!("00000000000000ab-{index:020}-{writer}");
        let state = BaseState {
            lineage: 0xab,
            index,
            term: 1,
            state_hash: Digest([hash; 32]),
            node_id: 1,
            oldest_index: 1,
            version: String::new(),
            created_ms: writer.into(),
            stale,
            sequence: 0,
        };
        let backup =
            Backup::in_archive(Base { name: name.clone(), state, encrypted_to: Vec::new(), files: Vec::new() });
        Entry { name, is_stale: stale, backup: Ok(backup) }
    }

    #[test]
    fn an_index_names_several_backups_only_if_they_have_one_state() {
        let entries = vec![
            entry(5, 1, 0, false),
            entry(5, 2, 0, false),
            entry(5, 3, 0, true),
            entry(6, 4, 0, false),
            entry(6, 5, 1, false),
        ];
        let names: Vec<String> = entries.iter().map(|entry| entry.name.clone()).collect();
        let unfinished = entry(7, 6, 0, false).name;
        let catalog = Catalog { place: String::new(), entries, unfinished: vec![unfinished.clone()] };
        let pick = |at| catalog.pick(at).map(|backup| backup.name).map_err(|failure| failure.whole());
        for at in ["5", "00000000000000ab-00000000000000000005"] {
            assert_eq!(pick(Some(at)).unwrap(), names[1]);
            catalog.only_name(at).expect_err("a removal must not choose");
        }
        assert!(pick(Some("6")).unwrap_err().contains("several"), "the volumes were set back in between");
        assert_eq!((pick(Some(&names[3])).unwrap(), pick(None).unwrap()), (names[3].clone(), names[4].clone()));
        assert!(pick(Some("7")).unwrap_err().contains("no backup at 7"));
        assert_eq!(
            (catalog.only_name("7").unwrap(), catalog.later_unfinished(&names[4])),
            (unfinished.clone(), Some(&*unfinished))
        );
        assert_eq!(catalog.later_stale(&names[1]), None);
    }
}
