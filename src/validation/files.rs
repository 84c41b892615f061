//! Reads the files that a validated file refers to, such as its schema or its imports, through the trait `Files`.
//! `SentFiles` implements it for files that came with a request. Errors say why a file cannot be used, but do not name
//! the file.

use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use quorate_core::text_encoding::{EncodingError, TextReader};

/// The maximum size of a validation file or a file of tuples, which is read whole.
pub const FILE_BYTES: usize = 16 << 20;

/// Access to the files that a validated file refers to.
pub trait Files {
    /// Reads the file at `path`, of at most `max_bytes` bytes.
    fn read(&self, path: &Path, max_bytes: usize) -> Result<String, TextFileError>;

    /// The same for `name`, which must be below `directory`, also after following links.
    fn read_below(&self, directory: &Path, name: &str, max_bytes: usize) -> Result<String, TextFileError>;
}

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    /// It is not text at this place.
    #[error("{0}")]
    Fault(EncodingError),
    /// It has more than this number of bytes.
    #[error("it is longer than the limit of {}", in_units(*.0))]
    TooLong(usize),
    #[error("{0}")]
    Other(String),
}

impl From<TextFileError> for String {
    fn from(error: TextFileError) -> Self {
        error.to_string()
    }
}

impl From<io::Error> for TextFileError {
    fn from(error: io::Error) -> Self {
        EncodingError::of(&error).map_or_else(|| Self::Other(format!("it cannot be read: {error}")), Self::Fault)
    }
}

impl TextFileError {
    /// Adds what to do instead, if the file is too long.
    pub fn advise_if_too_long(self, advice: &str) -> Self {
        match self {
            Self::TooLong(_) => Self::Other(format!("{self}; {advice}")),
            Self::Fault(_) | Self::Other(_) => self,
        }
    }
}

fn in_units(bytes: usize) -> String {
    const MIB: usize = 1 << 20;
    if bytes.is_multiple_of(MIB) { format!("{} MiB", bytes / MIB) } else { format!("{bytes} bytes") }
}

/// Reads any input as text, at most `max_bytes` bytes. The size in a file's metadata is not always right, so the read itself
/// is limited.
pub fn read_text(input: impl Read, max_bytes: usize) -> Result<String, TextFileError> {
    let mut text = Vec::new();
    let bound = u64::try_from(max_bytes).unwrap_or(u64::MAX).saturating_add(1);
    TextReader::new(input).take(bound).read_to_end(&mut text)?;
    if text.len() > max_bytes {
        return Err(TextFileError::TooLong(max_bytes));
    }
    Ok(String::from_utf8(text).expect("the reader gives text, and all of it was taken"))
}

/// The directory of the file at `path`.
pub(crate) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The path of a file that another one in `directory` names, without the dots that say nothing.
pub(crate) fn path_of(directory: &Path, name: &str) -> PathBuf {
    directory.join(name).components().filter(|part| *part != Component::CurDir).collect()
}

/// Reads a file that another one in `directory` names. It may be anywhere, so errors must not reveal its content before it is
/// known to be of the expected kind.
pub(crate) fn read_named(
    files: &dyn Files,
    directory: &Path,
    name: &str,
    max_bytes: usize,
) -> Result<String, TextFileError> {
    let path = Path::new(name);
    if path.is_absolute() {
        let example = path.file_name().unwrap_or_default().display();
        return Err(TextFileError::Other(format!(
            "use a path relative to the directory of this file, such as ../{example}"
        )));
    }
    files.read(&path_of(directory, name), max_bytes)
}

/// Files that came with a request, as names and texts.
///
/// A browser does not know the directories of files. So a path that no file has finds the file that is named like its last
/// part.
#[derive(Debug, Clone, Default)]
pub struct SentFiles(pub Vec<(String, String)>);

impl SentFiles {
    /// The name and the text of the file that `path` means.
    pub fn find(&self, path: &Path) -> Option<&(String, String)> {
        let named = |wanted: &Path| self.0.iter().find(|(name, _)| path_of(Path::new(""), name) == wanted);
        named(path).or_else(|| named(Path::new(path.file_name()?)))
    }
}

impl Files for SentFiles {
    fn read(&self, path: &Path, max_bytes: usize) -> Result<String, TextFileError> {
        let absent = || TextFileError::Other("it is not among the files that were sent; add it".to_owned());
        read_text(self.find(path).ok_or_else(absent)?.1.as_bytes(), max_bytes)
    }

    fn read_below(&self, directory: &Path, name: &str, max_bytes: usize) -> Result<String, TextFileError> {
        if !Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(TextFileError::Other("it is outside the directory of the file that names it".to_owned()));
        }
        self.read(&path_of(directory, name), max_bytes)
    }
}

#[cfg(any(test, feature = "testing"))]
impl SentFiles {
    /// The files with these names and texts.
    pub fn from_files(files: &[(&str, &str)]) -> Self {
        Self(files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_paths_omit_redundant_dots() {
        for (directory, name, expected) in
            [(".", "./t/a.fga", "t/a.fga"), ("/x/.", "a.fga", "/x/a.fga"), ("x", "a.fga", "x/a.fga")]
        {
            assert_eq!(path_of(Path::new(directory), name).display().to_string(), expected);
        }
    }

    #[test]
    fn a_sent_file_is_found_by_its_path_and_else_by_its_name() {
        let files = SentFiles::from_files(&[("a.zed", "top"), ("./sub/a.zed", "\u{feff}below\r\n")]);
        let read = |name: &str| read_named(&files, Path::new("."), name, 100).map_err(String::from);
        assert_eq!(read("sub/a.zed").expect("by its path").trim_end(), "below");
        assert_eq!(read("../other/a.zed").expect("by its name"), "top");
        assert!(read("Cargo.toml").expect_err("it is only on the disk").contains("not among the files"));
        assert!(read("/sub/a.zed").expect_err("absolute").ends_with("such as ../a.zed"));
        assert!(files.read_below(Path::new("sub"), "../a.zed", 100).is_err());
    }

    #[test]
    fn a_file_that_is_too_long_gets_advice() {
        let advised = |error: TextFileError| error.advise_if_too_long("split it").to_string();
        assert_eq!(advised(TextFileError::TooLong(16 << 20)), "it is longer than the limit of 16 MiB; split it");
        assert_eq!(advised(TextFileError::Other("it is absent".to_owned())), "it is absent");
    }
}
