//! Fuzz tests for the schema parsers: parsing any text terminates, with a schema or with an error that can be shown.

use super::{openfga, spicedb};

/// The longest message, apart from the text that it quotes.
const LONGEST_MESSAGE: usize = 4096;

#[test]
fn any_text_is_a_schema_or_an_error() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        if let Err(error) = spicedb::parse(&text) {
            let message = error.to_string();
            assert!(!message.is_empty() && message.len() <= LONGEST_MESSAGE + text.len(), "{message}");
        }
    });
}

#[test]
fn any_text_is_a_model_or_an_error() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        match openfga::Model::read(&text) {
            Ok(model) => _ = (model.compile(), model.to_json(), model.to_dsl()),
            Err(error) => {
                let message = error.to_string();
                assert!(!message.is_empty() && message.len() <= LONGEST_MESSAGE + text.len(), "{message}");
            }
        }
    });
}
