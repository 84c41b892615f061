//! Loads a schema file and its imports as one text, and maps each line of that text back to its file and line.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use quorate_cli_common::failure::Failure;
use quorate_cli_common::input_file;
use quorate_cli_common::text_file::Disk;
use quorate_cli_common::{store_schema, text_file};
use quorate_core::model::{Language, limits};
use quorate_core::schema::spicedb::Imported;
use quorate_core::schema::{Schema, spicedb};
use quorate_io::wall_clock;
use quorate_validation::text_format::file_kind::FileKind;
use quorate_validation::{
    Environment, Files, OpenfgaFileKind, TextFileError, model_text, openfga_kind, validate, with_imports,
};

/// A schema as one text, with the origin of its parts.
#[derive(Debug)]
pub(super) struct LoadedSchema {
    pub(super) text: String,
    /// The content of its first file, which may have been a pipe.
    written: String,
    /// `None` without imports: then positions in the text are positions in the file.
    imported: Option<Imported>,
    /// The paths and texts of a model's modules, which `text` has as JSON.
    pub(super) modules: Vec<(PathBuf, String)>,
}

impl LoadedSchema {
    /// A schema that is one text.
    pub(super) fn of_text(text: String) -> Self {
        Self { written: text.clone(), text, imported: None, modules: Vec::new() }
    }

    /// The origin of `line`: the file, relative to the directory of the first one, and the line in it. `None` without
    /// imports.
    pub(super) fn origin_of(&self, line: usize) -> Option<(&str, usize)> {
        self.imported.as_ref()?.origin_of(line)
    }

    /// Whether the schema is empty, for example because the program that should create it failed.
    pub(super) fn is_empty(&self) -> bool {
        spicedb::parse(&self.text).is_ok_and(|schema| schema.definitions.is_empty() && schema.caveats.is_empty())
    }

    pub(super) fn compile(&self) -> Result<(Language, Schema), Failure> {
        store_schema::parse(&self.text).map_err(|error| self.locate(Failure::new(error.to_string())))
    }

    /// What is probably a mistake in the schema, which is that of `file`: one line for each. Nothing for an invalid schema.
    pub(super) fn warnings(&self, file: &Path) -> Vec<String> {
        let environment = Environment { files: &Disk, now: wall_clock(), cancel_token: None };
        let warnings = validate(&environment, file, &self.written).warnings;
        warnings.iter().map(|warning| warning.at(warning.file.as_deref().unwrap_or(file))).collect()
    }

    /// Adds the file and line of the error to `failure`, if the schema has imports.
    pub(super) fn locate(&self, failure: Failure) -> Failure {
        let Err(error) = spicedb::parse(&self.text) else { return failure };
        match self.origin_of(error.start.line) {
            Some((file, line)) => failure.hint(format!("that is in {file}, at line {line}")),
            None => failure,
        }
    }
}

/// Reads `file`, a schema or an OpenFGA model, with its imports from the same directory. `-` is standard input, which
/// cannot have imports.
pub(super) fn load(file: &Path) -> Result<LoadedSchema, Failure> {
    // Also allow pipes: a shell passes the output of a command as one.
    let (input, _) = input_file::open_bytes(file)?;
    let text = text_file::read_from(input, limits::SCHEMA_BYTES)
        .map_err(|error| error.advise_if_too_long("remove comments, or divide the types between several stores"))
        .map_err(|problem| Failure::usage(format!("cannot use {}: {problem}", file.display())))?;
    // Check the model here, where the names of its files are known, and before there is a schema.
    if let Some(kind) = openfga_kind(file, &text) {
        let modules = ModuleFiles::default();
        let model = model(&modules, kind, file, &text)?;
        return Ok(LoadedSchema { text: model, written: text, imported: None, modules: modules.0.into_inner() });
    }
    match FileKind::from_file(file, &text) {
        Some(FileKind::Schema) | None => {}
        Some(other) => return Err(input_file::misplaced(other, file, "a schema")),
    }
    let imported = with_imports(&Disk, file, text.clone()).map_err(|error| Failure::new(error.to_string()))?;
    Ok(LoadedSchema { text: imported.text.clone(), written: text, imported: Some(imported), modules: Vec::new() })
}

/// Reads from the disk, and keeps the modules that it has read.
#[derive(Default)]
struct ModuleFiles(RefCell<Vec<(PathBuf, String)>>);

impl Files for ModuleFiles {
    fn read(&self, path: &Path, max_bytes: usize) -> Result<String, TextFileError> {
        Disk.read(path, max_bytes)
    }

