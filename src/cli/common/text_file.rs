//! Reads whole text files of a limited size: regular files, standard input, or files that another file names.
//! Errors say why, not which file.

use std::fs::{self, File};
use std::io;
use std::path::{Component, Path};

use quorate_validation::Files;
pub use quorate_validation::{TextFileError, read_text as read_from};

use crate::failure::Failure;

pub struct Disk;

impl Files for Disk {
    fn read(&self, path: &Path, max_bytes: usize) -> Result<String, TextFileError> {
        read_file(path, max_bytes)
    }

    fn read_below(&self, directory: &Path, name: &str, max_bytes: usize) -> Result<String, TextFileError> {
        read_below(directory, name, max_bytes)
    }
}

/// Reads a regular file of at most `max_bytes` bytes, or standard input for `-`. An open pipe is read too: a shell passes the
/// output of a command as one, `<(command)`. Opening a named pipe would wait for a writer.
pub fn read(file: &Path, max_bytes: usize) -> Result<String, TextFileError> {
    if file == Path::new("-") {
        return read_from(io::stdin(), max_bytes);
    }
    if fs::read_link(file).is_ok_and(|target| target.as_os_str().as_encoded_bytes().starts_with(b"pipe:[")) {
        return read_from(File::open(file)?, max_bytes);
    }
    read_file(file, max_bytes)
}

/// A password or another secret: from `file`, or else from the environment variable `name`.
pub fn secret(file: Option<&Path>, name: &str) -> Result<Option<String>, Failure> {
    let Some(file) = file else { return Ok(quorate_io::variable(name).and_then(|value| value.into_string().ok())) };
    let text =
        read(file, 4_096).map_err(|problem| Failure::usage(format!("cannot use {}: {problem}", file.display())))?;
    Ok(Some(text.trim_end_matches(['\r', '\n']).to_owned()))
}

/// Like [`read`] for regular files only, for a file name from another file.
fn read_file(file: &Path, max_bytes: usize) -> Result<String, TextFileError> {
    // Check before opening: opening a pipe would wait for a writer.
    if !fs::metadata(file)?.is_file() {
        return Err(TextFileError::Other("it is not a regular file".to_owned()));
    }
    read_from(File::open(file)?, max_bytes)
}

/// The same for `path`, which a file in `directory` names. The file must be below `directory`, also after following links.
fn read_below(directory: &Path, path: &str, max_bytes: usize) -> Result<String, TextFileError> {
    let relative = Path::new(path);
    if !relative.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(TextFileError::Other("it is outside the directory of the file that names it".to_owned()));
    }
    let real = |path: &Path| path.canonicalize().map_err(|error| TextFileError::Other(error.to_string()));
    let root = real(directory)?;
    let file = real(&root.join(relative))?;
    if !file.starts_with(&root) {
        return Err(TextFileError::Other(
            "it is a link that leads outside the directory of the file that names it".to_owned(),
        ));
    }
    read_file(&file, max_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_regular_files_are_read() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("text"), "twelve bytes").expect("writable");
        fs::write(path("umlaut"), "ää").expect("writable");
        fs::write(path("bytes"), b"one\ntw\xf6").expect("writable");
        assert_eq!(read(&path("text"), 12).expect("short"), "twelve bytes");
        for (name, max_bytes, expected) in [
            ("text", 11, "longer"),
            ("umlaut", 2, "longer"),
            ("bytes", 100, "line 2, column 3: not UTF-8"),
            ("absent", 100, "cannot be read"),
            ("", 100, "not a regular file"),
        ] {
            let error = read(&path(name), max_bytes).expect_err(name).to_string();
            assert!(error.contains(expected), "{name}: {error}");
        }
        assert!(read(Path::new("/dev/zero"), 100).expect_err("a device").to_string().contains("not a regular file"));
    }

    #[test]
    fn the_output_of_a_command_is_read_as_a_shell_passes_it() {
        use std::io::Write as _;
        use std::os::fd::AsRawFd as _;
        let (reader, mut writer) = io::pipe().expect("a pipe");
        writer.write_all(b"text").expect("a pipe holds that much");
        drop(writer);
        let path = format!("/dev/fd/{}", reader.as_raw_fd());
        let error = read_file(Path::new(&path), 100).expect_err("named by a file").to_string();
        assert!(error.contains("not a regular file"), "{error}");
        assert_eq!(read(Path::new(&path), 100).expect("readable"), "text");
    }

    #[test]
    fn read_below_refuses_paths_outside_the_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let inner = directory.path().join("inner");
        fs::create_dir_all(inner.join("sub")).expect("writable");
        fs::write(directory.path().join("secret"), "secret").expect("writable");
        fs::write(inner.join("sub/there"), "there").expect("writable");
        std::os::unix::fs::symlink(directory.path().join("secret"), inner.join("link")).expect("linked");
        assert_eq!(read_below(&inner, "sub/there", 100).expect("below"), "there");
        assert_eq!(read_below(&inner, "./sub/there", 100).expect("below"), "there");
        let absolute = directory.path().join("secret").display().to_string();
        for (path, expected) in [
            ("../secret", "outside"),
            ("sub/../../secret", "outside"),
            (absolute.as_str(), "outside"),
            ("link", "leads out"),
            ("sub", "not a regular file"),
        ] {
            let error = read_below(&inner, path, 100).expect_err(path).to_string();
            assert!(error.contains(expected), "{path}: {error}");
        }
    }
}
