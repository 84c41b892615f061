//! Atomically installs new data in a node's data directory, so that a crash leaves the old or the new data and never a
//! mixture. The data is that of a new member, or of a *founding*: a new cluster, with a new lineage (identity), whose
//! data replaces the old data, as in a recovery.
//!
//! ```text
//! founding/        being created; garbage, unless a process is working on it
//! founded/         complete and durable: from its rename on, the new cluster counts
//!   log/ state/ identity
//! before-LINEAGE/  the previous data
//! ```
//! The rename to `founded` is the commit point. The steps after it are finished by the next process that opens the
//! directory, before it does anything else, and can be repeated from any point.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_core::model::data_directory::{DATABASES, IDENTITY, SNAPSHOTS};

use super::identity::{DataDir, Identity, IdentityError, failed, make_private, read_identity, write_identity};

const PARTIAL_DIR: &str = "founding";
const COMPLETE_DIR: &str = "founded";
pub(super) const ASIDE_PREFIX: &str = "before-";

/// The steps of a founding, in order. A test stops at each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SwapStep {
    /// All new data is durable beside the old data.
    Made,
    /// From here on the new data counts.
    Decided,
    /// The old snapshots are set aside.
    SnapshotsAside,
    /// The new log is in its place.
    LogPlaced,
    /// The new state is in its place.
    StatePlaced,
    /// The new identity is in its place.
    IdentityPlaced,
}

type StepHook<'a> = &'a mut dyn FnMut(SwapStep) -> Result<(), IdentityError>;

/// The directory for the old data of a founding.
fn aside(dir: &Path, old: Identity) -> PathBuf {
    dir.join(format!("{ASIDE_PREFIX}{:016x}", old.membership.lineage))
}

/// Whether a directory has data of a node, or the rest of it.
pub(super) fn holds_data(dir: &Path) -> bool {
    DATABASES.into_iter().chain([IDENTITY, COMPLETE_DIR]).any(|name| dir.join(name).exists())
}

impl DataDir {
    /// Creates an empty directory for the `log` and the `state` of a new cluster.
    pub(super) fn begin_founding(&self) -> Result<PathBuf, IdentityError> {
        if let Some(old) = read_identity(self.path())?
            && aside(self.path(), old).exists()
        {
            return Err(IdentityError::Aside(aside(self.path(), old)));
        }
        let making = self.path().join(PARTIAL_DIR);
        remove(&making)?;
        fs::create_dir(&making).map_err(failed(&making))?;
        make_private(&making)?;
        Ok(making)
    }

    /// Puts the data in that directory into effect, with this identity.
    pub(super) fn decide_founding(&self, identity: Identity) -> Result<(), IdentityError> {
        self.decide_founding_by_steps(identity, &mut |_| Ok(()))
    }

    fn decide_founding_by_steps(&self, identity: Identity, reached: StepHook<'_>) -> Result<(), IdentityError> {
        let making = self.path().join(PARTIAL_DIR);
        let made = self.path().join(COMPLETE_DIR);
        write_identity(&making, identity)?;
        DATABASES.into_iter().try_for_each(|name| make_private(&making.join(name)))?;
        sync_tree(&making)?;
        reached(SwapStep::Made)?;
        rename(&making, &made)?;
        reached(SwapStep::Decided)?;
        self.install(reached)
    }

    /// Finishes a founding that was decided, and removes one that was not.
    pub(super) fn finish_founding(&self) -> Result<(), IdentityError> {
        if self.path().join(COMPLETE_DIR).exists() {
            self.install(&mut |_| Ok(()))?;
        }
        remove(&self.path().join(PARTIAL_DIR))
    }

    fn install(&self, reached: StepHook<'_>) -> Result<(), IdentityError> {
        let dir = self.path();
        let made = self.path().join(COMPLETE_DIR);
        // The identities are exchanged last: until then, they show that old data is left to set aside, and its directory.
        let old = match read_identity(&made)? {
            Some(new) => read_identity(dir)?.filter(|old| *old != new),
            None => None,
        };
        let set_aside = |name: &str| -> Result<(), IdentityError> {
            let (Some(old), path) = (old, dir.join(name)) else { return Ok(()) };
            if !path.exists() {
                return Ok(());
            }
            let aside = aside(dir, old);
            fs::create_dir_all(&aside).map_err(failed(&aside))?;
            make_private(&aside)?;
            rename(&path, &aside.join(name))
        };
        set_aside(SNAPSHOTS)?;
        reached(SwapStep::SnapshotsAside)?;
        for (name, step) in DATABASES.into_iter().zip([SwapStep::LogPlaced, SwapStep::StatePlaced]) {
            if made.join(name).exists() {
                set_aside(name)?;
                rename(&made.join(name), &dir.join(name))?;
            }
            reached(step)?;
        }
        if made.join(IDENTITY).exists() {
            set_aside(IDENTITY)?;
            rename(&made.join(IDENTITY), &dir.join(IDENTITY))?;
        }
        reached(SwapStep::IdentityPlaced)?;
        remove(&made)
    }
}

