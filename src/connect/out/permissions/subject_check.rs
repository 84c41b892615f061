//! The SQL function by which permission tables refuse a subject that the store cannot hold, as a check does.
//!
//! Example: `user:*` may view a document, and `user:eve=40example=2Ecom` is banned from it. No row names `user:eve@example.com`, so
//! without this function, that spelling would list the document.

use quorate_core::model::{Language, ObjectId, limits};

/// The name of the function. That of every permission has an underscore.
pub(super) const NAME: &str = "accepts";
/// The SQLSTATE for a refused subject: `invalid_parameter_value`.
const INVALID: &str = "22023";
/// The last character that Unicode counts as white space.
const LAST_SPACE: char = '\u{3000}';

/// The statements that define the function under its qualified `name`. The function returns true, or raises an error. PostgreSQL
/// evaluates it while it plans a query for a constant subject, so the function changes no plan.
pub(super) fn definition(name: &str, language: Language) -> String {
    let (is_valid, remedy) = match language {
        Language::Spicedb => (
            "id ~ '^([a-zA-Z0-9/_|=+-]+|[*])$'".to_owned(),
            "write type:id, and escape the id as in your relationships: eve=40example=2Ecom for eve@example.com",
        ),
        Language::Openfga => (
            // Bytes, since the meaning of character classes depends on the database's encoding and locale.
            format!("encode(convert_to(id, 'UTF8'), 'hex') !~ '^(..)*({})'", forbidden_in_openfga().join("|")),
            "write type:id, with an id that has no spaces and none of : and #",
        ),
    };
    let max_bytes = limits::OBJECT_ID_BYTES;
    format!(
        "CREATE OR REPLACE FUNCTION {name}(subject text) RETURNS bool LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE AS $body$ \
         DECLARE id text COLLATE \"C\" := substring(subject COLLATE \"C\" FROM '^[^:]+:(.+)$'); \
         BEGIN IF octet_length(id) <= {max_bytes} AND {is_valid} THEN RETURN true; END IF; \
         RAISE EXCEPTION USING ERRCODE = '{INVALID}', \
         MESSAGE = quote_literal(left(subject, 80)) || ' cannot be a subject in this store; {remedy}'; END $body$; \
         GRANT EXECUTE ON FUNCTION {name}(text) TO PUBLIC"
    )
}

/// The characters that an id in a store with OpenFGA models cannot have, each as the hexadecimal digits of its UTF-8.
fn forbidden_in_openfga() -> Vec<String> {
    let characters = ('\0'..=LAST_SPACE).map(String::from);
    let forbidden = characters.filter(|text| ObjectId::of(Language::Openfga, text).is_err());
    forbidden.map(|text| text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()).collect()
}
