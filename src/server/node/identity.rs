//! The identity of a node on disk: the `identity` file in its data directory.
//!
//! The file comes into its place together with the databases of the new member (`data_dir_swap`). So no
//! crash leaves databases without an identity, or the reverse. Such a directory is refused: a node that guessed could
//! vote twice in one term or lose what it acknowledged.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_core::model::{Lineage, NodeId, NodeIdentity, data_directory};
use quorate_io::atomic_file::{Access, AtomicFile, Durability};
use quorate_keys::KEY_USE_FILE;
use quorate_runtime::log_warn;
use serde::{Deserialize, Serialize};

use super::data_dir_swap::ASIDE_PREFIX;

const FORMAT: u32 = 1;
/// The mode of a new data directory: only its owner has access.
const OWNER_ONLY: u32 = 0o700;
/// The permissions of the group, and of all other users.
const OTHER_USERS: u32 = 0o077;

/// Why the data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file operation failed.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is in use by another quorate process; stop that one, or give this one its own --data-dir", .0.display())]
    InUse(PathBuf),
    /// The identity file cannot be parsed.
    #[error(
        "{} is damaged ({reason}); move the whole data directory away, and join as a new node with an empty one",
        path.display()
    )]
    Damaged { path: PathBuf, reason: String },
    /// The data that an earlier founding set aside is in the way.
    #[error("{} contains the data from before an earlier recovery; move it elsewhere first", .0.display())]
    Aside(PathBuf),
    #[error("{} is not empty; restore the backup into an empty or a new directory", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "{} contains databases but no identity file: it was removed, or an earlier version was interrupted during setup. Put \
         the file back if you have it; otherwise move the whole data directory away, and start over with an empty one",
        .0.display()
    )]
    Leftover(PathBuf),
    #[error(
        "{} says that this is node {node_id}, but its databases are gone. A node cannot come back with an empty disk under \
         its old id: move the rest of the data directory away, and join as a new node with an empty one",
        path.display()
    )]
    Wiped { path: PathBuf, node_id: NodeId },
}

/// How a node became a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Origin {
    /// It created the cluster.
    Init,
    /// It joined an existing cluster.
    Join,
    /// It founded a new cluster from its remaining data of another one.
    Recover,
    /// It founded a cluster from a backup.
    Restore,
}

/// The content of the identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) membership: NodeIdentity,
    pub(super) origin: Origin,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    format: u32,
    lineage: String,
    node_id: NodeId,
    origin: Origin,
}

/// A data directory that is locked by this process.
pub(super) struct DataDir {
    path: PathBuf,
    // Held for its lock.
    _lock: File,
}

impl DataDir {
    /// Creates the directory if it is missing, locks it, and finishes a founding in it.
    pub(super) fn open(path: &Path) -> Result<Self, IdentityError> {
        create(path).map_err(failed(path))?;
        // The directory itself must survive a power failure, not only its content.
        let parent = path.canonicalize().map_err(failed(path))?.parent().map(Path::to_owned);
        if let Some(parent) = parent {
            File::open(&parent).and_then(|dir| dir.sync_all()).map_err(failed(&parent))?;
        }
        let lock_path = path.join(data_directory::LOCK);
        let lock = File::create(&lock_path).map_err(failed(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => {
                let data = Self { path: path.to_owned(), _lock: lock };
                data.finish_founding()?;
                data.make_data_private()?;
                Ok(data)
            }
            Err(TryLockError::WouldBlock) => Err(IdentityError::InUse(path.to_owned())),
            Err(TryLockError::Error(source)) => Err(failed(&lock_path)(source)),
        }
    }

    /// Takes the data away from other users. The directory itself keeps its permissions: the root of a volume often has another
    /// owner, and may contain other files.
    fn make_data_private(&self) -> Result<(), IdentityError> {
        const NAMES: [&str; 4] = [data_directory::LOG, data_directory::STATE, data_directory::SNAPSHOTS, KEY_USE_FILE];
        for entry in fs::read_dir(&self.path).map_err(failed(&self.path))? {
            let name = entry.map_err(failed(&self.path))?.file_name();
            if name.to_str().is_some_and(|name| NAMES.contains(&name) || name.starts_with(ASIDE_PREFIX)) {
                make_private(&self.path.join(name))?;
            }
        }
        Ok(())
    }

    /// A directory as a crash left it.
    #[cfg(test)]
    pub(super) fn unfinished(path: &Path) -> Self {
        Self { path: path.to_owned(), _lock: File::create(path.join(data_directory::LOCK)).expect("writable") }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The identity of this node; `None` before it is a member.
    pub(super) fn identity(&self) -> Result<Option<Identity>, IdentityError> {
        let databases = data_directory::DATABASES.map(|name| self.path.join(name).exists());
        let Some(identity) = read_identity(&self.path)? else {
            return if databases.contains(&true) { Err(IdentityError::Leftover(self.path.clone())) } else { Ok(None) };
        };
        if databases.contains(&false) {
            return Err(IdentityError::Wiped { path: self.path.clone(), node_id: identity.membership.node_id });
        }
        Ok(Some(identity))
    }

    /// Makes this the identity of the node.
    #[cfg(test)]
    pub(super) fn write_identity(&self, identity: Identity) -> Result<(), IdentityError> {
        write_identity(&self.path, identity)
    }
}

/// Creates a data directory if it is missing, for its owner alone: its files show who may do what. An existing one keeps
/// its permissions, and only the data in it is private.
fn create(path: &Path) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|found| !found.is_dir()) {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(path)
}

/// Removes the permissions of the group and of other users from a file or a directory, if it exists.
pub(super) fn make_private(path: &Path) -> Result<(), IdentityError> {
    let restricted = fs::metadata(path).and_then(|found| {
        let mode = found.permissions().mode();
        if mode & OTHER_USERS == 0 {
            Ok(())
        } else {
            fs::set_permissions(path, Permissions::from_mode(mode & !OTHER_USERS))
        }
    });
    match restricted {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // The node is one of those other users, as in a pod whose user has changed, and whose volume belongs to its group.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            log_warn!(path = %path.display(), "other users may read this, and only its owner can change that: use chown");
            Ok(())
        }
        other => other.map_err(failed(path)),
    }
}

