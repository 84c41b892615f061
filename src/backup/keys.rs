//! The keys of encrypted backups, in the formats of `age`. Writing a backup needs only public keys.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write};
use std::path::Path;
use std::sync::Arc;

use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};

use crate::BackupError;

const MAX_KEY_FILE_BYTES: u64 = 1 << 20;

/// The keys that a backup is encrypted for, each with its text. Without any, it is unencrypted.
#[derive(Clone, Default)]
pub struct PublicKeys(Vec<(String, Arc<dyn Recipient + Send + Sync>)>);

impl PublicKeys {
    /// Parses keys like `age1…` or `age1pq1…`. No error repeats one, since it may be a private key.
    pub fn parse(texts: &[String]) -> Result<Self, BackupError> {
        let parse = |(at, text): (usize, &String)| {
            let key = public_key(text.trim()).ok_or_else(|| {
                BackupError::new(format!("key {} of those to encrypt for is no public key of age", at + 1))
                    .hint("`age-keygen -o FILE` makes a private key and prints its public one, which begins with age1")
            })?;
            Ok((text.trim().to_owned(), key))
        };
        let keys = Self(texts.iter().enumerate().map(parse).collect::<Result<_, BackupError>>()?);
        if !keys.is_empty() {
            keys.encrypt(io::sink()).map_err(|error| {
                BackupError::cannot("encrypt for", "these keys together", error)
                    .hint("either all keys are post-quantum ones, which begin with age1pq1, or none")
            })?;
        }
        Ok(keys)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys as they were written.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(|(text, _)| text.clone()).collect()
    }

    /// Begins a file that each of the keys' owners can read.
    pub(crate) fn encrypt<W: Write>(&self, output: W) -> io::Result<StreamWriter<W>> {
        let keys = self.0.iter().map(|(_, key)| &**key as &dyn Recipient);
        Encryptor::with_recipients(keys).map_err(io::Error::other)?.wrap_output(output)
    }
}

#[expect(deprecated, reason = "the `age-keygen` of most distributions makes only X25519 keys")]
fn public_key(text: &str) -> Option<Arc<dyn Recipient + Send + Sync>> {
    match text.parse::<age::pq::Recipient>() {
        Ok(key) => Some(Arc::new(key)),
        Err(_) => Some(Arc::new(text.parse::<age::x25519::Recipient>().ok()?)),
    }
}

/// The keys that backups are opened with.
#[derive(Clone, Default)]
pub struct PrivateKeys(Arc<Vec<Box<dyn Identity + Send + Sync>>>);

impl PrivateKeys {
    /// Reads a file as `age-keygen` writes it, which may have several keys.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        const HINT: &str = "name a file that `age-keygen` wrote; decrypt one with a passphrase first, with `age -d`";
        if path.to_string_lossy().trim_start().starts_with("AGE-SECRET-KEY-") {
            return Err(BackupError::new("a private key stands where the name of its file is expected").hint(HINT));
        }
        let failed = |cause: String| BackupError::cannot("read private keys from", path.display(), cause).hint(HINT);
        let file =
            File::open(path).and_then(|file| IdentityFile::from_buffer(BufReader::new(file.take(MAX_KEY_FILE_BYTES))));
        let keys = file.map_err(|error| failed(error.to_string()))?.into_identities();
        let keys = keys.map_err(|error| failed(error.to_string()))?;
        if keys.is_empty() { Err(failed("it has none".to_owned())) } else { Ok(Self(Arc::new(keys))) }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn decrypt<R: io::Read>(&self, file: R) -> Result<StreamReader<BufReader<R>>, DecryptError> {
        Decryptor::new_buffered(BufReader::new(file))?.decrypt(self.0.iter().map(|key| &**key as &dyn Identity))
    }
}
