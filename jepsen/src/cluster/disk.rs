//! A node's disk: a file system inside an image file, which can lose unflushed data, freeze, and be full.

use std::fs;
use std::path::{Path, PathBuf};

use super::command::{SystemError, run};

const IMAGE_BYTES: u64 = 3 << 29; // Sparse: only what is written takes room.

/// Journal commits are rare: unflushed data stays in memory for long, so that a power cut has something to lose.
const OPTIONS: &str = "loop,commit=300,noauto_da_alloc";

/// A mounted image. Dropping it unmounts it.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount: PathBuf,
}

impl Disk {
    /// Creates and mounts an image in `folder`.
    pub(super) fn create(folder: &Path, node: usize) -> Result<Self, SystemError> {
        let disk = Self { image: folder.join(format!("disk-{node}")), mount: folder.join(format!("node-{node}")) };
        let failed = |what: &Path, error: std::io::Error| SystemError {
            command: format!("making {}", what.display()),
            complaint: error.to_string(),
        };
        fs::create_dir_all(&disk.mount).map_err(|error| failed(&disk.mount, error))?;
        let file = fs::File::create(&disk.image).map_err(|error| failed(&disk.image, error))?;
        file.set_len(IMAGE_BYTES).map_err(|error| failed(&disk.image, error))?;
        run(&format!("mkfs.ext4 -q -F {}", disk.image.display()))?;
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    pub(super) fn path(&self) -> &Path {
        &self.mount
    }

    fn mount(&self) -> Result<(), SystemError> {
        run(&format!("mount -o {OPTIONS} {} {}", self.image.display(), self.mount.display())).map(drop)
    }

    /// Puts the disk into the state after a power cut at this moment; its node must be dead. Copies the image while it
    /// is mounted, so that the copy lacks what the kernel has not written yet. Returns whether anything was lost.
    pub fn cut(&self) -> Result<bool, SystemError> {
        // The control: written and not flushed. If it survives, the power cut lost nothing.
        let control = self.mount.join("control");
        let written = fs::write(&control, vec![7_u8; 100_000]).is_ok();
        let copy = self.image.with_extension("copy");
        run(&format!("cp --sparse=always {} {}", self.image.display(), copy.display()))?;
        run(&format!("umount {}", self.mount.display()))?;
        fs::rename(&copy, &self.image)
            .map_err(|error| SystemError { command: "rename".to_owned(), complaint: error.to_string() })?;
        self.mount()?;
        let survived = fs::read(&control).unwrap_or_default();
        Ok(written && survived.iter().all(|byte| *byte == 0))
    }

    /// Freezes the disk: nothing is flushed any more, and writers wait.
    pub fn freeze(&self) -> Result<(), SystemError> {
        run(&format!("fsfreeze --freeze {}", self.mount.display())).map(drop)
    }

    /// Ends the freeze.
    pub fn thaw(&self) -> Result<(), SystemError> {
        run(&format!("fsfreeze --unfreeze {}", self.mount.display())).map(drop)
    }

    pub fn fill(&self) -> Result<(), SystemError> {
        // Blocks are reserved, not written: the other disks share the machine's real one.
        let filler = self.mount.join("filler");
        let free = run(&format!("df --block-size=1K --output=avail {}", self.mount.display()))?;
        let free = free.split_whitespace().next_back().unwrap_or_default();
        run(&format!("fallocate --length {free}KiB {}", filler.display())).map(drop)
    }

    /// Frees the room that [`Disk::fill`] took.
    pub fn make_room(&self) {
        // The file may not exist.
        let _ = fs::remove_file(self.mount.join("filler"));
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run(&format!("fsfreeze --unfreeze {}", self.mount.display()));
        // Lazily: a process that was just killed may still use it for a moment.
        let _ = run(&format!("umount --lazy {}", self.mount.display()));
    }
}
