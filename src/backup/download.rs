//! Downloads the files of a backup from an archive (a bucket or directory in which backups share no files). An object
//! is decrypted only after it has matched its hash, and the resulting file is returned only after it has matched its
//! own hash.

use std::fs;
use std::io::{self, Read as _, Seek as _, Write};
use std::path::Path;

use age::DecryptError;
use futures::StreamExt as _;
use object_store::ObjectStoreExt as _;

use crate::local_file::create;
use crate::{Archive, BackupError, Content, ErrorKind, Manifest, PrivateKeys, StoredFile};

const PIECE_BYTES: usize = 1 << 20;

/// The error for the backup `name`, which none of the `given` keys decrypts.
pub(crate) fn missing_key(name: &str, encrypted_to: &[String], given: &PrivateKeys) -> BackupError {
    let keys = if encrypted_to.is_empty() { String::new() } else { format!(" for {}", encrypted_to.join(", ")) };
    let lack = if given.is_empty() { "no private key was given" } else { "no given key fits" };
    BackupError::new(format!("the backup {name} is encrypted{keys}, and {lack}")).of_kind(ErrorKind::MissingKey).hint(
        "name a file with the private key: --decrypt-with FILE; after a key rotation, put both keys into that file",
    )
}

impl Manifest {
    /// Fails if reading the backup takes a key, and there is none.
    pub(crate) fn require_key(&self, keys: &PrivateKeys) -> Result<(), BackupError> {
        if self.is_encrypted() && keys.is_empty() {
            Err(missing_key(&self.name, &self.encrypted_to, keys))
        } else {
            Ok(())
        }
    }
}

impl Archive {
    /// Compares the object of a file with its hash. That takes no key.
    pub async fn check(&self, manifest: &Manifest, file: &StoredFile) -> Result<(), BackupError> {
        self.read(manifest, file, &mut io::sink()).await
    }

    /// Creates a file of a backup in the directory `into`, synced, and readable only by its owner.
    pub async fn download(
        &self,
        manifest: &Manifest,
        file: &StoredFile,
        keys: &PrivateKeys,
        into: &Path,
    ) -> Result<(), BackupError> {
        manifest.require_key(keys)?;
        let path = into.join(&file.name);
        let unwritten = |error| BackupError::cannot("write", path.display(), error);
        let mut copy = create(&path).map_err(unwritten)?;
        if !manifest.is_encrypted() {
            self.read(manifest, file, &mut copy).await?;
            return copy.sync_all().map_err(unwritten);
        }
        // No file of a backup begins with a dot. Without a name, this one is gone with the process.
        let beside = into.join(format!(".{}.age", file.name));
        let mut encrypted = create(&beside).and_then(|it| fs::remove_file(&beside).map(|()| it)).map_err(unwritten)?;
        self.read(manifest, file, &mut encrypted).await?;
        encrypted.rewind().map_err(unwritten)?;
        let object = manifest.object(&file.name);
        let mut clear = keys.decrypt(encrypted).map_err(|error| match error {
            DecryptError::NoMatchingKeys => missing_key(&manifest.name, &manifest.encrypted_to, keys),
            other => self.damaged(&object, &other.to_string()),
        })?;
        let decrypting = tokio::task::spawn_blocking(move || {
            let mut hasher = blake3::Hasher::new();
            let mut piece = vec![0; PIECE_BYTES];
            loop {
                let read = clear.read(&mut piece)?;
                if read == 0 {
                    return copy.sync_all().map(|()| Content::of(&hasher));
                }
                hasher.update(&piece[..read]);
                copy.write_all(&piece[..read])?;
            }
        });
        let found = decrypting.await.map_err(io::Error::other).flatten();
        let found = found.map_err(|error| BackupError::cannot("decrypt into", path.display(), error))?;
        if found == file.clear {
            Ok(())
        } else {
            Err(self.damaged(&object, "it decrypts to another file than was backed up"))
        }
    }

    /// Copies the object of a file to `output`, and fails if it is not as listed. If the request times out, the library
    /// goes on where it stopped.
    pub(crate) async fn read(
        &self,
        manifest: &Manifest,
        file: &StoredFile,
        output: &mut (dyn Write + Send),
    ) -> Result<(), BackupError> {
        let object = manifest.object(&file.name);
        let path = object.as_str().into();
        let found = match self.hedged_request(0, || self.store.get(&path)).await {
            Err(object_store::Error::NotFound { .. }) => return Err(self.damaged(&object, "it is missing")),
            found => found.map_err(self.failed("read", &object))?,
        };
        let size = found.meta.size;
        if size != file.stored.bytes {
            return Err(self.damaged(&object, &format!("it has {size} bytes instead of {}", file.stored.bytes)));
        }
        let mut pieces = found.into_stream();
        let mut hasher = blake3::Hasher::new();
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(self.failed("read", &object))?;
            hasher.update(&piece);
            output
                .write_all(&piece)
                .map_err(|error| BackupError::cannot("write a copy of", self.url(&object), error))?;
        }
        let is_whole = Content::of(&hasher) == file.stored && (manifest.is_encrypted() || file.stored == file.clear);
        if is_whole { Ok(()) } else { Err(self.damaged(&object, "it does not match its hash")) }
    }
}