/// Moves a file or a directory, and makes both ends durable.
fn rename(from: &Path, to: &Path) -> Result<(), IdentityError> {
    fs::rename(from, to).map_err(failed(to))?;
    for directory in [to.parent(), from.parent()].into_iter().flatten() {
        sync(directory)?;
    }
    Ok(())
}

fn remove(path: &Path) -> Result<(), IdentityError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(failed(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn sync(path: &Path) -> Result<(), IdentityError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(failed(path))
}

/// Makes a directory and all in it durable, the deepest first.
fn sync_tree(path: &Path) -> Result<(), IdentityError> {
    for entry in fs::read_dir(path).map_err(failed(path))? {
        let entry = entry.map_err(failed(path))?;
        let is_directory = entry.file_type().map_err(failed(&entry.path()))?.is_dir();
        if is_directory { sync_tree(&entry.path())? } else { sync(&entry.path())? }
    }
    sync(path)
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{Lineage, NodeId, NodeIdentity};

    use super::super::identity::Origin;
    use super::*;

    const OLD: Identity =
        Identity { membership: NodeIdentity { lineage: Lineage(0xa), node_id: NodeId(2) }, origin: Origin::Join };
    const NEW: Identity =
        Identity { membership: NodeIdentity { lineage: Lineage(0xb), node_id: NodeId(2) }, origin: Origin::Recover };
    const STEPS: [SwapStep; 6] = [
        SwapStep::Made,
        SwapStep::Decided,
        SwapStep::SnapshotsAside,
        SwapStep::LogPlaced,
        SwapStep::StatePlaced,
        SwapStep::IdentityPlaced,
    ];

    fn fill(dir: &Path, names: &[&str], text: &str) {
        for name in names {
            fs::create_dir_all(dir.join(name)).unwrap();
            fs::write(dir.join(name).join("content"), text).unwrap();
        }
    }

    fn content(dir: &Path) -> Vec<String> {
        let read = |name| fs::read_to_string(dir.join(name).join("content")).unwrap_or_default();
        [SNAPSHOTS, "log", "state"].map(read).into()
    }

    fn stop_at(stop: Option<SwapStep>) -> impl FnMut(SwapStep) -> Result<(), IdentityError> {
        move |step| if Some(step) == stop { Err(IdentityError::Leftover(PathBuf::new())) } else { Ok(()) }
    }

    #[test]
    fn a_founding_that_stops_anywhere_leaves_the_old_or_becomes_the_new() {
        for stop in STEPS.map(Some).into_iter().chain([None]) {
            for with_old in [true, false] {
                let home = tempfile::tempdir().unwrap();
                let data = DataDir::open(home.path()).unwrap();
                if with_old {
                    fill(home.path(), &[SNAPSHOTS, "log", "state"], "old");
                    data.write_identity(OLD).unwrap();
                }
                fill(&data.begin_founding().unwrap(), &DATABASES, "new");
                let decided = data.decide_founding_by_steps(NEW, &mut stop_at(stop));
                assert_eq!(decided.is_err(), stop.is_some());
                drop(data);
                // As the next start does; a second crash on the way changes nothing.
                for again in STEPS.map(Some).into_iter().skip(2).chain([None]) {
                    let made = home.path().join(COMPLETE_DIR).exists();
                    assert!(!made || stop != Some(SwapStep::Made), "not decided yet");
                    let data = DataDir::unfinished(home.path());
                    if made {
                        let _ = data.install(&mut stop_at(again));
                    }
                }
                let data = DataDir::open(home.path()).unwrap();
                let identity = data.identity().unwrap();
                let found = content(home.path());
                if stop == Some(SwapStep::Made) {
                    let old = with_old.then_some(OLD);
                    let kept = if with_old { ["old"; 3] } else { [""; 3] };
                    assert_eq!((identity, found), (old, kept.map(String::from).to_vec()), "{stop:?}");
                } else {
                    assert_eq!(identity, Some(NEW), "{stop:?}");
                    assert_eq!(found, ["", "new", "new"], "{stop:?}");
                    let kept = if with_old { ["old"; 3] } else { [""; 3] };
                    assert_eq!(content(&aside(home.path(), OLD)), kept, "{stop:?}");
                }
                for rubbish in [PARTIAL_DIR, COMPLETE_DIR] {
                    assert!(!home.path().join(rubbish).exists(), "{stop:?}");
                }
            }
        }
    }

    #[test]
    fn a_founding_does_not_overwrite_data_that_was_set_aside() {
        let home = tempfile::tempdir().unwrap();
        let data = DataDir::open(home.path()).unwrap();
        fill(home.path(), &DATABASES, "old");
        data.write_identity(OLD).unwrap();
        fill(home.path(), &["before-000000000000000a"], "precious");
        assert!(matches!(data.begin_founding(), Err(IdentityError::Aside(_))));
    }
}
