//! Converts the text of a schema or OpenFGA model between three forms: as a client writes it, as stored, and as shown.

use std::sync::Arc;

use quorate_core::model::{Error, ErrorCode, Language};
use quorate_core::schema::{self, Schema, SchemaError, openfga};

/// Reads a schema that a client wrote for a store of this language. If it is in the other language, the error says so.
pub(crate) fn read_written(language: Language, text: &str) -> Result<Schema, Error> {
    const A_SCHEMA: &str = "this is a schema in SpiceDB's language, but the store has OpenFGA models; write it to another \
                            store, which `quorate store create NAME` creates";
    const A_MODEL: &str = "this is an OpenFGA model, but the store has a schema in SpiceDB's language; write it to another \
                           store, which `quorate store create NAME --language openfga` creates";
    schema::read(language, text).map_err(|error| {
        let (other, message) = match language {
            Language::Openfga => (Language::Spicedb, A_SCHEMA),
            Language::Spicedb => (Language::Openfga, A_MODEL),
        };
        match schema::read(other, text) {
            Ok(schema) if !schema.definitions.is_empty() => Error::new(ErrorCode::WrongState, message),
            Ok(_) | Err(_) => error.into(),
        }
    })
}

/// A stored text in the form for people.
pub(crate) fn shown(language: Language, text: Arc<str>) -> Arc<str> {
    match language {
        Language::Spicedb => text,
        Language::Openfga => in_words(&text).map_or(text, Arc::from),
    }
}

/// Converts a valid model to its stored form: JSON stays as it is, and the text of the language becomes JSON.
pub(crate) fn to_stored(text: String) -> Result<String, SchemaError> {
    let model = openfga::Model::read(&text)?;
    model.compile_new().map_err(|error| *error.error)?;
    Ok(if text.trim_start().starts_with('{') { text } else { model.to_json().to_string() })
}

/// Converts a model to the text of the language, or to JSON with line breaks if that text cannot express it.
fn in_words(stored: &str) -> Option<String> {
    let model = openfga::Model::read(stored).ok()?;
    Some(model.to_dsl().unwrap_or_else(|_| format!("{:#}", model.to_json())))
}