/// Writes the identity file of a directory, durably and in one step.
pub(super) fn write_identity(dir: &Path, identity: Identity) -> Result<(), IdentityError> {
    let path = dir.join(data_directory::IDENTITY);
    let temporary = dir.join("identity.tmp");
    let Identity { membership: NodeIdentity { lineage, node_id }, origin } = identity;
    let record = Record { format: FORMAT, lineage: format!("{lineage:016x}"), node_id, origin };
    let text = toml::to_string(&record).expect("a flat record of numbers and names is always TOML");
    let mut file = AtomicFile::create(&temporary, Access::Umask).map_err(failed(&temporary))?;
    file.write_all(text.as_bytes()).map_err(failed(&temporary))?;
    file.commit(&path, Durability::ContentAndName).map_err(failed(&path))
}

/// Reads the identity file of a directory; `None` if there is none.
pub(super) fn read_identity(dir: &Path) -> Result<Option<Identity>, IdentityError> {
    let path = dir.join(data_directory::IDENTITY);
    match fs::read(&path) {
        Ok(bytes) => {
            parse(&String::from_utf8_lossy(&bytes)).map(Some).map_err(|reason| IdentityError::Damaged { path, reason })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(failed(&path)(source)),
    }
}

fn parse(text: &str) -> Result<Identity, String> {
    let record: Record = toml::from_str(text).map_err(|error| error.message().to_owned())?;
    if record.format != FORMAT {
        return Err(format!("this version reads format {FORMAT}, not format {}", record.format));
    }
    let lineage = u64::from_str_radix(&record.lineage, 16).map_err(|error| format!("lineage: {error}"))?;
    Ok(Identity {
        membership: NodeIdentity { lineage: Lineage(lineage), node_id: record.node_id },
        origin: record.origin,
    })
}

pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    let path = path.to_owned();
    move |source| IdentityError::Io { path, source }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::NodeId;

    use super::*;

    const NODE: Identity =
        Identity { membership: NodeIdentity { lineage: Lineage(0xfeed), node_id: NodeId(3) }, origin: Origin::Join };

    fn member_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log", "state"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        dir
    }

    #[test]
    fn a_new_directory_has_no_identity_and_keeps_the_one_written() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(data.identity().unwrap(), None);
        fs::create_dir(dir.path().join("log")).unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        data.write_identity(NODE).unwrap();
        assert_eq!(data.identity().unwrap(), Some(NODE));
    }

    #[test]
    fn a_new_directory_is_private_and_an_existing_one_is_left_as_it_is() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("data");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        drop(DataDir::open(&path).unwrap());
        assert_eq!(mode(), OWNER_ONLY);
        fs::set_permissions(&path, Permissions::from_mode(0o750)).unwrap();
        drop(DataDir::open(&path).unwrap());
        assert_eq!(mode(), 0o750);
        let file = path.join("lock");
        let Err(error) = DataDir::open(&file) else { panic!("it is a file") };
        assert!(error.to_string().ends_with("lock: not a directory"), "{error}");
    }

    #[test]
    fn the_data_of_an_earlier_version_becomes_private_and_other_files_stay_as_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["log", "state", "snapshots", "before-000000000000feed", "certificates"];
        for path in names.map(|name| dir.path().join(name)) {
            fs::create_dir(&path).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        }
        drop(DataDir::open(dir.path()).unwrap());
        let modes = names.map(|name| fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [OWNER_ONLY, OWNER_ONLY, OWNER_ONLY, OWNER_ONLY, 0o755]);
    }

    #[test]
    fn one_process_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let _held = DataDir::open(dir.path()).unwrap();
        assert!(matches!(DataDir::open(dir.path()), Err(IdentityError::InUse(_))));
    }

    #[test]
    fn databases_without_identity_and_identity_without_databases_are_refused() {
        let dir = member_dir();
        let data = DataDir::open(dir.path()).unwrap();
        assert!(matches!(data.identity(), Err(IdentityError::Leftover(_))));
        data.write_identity(NODE).unwrap();
        fs::remove_dir(dir.path().join("log")).unwrap();
        assert!(matches!(data.identity(), Err(IdentityError::Wiped { node_id: NodeId(3), .. })));
    }

    #[test]
    fn a_damaged_identity_is_refused() {
        let dir = member_dir();
        let data = DataDir::open(dir.path()).unwrap();
        for text in
            ["", "format = 2\nlineage = \"1\"\nnode_id = 1\norigin = \"init\"\n", "format = 1\nlineage = \"x\"\n"]
        {
            fs::write(dir.path().join("identity"), text).unwrap();
            assert!(matches!(data.identity(), Err(IdentityError::Damaged { .. })), "{text:?}");
        }
    }
}
