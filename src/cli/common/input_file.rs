//! Opens the file that a command line names, and reports one of the wrong kind.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use quorate_core::text_encoding::{ShellCommand, TextReader};
use quorate_validation::text_format::file_kind::FileKind;

use crate::failure::Failure;

/// Opens `path` as text, or standard input for `-`. Returns the size too, if it is known.
pub fn open(path: &Path) -> Result<(Box<dyn BufRead + Send>, Option<u64>), Failure> {
    let (input, size) = open_bytes(path)?;
    Ok((Box::new(TextReader::new(input)), size))
}

/// The same for bytes, without decoding text.
pub fn open_bytes(path: &Path) -> Result<(Box<dyn Read + Send>, Option<u64>), Failure> {
    if path.as_os_str() == "-" {
        return Ok((Box::new(io::stdin()), None));
    }
    let open = || -> io::Result<_> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        if meta.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        Ok((file, meta.is_file().then_some(meta.len())))
    };
    let (file, size) = open().map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))?;
    Ok((Box::new(file), size))
}

/// Reports that `path` is a file of `kind` instead of `wanted`, with the commands that accept it.
pub fn misplaced(kind: FileKind, path: &Path, wanted: &str) -> Failure {
    let file = path.display();
    let failure = |is: &str| Failure::usage(format!("{file} is {is}, not {wanted}"));
    let [write, import, validate] =
        ["schema write", "relationship import", "validate"].map(|words| ShellCommand::new(words).path(path));
    match kind {
        FileKind::Schema => {
            failure("a schema").suggest(write, |write| format!("`{write}` writes it, and `{validate}` checks it"))
        }
        FileKind::Validation => failure("a validation file").suggest(import, |import| {
            format!(
                "`{validate}` checks it, and `{import}` loads its relationships; to write its schema, copy the text under \
                 `schema:` to a file of its own"
            )
        }),
        FileKind::Relationships => {
            failure("a list of relationships").suggest(import, |import| format!("`{import}` loads it"))
        }
        FileKind::Json => failure("JSON").suggest(import, |import| format!("`{import}` loads relationships as JSON")),
    }
}
