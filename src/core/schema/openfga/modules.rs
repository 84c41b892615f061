//! Joins the modules of an OpenFGA model into one model. A module may extend types that another module defines.

use std::collections::{HashMap, HashSet};

use super::error::{ModelError, ModelRule, RuleViolation};
use super::model::{At, File, Model, TextRange};
use super::read_dsl::{self, Header, Parsed};
use crate::model::limits;
use crate::schema::SchemaError;

/// A file that holds a module.
#[derive(Debug, Clone)]
pub struct ModuleFile {
    /// Its name, for errors and for the model, which keeps it.
    pub name: String,
    pub text: String,
}

impl Model {
    /// Joins modules to a model in this version of the language.
    pub fn join(schema_version: &str, modules: Vec<ModuleFile>) -> Result<Self, ModelError> {
        let files: Vec<File> =
            modules.into_iter().map(|ModuleFile { name, text }| File { name: Some(name), text }).collect();
        let bytes: usize = files.iter().map(|file| file.text.len()).sum();
        if bytes > limits::SCHEMA_BYTES || files.len() > limits::IMPORTED_FILES {
            let count = files.len();
            let limit = limits::SCHEMA_BYTES;
            let files_most = limits::IMPORTED_FILES;
            let message = format!(
                "the model has {count} modules with {bytes} bytes; the limits are {files_most} modules \
                                   and {limit} bytes"
            );
            return Err(ModelError::of(&files, 0, |text| SchemaError::parse(text, 0, message)));
        }
        let schema_version = At { value: schema_version.to_owned(), span: TextRange::default() };
        let mut model = Self { files: Vec::new(), schema_version, types: Vec::new(), conditions: Vec::new() };
        let mut extensions = Vec::new();
        for (number, file) in files.iter().enumerate() {
            let parsed = read_dsl::parse(&file.text, number);
            let Parsed { header, types, conditions } =
                parsed.map_err(|error| ModelError::of(&files, number, |_| error))?;
            if let Header::Model(version) = header {
                let message = "this is a whole model: a module begins with `module` and a name";
                return Err(ModelError::of(&files, number, |text| {
                    SchemaError::parse(text, version.span.start, message)
                }));
            }
            for parsed in types {
                let mut definition = parsed.definition;
                if parsed.extends {
                    definition.relations.iter_mut().for_each(|relation| relation.origin.file.clone_from(&file.name));
                    extensions.push((number, definition));
                } else {
                    definition.origin.file.clone_from(&file.name);
                    model.types.push(definition);
                }
            }
            for mut condition in conditions {
                condition.origin.file.clone_from(&file.name);
                model.conditions.push(condition);
            }
        }
        let known = model.types.iter().enumerate().map(|(span, of)| (of.name.value.clone(), span));
        let known: HashMap<String, usize> = known.collect();
        let mut extended = HashSet::new();
        for (number, extension) in extensions {
            let At { value: name, span } = extension.name;
            let Some(of) = known.get(&name) else {
                let message = format!("type `{name}` is extended here, but no module defines it");
                return Err(RuleViolation::new(ModelRule::Missing, span, message).locate(&files));
            };
            if !extended.insert((number, *of)) {
                let message = format!("type `{name}` is extended twice in this file: put its relations together");
                return Err(RuleViolation::new(ModelRule::Duplicate, span, message).locate(&files));
            }
            model.types[*of].relations.extend(extension.relations);
        }
        model.files = files;
        Ok(model)
    }
}