    fn read_below(&self, directory: &Path, name: &str, max_bytes: usize) -> Result<String, TextFileError> {
        let text = Disk.read_below(directory, name, max_bytes)?;
        self.0.borrow_mut().push((directory.join(name), text.clone()));
        Ok(text)
    }
}

/// Returns the model in a file of this kind, validated and as one text.
fn model(files: &dyn Files, kind: OpenfgaFileKind, path: &Path, text: &str) -> Result<String, Failure> {
    let file = path.display();
    let refuse = |what: &str, hint: &str| Err(Failure::usage(format!("{file} is {what}, not a model")).hint(hint));
    match kind {
        OpenfgaFileKind::Tests => {
            refuse("a file of tests", "`quorate validate` runs them; write the file that has their model")
        }
        OpenfgaFileKind::Module => refuse("one module", "write fga.mod, which lists all modules of the model"),
        OpenfgaFileKind::Model | OpenfgaFileKind::Modules => {
            model_text(files, kind, path, text).map_err(|problem| Failure::new(problem.at(path)))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_schema_is_loaded_with_imports_from_its_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("writable");
        fs::create_dir_all(directory.path().join("top/sub")).expect("writable");
        write("secret.zed", "definition secret {}");
        write("top/plain.zed", "definition   user {}");
        write("top/root.zed", "use import\nimport \"sub/user.zed\"\ndefinition doc {\n relation own: user | robot\n}");
        write("top/sub/user.zed", "definition user {}");
        write("top/up.zed", "use import\nimport \"../secret.zed\"");
        write("top/link.zed", "use import\nimport \"linked.zed\"");
        std::os::unix::fs::symlink(directory.path().join("secret.zed"), directory.path().join("top/linked.zed"))
            .expect("linked");

        let load = |name: &str| load(&directory.path().join("top").join(name));
        assert_eq!(load("plain.zed").expect("there").text, "definition   user {}");
        let root = load("root.zed").expect("there");
        assert_eq!(root.text, "definition user {}\n\ndefinition doc {\n relation own: user | robot\n}\n");
        assert!(load("up.zed").expect_err("above").message().contains("not allowed"));
        let error = load("link.zed").expect_err("a link");
        assert!(error.message().contains("leads outside the directory"), "{error:?}");
        assert!(load("absent.zed").expect_err("absent").message().contains("cannot read"));
        write("top/perms.yaml", "# tests\nschema: |-\n  definition user {}");
        assert!(load("perms.yaml").expect_err("no schema").message().ends_with("is a validation file, not a schema"));
        for (text, is_empty) in
            [("", true), ("// made by nobody\n", true), ("definition user {}", false), ("oops", false)]
        {
            write("top/short.zed", text);
            assert_eq!(load("short.zed").expect("there").is_empty(), is_empty, "{text:?}");
        }
    }

    #[test]
    fn a_model_is_read_from_text_json_and_modules_and_its_faults_have_places() {
        const MODEL: &str = "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n";
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("writable");
        write("model.fga", MODEL);
        write("model.json", r#"{"schema_version":"1.1","type_definitions":[{"type":"user"}]}"#);
        write("core.fga", "module core\ntype user\n");
        write("wiki.fga", "module wiki\ntype doc\n  relations\n    define viewer: [user]\n");
        write("fga.mod", "schema: '1.2'\ncontents:\n  - core.fga\n  - wiki.fga\n");
        write("wrong.fga", &MODEL.replace("[user]", "[usr]"));
        write("store.fga.yaml", "model_file: model.fga\ntests: []\n");
        let load = |name: &str| load(&directory.path().join(name));
        assert_eq!(load("model.fga").expect("valid").text, MODEL);
        assert!(!load("model.json").expect("valid").is_empty());
        let joined = load("fga.mod").expect("valid").text;
        assert!(joined.contains("\"user\"") && joined.contains("\"wiki\""), "{joined}");
        for (name, expected) in [
            ("wrong.fga", "wrong.fga:6: model, column 21: "),
            ("core.fga", "core.fga is one module, not a model"),
            ("store.fga.yaml", "store.fga.yaml is a file of tests, not a model"),
        ] {
            let error = load(name).expect_err(name);
            assert!(error.message().contains(expected), "{error:?}");
        }
        write("wiki.fga", "module wiki\ntype doc\n  relations\n    define viewer: [usr]\n");
        let error = load("fga.mod").expect_err("it names no type");
        assert!(error.message().contains("wiki.fga:4: model, column 21: "), "{error:?}");
    }
}
