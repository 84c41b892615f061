//! Reads the files of a backup from an archive. Nothing is decrypted before the object has matched its hash, and no file is
//! handed over before it has matched its own.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use age::DecryptError;
use futures::StreamExt as _;
use object_store::ObjectStoreExt as _;

use crate::{Archive, ArchiveError, Base, Content, PrivateKeys, StoredFile};

const PIECE_BYTES: usize = 1 << 20;
const KEY_HINT: &str = "name the file with the private key of one of them: --decrypt-with FILE";

impl Base {
    /// Fails if reading the backup takes a key, and there is none.
    pub fn require_key(&self, keys: &PrivateKeys) -> Result<(), ArchiveError> {
        if self.is_encrypted() && keys.is_empty() { Err(self.locked("")) } else { Ok(()) }
    }

    fn locked(&self, more: &str) -> ArchiveError {
        let keys = self.encrypted_to.join(", ");
        ArchiveError::new(format!("the backup {} is encrypted for {keys}{more}", self.name)).hint(KEY_HINT)
    }
}

impl Archive {
    /// Compares the object of a file with its hash. That takes no key.
    pub async fn check(&self, base: &Base, file: &StoredFile) -> Result<(), ArchiveError> {
        self.read(base, file, &mut io::sink()).await
    }

    /// Creates a file of a backup in the folder `into`, synced, and readable only by its owner.
    pub async fn download(
        &self,
        base: &Base,
        file: &StoredFile,
        keys: &PrivateKeys,
        into: &Path,
    ) -> Result<(), ArchiveError> {
        base.require_key(keys)?;
        let path = into.join(&file.name);
        let unwritten = |error| ArchiveError::cannot("write", path.display(), error);
        let mut copy = create(&path).map_err(unwritten)?;
        if !base.is_encrypted() {
            self.read(base, file, &mut copy).await?;
            return copy.sync_all().map_err(unwritten);
        }
        // No file of a backup begins with a dot. Without a name, this one is gone with the process.
        let beside = into.join(format!(".{}.age", file.name));
        let mut encrypted = create(&beside).and_then(|it| fs::remove_file(&beside).map(|()| it)).map_err(unwritten)?;
        self.read(base, file, &mut encrypted).await?;
        encrypted.rewind().map_err(unwritten)?;
        let object = base.object(&file.name);
        let mut clear = keys.decrypt(encrypted).map_err(|error| match error {
            DecryptError::NoMatchingKeys => base.locked(", and no given key fits"),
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
        let found = found.map_err(|error| ArchiveError::cannot("decrypt into", path.display(), error))?;
        if found == file.clear {
            Ok(())
        } else {
            Err(self.damaged(&object, "it decrypts to another file than was backed up"))
        }
    }

    /// Copies the object of a file to `output`, and fails if it is not as listed. If the request times out, the library
    /// goes on where it stopped.
    async fn read(&self, base: &Base, file: &StoredFile, output: &mut (dyn Write + Send)) -> Result<(), ArchiveError> {
        let object = base.object(&file.name);
        let found = match self.store.get(&object.as_str().into()).await {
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
                .map_err(|error| ArchiveError::cannot("write a copy of", self.place(&object), error))?;
        }
        let is_whole = Content::of(&hasher) == file.stored && (base.is_encrypted() || file.stored == file.clear);
        if is_whole { Ok(()) } else { Err(self.damaged(&object, "it does not match its hash")) }
    }
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}
