//! Finds the files in a directory that can be validated by themselves.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_cli_common::text_file::{self, Disk};
use quorate_validation::text_format::file_kind::VALIDATION_NAMES;
use quorate_validation::{FILE_BYTES, OpenfgaFileKind, ValidationProblem, openfga_kind, with_imports};

/// The maximum number of entries in a directory, and the maximum depth of directories.
const MAX_ENTRIES: usize = 100_000;
const MAX_DEPTH: usize = 64;

/// Returns `path`, or, for a directory, all files below it that should be validated, in order.
pub(super) fn files(path: &Path) -> Result<Vec<PathBuf>, ValidationProblem> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    walk(path, 0, &mut found)?;
    let mut imported = BTreeSet::new();
    found.retain(|file| match ending(file).as_str() {
        "zed" => {
            imported.extend(imports(file));
            true
        }
        // The remaining files are of OpenFGA. Its modules are validated through `fga.mod`.
        "fga" => text_file::read(file, FILE_BYTES)
            .map_or(true, |text| openfga_kind(file, &text) != Some(OpenfgaFileKind::Module)),
        "mod" => true,
        _ => is_validation_file(file),
    });
    found.retain(|file| !imported.contains(file));
    if found.is_empty() {
        return Err(ValidationProblem::whole("there are no validation files and no schemas in this directory"));
    }
    Ok(found)
}

fn ending(path: &Path) -> String {
    path.extension().map(|ending| ending.to_string_lossy().to_ascii_lowercase()).unwrap_or_default()
}

/// Finds all files with a suitable name. Skips hidden ones, and links to directories.
fn walk(directory: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), ValidationProblem> {
    let unreadable = |error: std::io::Error| {
        ValidationProblem::whole(format!("it cannot be read: {error}")).with_file(directory.to_owned())
    };
    let entries = fs::read_dir(directory).and_then(|entries| entries.take(MAX_ENTRIES).collect::<Result<Vec<_>, _>>());
    let mut entries = entries.map_err(unreadable)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        if entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            if depth < MAX_DEPTH {
                walk(&path, depth + 1, found)?;
            }
        } else if has_validatable_name(&path) && path.is_file() {
            found.push(path);
        }
    }
    Ok(())
}

/// Whether the name is that of a file that can be validated. `go.mod` is not.
fn has_validatable_name(path: &Path) -> bool {
    ["yaml", "yml", "zed", "fga"].contains(&ending(path).as_str()) || path.ends_with("fga.mod")
}

/// Whether a line begins with a top-level name of a validation file: the directory may contain other YAML files. An
/// unreadable file counts too, so that the error is reported later.
fn is_validation_file(file: &Path) -> bool {
    let names = |line: &str| line.split_once(':').is_some_and(|(name, _)| VALIDATION_NAMES.contains(&name.trim_end()));
    text_file::read(file, FILE_BYTES)
        .map_or(true, |text| openfga_kind(file, &text).is_some() || text.lines().any(names))
}

/// The files that a schema imports. They are validated with it, and may be invalid by themselves.
fn imports(file: &Path) -> Vec<PathBuf> {
    let Some(source) = text_file::read(file, FILE_BYTES).ok().and_then(|text| with_imports(&Disk, file, text).ok())
    else {
        return Vec::new();
    };
    source.origins.iter().map(|(_, name, _)| file.with_file_name(name)).filter(|path| path != file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_expands_to_the_validatable_files_below_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().expect("below")).expect("writable");
            fs::write(path, text).expect("writable");
        };
        write("root.zed", "use import\nimport \"parts/user.zed\"\ndefinition doc { relation viewer: user }");
        write("parts/user.zed", "definition user {}");
        write("b/tests.yaml", "# tests\nschemaFile: ../root.zed");
        write("b/compose.yml", "services:\n  schema: {}\n");
        write("b/typing.yml", "shema: ''\nassertions: {}\n");
        write("c.yaml", "invariants: ['doc: viewer => nil']\n");
        write("b/readme.md", "schema: x");
        write(".github/tests.yaml", "schema: x");
        write("empty/readme.md", "");
        write("fga/fga.mod", "schema: '1.2'\ncontents: [core.fga]");
        write("fga/core.fga", "module core\ntype user");
        write("fga/go.mod", "module example.org/fga");
        write("fga/model.fga", "model\n  schema 1.1\ntype user");
        write("fga/store.fga.yaml", "model_file: fga.mod");
        let names = |path: &Path| -> Vec<String> {
            let found = files(path).expect("some").into_iter();
            found.map(|file| file.strip_prefix(directory.path()).expect("below").display().to_string()).collect()
        };
        assert_eq!(
            names(directory.path()),
            [
                "b/tests.yaml",
                "b/typing.yml",
                "c.yaml",
                "fga/fga.mod",
                "fga/model.fga",
                "fga/store.fga.yaml",
                "root.zed"
            ]
        );
        assert_eq!(names(&directory.path().join("parts/user.zed")), ["parts/user.zed"]);
        assert!(files(&directory.path().join("empty")).expect_err("nothing").message.contains("no validation files"));
    }
}
