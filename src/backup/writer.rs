//! Uploads one backup to an archive (a bucket or directory in which backups share no files), a file at a time. Keeps
//! only a few parts of a file in memory.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use age::stream::StreamWriter;
use object_store::{ObjectStoreExt as _, WriteMultipart};
use parking_lot::Mutex;

use crate::archive::manifest_path;
use crate::manifest::is_plain;
use crate::{Archive, BackupError, Content, Manifest, PublicKeys, StoredFile};

/// The size of the parts of a large object. S3 takes none below 5 MiB but the last, and some servers only equal ones.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// S3 takes 10,000 parts, and encryption adds a little to a file.
const MAX_PARTS: u64 = 9_000;
const CONCURRENT_PARTS: usize = 4;
/// How long the removal of an incomplete backup may take.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A backup that is being written. It is none until [`BackupWriter::finish`].
pub struct BackupWriter {
    archive: Archive,
    manifest: Manifest,
    keys: PublicKeys,
    upload: Option<Upload>,
}

/// The file that is being written.
struct Upload {
    name: String,
    path: String,
    part_bytes: usize,
    cipher: Option<StreamWriter<Unsent>>,
    unsent: Unsent,
    /// `None` while one request can still carry the whole object.
    parts: Option<WriteMultipart>,
    clear: blake3::Hasher,
    stored: blake3::Hasher,
}

/// The bytes of an object that are not sent yet. Shared, since the cipher owns what it writes to.
#[derive(Clone, Default)]
struct Unsent(Arc<Mutex<Vec<u8>>>);

impl Write for Unsent {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload {
    fn take_unsent(&mut self) -> Vec<u8> {
        let bytes = std::mem::take(&mut *self.unsent.0.lock());
        self.stored.update(&bytes);
        bytes
    }
}

impl BackupWriter {
    pub(crate) fn new(archive: Archive, manifest: Manifest, keys: PublicKeys) -> Self {
        Self { archive, manifest, keys, upload: None }
    }

    pub fn name(&self) -> &str {
        &self.manifest.name
    }

    /// Begins a file of about so many bytes. The one before must have ended.
    pub fn begin_file(&mut self, name: &str, bytes: u64) -> Result<(), BackupError> {
        assert!(self.upload.is_none(), "the file before has not ended");
        if !is_plain(name) || self.manifest.files.iter().any(|file| file.name == name) {
            return Err(BackupError::new(format!("{name:?} is not a valid file name, or comes twice")));
        }
        let unsent = Unsent::default();
        let cipher = (!self.keys.is_empty()).then(|| self.keys.encrypt(unsent.clone())).transpose();
        self.upload = Some(Upload {
            name: name.to_owned(),
            path: self.manifest.object(name),
            part_bytes: PART_BYTES.max(usize::try_from(bytes / MAX_PARTS).unwrap_or(usize::MAX)),
            cipher: cipher.map_err(|error| BackupError::cannot("encrypt", name, error))?,
            unsent,
            parts: None,
            clear: blake3::Hasher::new(),
            stored: blake3::Hasher::new(),
        });
        Ok(())
    }

    /// Adds bytes to the file that was begun. Waits while too many parts are on their way.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let upload = self.upload.as_mut().expect("a file was begun");
        upload.clear.update(bytes);
        let written = match &mut upload.cipher {
            Some(cipher) => cipher.write_all(bytes),
            None => upload.unsent.write_all(bytes),
        };
        written.map_err(|error| BackupError::cannot("encrypt", &upload.name, error))?;
        if upload.parts.is_none() && upload.unsent.0.lock().len() <= upload.part_bytes {
            return Ok(());
        }
        let unsent = upload.take_unsent();
        let parts = match &mut upload.parts {
            Some(parts) => parts,
            none => {
                let begun = self.archive.store.put_multipart(&upload.path.as_str().into()).await;
                let begun = begun.map_err(self.archive.failed("write", &upload.path))?;
                none.insert(WriteMultipart::new_with_chunk_size(begun, upload.part_bytes))
            }
        };
        parts.wait_for_capacity(CONCURRENT_PARTS).await.map_err(self.archive.failed("write", &upload.path))?;
        parts.put(unsent.into());
        Ok(())
    }

    /// Completes the object of the file that was begun.
    pub async fn end_file(&mut self) -> Result<(), BackupError> {
        let mut upload = self.upload.take().expect("a file was begun");
        if let Some(cipher) = upload.cipher.take() {
            cipher.finish().map_err(|error| BackupError::cannot("encrypt", &upload.name, error))?;
        }
        let rest = upload.take_unsent();
        let (clear, stored) = (Content::of(&upload.clear), Content::of(&upload.stored));
        let file = StoredFile { name: upload.name, clear, stored };
        match upload.parts {
            None => self.archive.put(&upload.path, rest).await?,
            Some(mut parts) => {
                parts.put(rest.into());
                // A completion that is repeated after a lost response is refused, although the object is there.
                if let Err(error) = parts.finish().await
                    && self.archive.check(&self.manifest, &file).await.is_err()
                {
                    return Err(self.archive.failed("write", &upload.path)(error));
                }
            }
        }
        self.manifest.files.push(file);
        Ok(())
    }

    /// Makes the files a backup, if the archive lists each of them with its size: somebody may have removed the unfinished
    /// prefix meanwhile.
    pub async fn finish(self) -> Result<Manifest, BackupError> {
        let Self { archive, manifest, upload, .. } = self;
        assert!(upload.is_none(), "the last file has not ended");
        if let Some(url) = archive.lost_file(&manifest, &archive.objects(&format!("{}/files", manifest.name)).await?) {
            return Err(BackupError::new(format!("{url} is not listed as it was written; no backup was created")));
        }
        let written = archive.put(&manifest_path(&manifest.name), manifest.encode().into()).await;
        written
            .map_err(|error| error.hint("the backup may be complete all the same: `quorate backup list` shows it"))?;
        Ok(manifest)
    }

    /// Removes what was written, as far as the archive allows. What stays is listed as unfinished.
    pub async fn abandon(self) {
        let removal = async {
            if let Some(parts) = self.upload.and_then(|upload| upload.parts) {
                let _ = parts.abort().await;
            }
            self.archive.remove(&self.manifest.name).await
        };
        let _ = tokio::time::timeout(CLEANUP_TIMEOUT, removal).await;
    }
}
