//! Reads whole files of settings: configurations, keys, rules and certificates. Their parsers take many times the size of a
//! text, so a file of data that is named by mistake is refused before it is read.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use super::TextReader;
use crate::model::limits;

/// Reads the text of the file at `path`. If it is not text, the error has an [`EncodingError`](super::EncodingError).
pub fn from_file(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    TextReader::new(read_within_limit(path)?.as_slice()).read_to_string(&mut text)?;
    Ok(text)
}

/// Reads the bytes of the file at `path`. Counts what is read, since a pipe or a device has no size.
pub fn read_within_limit(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limits::SETTINGS_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limits::SETTINGS_FILE_BYTES {
        let message =
            format!("it is longer than the limit of {} MiB; is it the right file?", limits::SETTINGS_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_up_to_the_limit() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "#".repeat(limits::SETTINGS_FILE_BYTES)).expect("writable");
        assert_eq!(from_file(file.path()).expect("it fits").len(), limits::SETTINGS_FILE_BYTES);
        std::fs::write(file.path(), "#".repeat(limits::SETTINGS_FILE_BYTES + 1)).expect("writable");
        for path in [file.path(), Path::new("/dev/zero")] {
            let error = from_file(path).expect_err("too long");
            assert!(error.to_string().contains("limit of 8 MiB"), "{error}");
        }
    }
}
