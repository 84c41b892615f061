//! Validates the fields of OpenFGA requests, before any store or model is looked up. The messages are those of
//! OpenFGA's servers, since clients show them and tests compare them.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;

use quorate_wire::openfga::v1::ErrorCode;
use tonic::Status;

use super::error_codes;

/// The separator between the error of a message and that of a nested message. Over HTTP, only the innermost is
/// reported.
const CAUSE: &str = "| caused by:";
/// Once the errors of one message have this many bytes, no more are added.
const MAX_BYTES: usize = 2048;

/// A message whose fields have rules.
pub(super) trait Validate: Sized {
    /// Its name in the protocol.
    const NAME: &'static str;

    /// Validates all fields, in the order of the protocol.
    fn validate_fields(&self, fields: &FieldValidator<Self>);

    /// Refuses a message with an invalid value. Reports all errors at once.
    fn check(&self) -> Result<(), Status> {
        wrong(self).map_or(Ok(()), |(text, code)| Err(error_codes::malformed(text, code)))
    }
}

/// The errors of `message` and their code for clients over HTTP, if there are any.
fn wrong<M: Validate>(message: &M) -> Option<(String, ErrorCode)> {
    let fields = FieldValidator::<M> { found: RefCell::default(), code: Cell::new(None), of: PhantomData };
    message.validate_fields(&fields);
    fields.code.get().map(|code| (fields.found.borrow().join("; "), code))
}

/// The kind of a rule, as far as an error code depends on it.
#[derive(Clone, Copy)]
enum Rule {
    Required,
    Pattern,
    MaxBytes,
    MinItems,
    MaxItems,
    Range,
    /// A nested message must be valid; this is the code of its errors.
    Nested(ErrorCode),
    Other,
}

impl Rule {
    /// The error code for clients over HTTP; over gRPC, it is always INVALID_ARGUMENT. Some fields have their own.
    fn code(self, field: &str) -> ErrorCode {
        match (field, self) {
            (_, Self::Nested(code)) => code,
            ("Assertions", Self::MaxItems) => ErrorCode::AssertionsTooManyItems,
            ("Base", Self::Required) => ErrorCode::DifferenceBaseMissingValue,
            ("Subtract", Self::Required) => ErrorCode::SubtractBaseMissingValue,
            ("Object", Self::MaxBytes) => ErrorCode::ObjectTooLong,
            ("Relation", Self::MaxBytes) => ErrorCode::RelationTooLong,
            ("PageSize", Self::Range) => ErrorCode::PageSizeInvalid,
            ("TupleKey", Self::Required) => ErrorCode::TupleKeyValueNotSpecified,
            ("Type", Self::Pattern) => ErrorCode::TypeInvalidPattern,
            ("TypeDefinitions", Self::MinItems) => ErrorCode::TypeDefinitionsTooFewItems,
            (_, Self::Pattern) if field.starts_with("Relations[") => ErrorCode::RelationsInvalidPattern,
            _ => ErrorCode::ValidationError,
        }
    }
}

/// The pattern of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pattern {
    Id,
    Relation,
    Type,
    /// A type in a request for changes, which may contain an `@`.
    TypeOfChanges,
    Object,
    ObjectId,
    User,
    TypedUser,
    Condition,
    CorrelationId,
    StoreName,
    Token,
    File,
}

impl Pattern {
    /// The pattern as a regular expression, for error messages.
    fn text(self) -> &'static str {
        match self {
            Self::Id => r"^[ABCDEFGHJKMNPQRSTVWXYZ0-9]{26}$",
            Self::Relation => r"^[^:#@\s]{1,50}$",
            Self::Type => r"^[^:#@\s]{1,254}$",
            Self::TypeOfChanges => r"^[^:#\s]{1,254}$",
            Self::Object | Self::Condition => r"^[^\s]{2,256}$",
            Self::ObjectId => r"[^#:\s]+$",
            Self::User => r"^[^\s]{2,512}$",
            Self::TypedUser => r"^[^\s]{1,511}:[^\s]{1,511}$",
            Self::CorrelationId => r"^[\w\d-]{1,36}$",
            Self::StoreName => r"^[a-zA-Z0-9\s\.\-\/^_&@]{3,64}$",
            Self::Token => r"^$|^[A-Za-z0-9-_]+={0,2}$",
            Self::File => r"^[a-zA-Z0-9_\-\/]{1,100}\.fga$",
        }
    }

    fn fits(self, text: &str) -> bool {
        let without = |others: &str, min: usize, max: usize| {
            // A fast path: nearly all texts are plain, and every query has five.
            let is_plain = |b: u8| b.is_ascii_graphic() && !others.as_bytes().contains(&b);
            if (min..=max).contains(&text.len()) && text.bytes().all(is_plain) {
                return true;
            }
            let length = text.chars().count();
            (min..=max).contains(&length) && !text.contains(|c| is_blank(c) || others.contains(c))
        };
        let letters = |others: &str, text: &str, min: usize, max: usize| {
            let is_one = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
            (min..=max).contains(&text.len()) && text.chars().all(is_one)
        };
        match self {
            Self::Id => {
                text.len() == 26
                    && text.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase() && !b"ILOU".contains(&b))
            }
            Self::Relation => without(":#@", 1, 50),
            Self::Type => without(":#@", 1, 254),
            Self::TypeOfChanges => without(":#", 1, 254),
            Self::Object | Self::Condition => without("", 2, 256),
            Self::ObjectId => text.chars().next_back().is_some_and(|last| !is_blank(last) && !":#".contains(last)),
            Self::User => without("", 2, 512),
            Self::TypedUser => without("", 3, 1023) && is_divided(text, 511),
            Self::CorrelationId => letters("_-", text, 1, 36),
            Self::StoreName => letters(" \t\n\x0c\r.-/^_&@", text, 3, 64),
            Self::Token => {
                let begins = text.trim_end_matches('=');
                text.is_empty() || (letters("-_", begins, 1, text.len()) && text.len() - begins.len() <= 2)
            }
            Self::File => text.strip_suffix(".fga").is_some_and(|name| letters("_-/", name, 1, 100)),
        }
    }
}

/// Whether the text has a colon with between one and `max` characters on each side.
fn is_divided(text: &str, max: usize) -> bool {
    let length = text.chars().count();
    let mut colons = text.chars().enumerate().filter(|(_, c)| *c == ':');
    colons.any(|(before, _)| (1..=max).contains(&before) && (1..=max).contains(&(length - before - 1)))
}

/// Whether `\s` matches the character in Go.
fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\x0c' | '\r')
}

/// Validates the fields of a message `M` by name, and collects the errors.
pub(super) struct FieldValidator<M> {
    found: RefCell<Vec<String>>,
    /// The code of the last invalid nested message, or else of the first error.
    code: Cell<Option<ErrorCode>>,
    of: PhantomData<M>,
}

impl<M: Validate> FieldValidator<M> {
    fn require(&self, holds: bool, field: &str, kind: Rule, rule: impl FnOnce() -> String) {
        let mut found = self.found.borrow_mut();
        if !holds && found.iter().map(String::len).sum::<usize>() < MAX_BYTES {
            found.push(format!("invalid {}.{field}: {}", M::NAME, rule()));
            if self.code.get().is_none() || matches!(kind, Rule::Nested(_)) {
                self.code.set(Some(kind.code(field)));
            }
        }
    }

    pub(super) fn text(&self, field: &str, text: &str, pattern: Pattern) {
        // The backslashes are escaped as in Go's source.
        let rule = || format!("value does not match regex pattern \"{}\"", pattern.text().replace('\\', r"\\"));
        self.require(pattern.fits(text), field, Rule::Pattern, rule);
    }

    pub(super) fn optional(&self, field: &str, text: &str, pattern: Pattern) {
        if !text.is_empty() {
            self.text(field, text, pattern);
        }
    }

    pub(super) fn bytes(&self, field: &str, text: &str, max: usize) {
        self.require(text.len() <= max, field, Rule::MaxBytes, || format!("value length must be at most {max} bytes"))
    }

    pub(super) fn bytes_between(&self, field: &str, text: &str, min: usize, max: usize) {
        let rule = || format!("value length must be between {min} and {max} bytes, inclusive");
        self.require((min..=max).contains(&text.len()), field, Rule::Other, rule)
    }

    pub(super) fn at_least(&self, field: &str, items: usize, min: usize) {
        self.require(items >= min, field, Rule::MinItems, || format!("value must contain at least {min} item(s)"))
    }

    pub(super) fn at_most(&self, field: &str, items: usize, max: usize) {
        self.require(items <= max, field, Rule::MaxItems, || format!("value must contain no more than {max} item(s)"))
    }

    pub(super) fn exactly(&self, field: &str, items: usize, wanted: usize) {
        self.require(items == wanted, field, Rule::Other, || format!("value must contain exactly {wanted} item(s)"))
    }

    pub(super) fn pairs(&self, field: &str, pairs: usize, max: usize) {
        self.require(pairs <= max, field, Rule::MaxItems, || format!("value must contain no more than {max} pair(s)"))
    }

    pub(super) fn page(&self, size: Option<i32>) {
        let fits = size.is_none_or(|size| (1..=MAX_PER_PAGE).contains(&size));
        self.require(fits, "PageSize", Rule::Range, || format!("value must be inside range [1, {MAX_PER_PAGE}]"))
    }

    pub(super) fn token(&self, token: &str) {
        self.bytes("ContinuationToken", token, 5120);
        self.text("ContinuationToken", token, Pattern::Token);
    }

    /// Validates the number of a value of the enum `E`.
    pub(super) fn known<E: TryFrom<i32>>(&self, field: &str, number: i32) {
        self.rule(field, E::try_from(number).is_ok(), "value must be one of the defined enum values")
    }

    pub(super) fn rule(&self, field: &str, holds: bool, rule: &'static str) {
        self.require(holds, field, Rule::Other, || rule.to_owned())
    }

    /// Validates an optional message.
    pub(super) fn inner<I: Validate>(&self, field: &str, inner: Option<&I>) {
        if let Some((cause, code)) = inner.and_then(wrong) {
            let rule = || format!("embedded message failed validation {CAUSE} {cause}");
            self.require(false, field, Rule::Nested(code), rule);
        }
    }

    pub(super) fn required<I: Validate>(&self, field: &str, inner: Option<&I>) {
        self.require(inner.is_some(), field, Rule::Required, || "value is required".to_owned());
        self.inner(field, inner);
    }

    pub(super) fn each<I: Validate>(&self, field: &str, items: &[I]) {
        for (at, item) in items.iter().enumerate() {
            self.inner(&format!("{field}[{at}]"), Some(item));
        }
    }
}

/// Defines the rules of messages: `Message(it, fields) { … }`, where `fields` validates the fields of `it`.
/// Messages with the same rules are written as `One | Other(it, fields)`.
macro_rules! well_formed {
    ($($($message:ident)|+ ($it:ident, $fields:ident) $rules:block)*) => {
        $($(impl $crate::openfga::validation::Validate for $message {
            const NAME: &'static str = stringify!($message);

            fn validate_fields(&self, fields: &$crate::openfga::validation::FieldValidator<Self>) {
                let $it = self;
                let $fields = fields;
                $rules
            }
        })+)*
    };
}
pub(super) use well_formed;

/// The maximum number of items of a page.
const MAX_PER_PAGE: i32 = 100;

#[cfg(test)]
mod tests {
    use quorate_wire::openfga::v1::{
        BatchCheckItem, BatchCheckRequest, CheckRequest, CheckRequestTupleKey, ListUsersRequest, Object,
        ReadChangesRequest,
    };

    use super::*;

    /// The expected messages are those of an OpenFGA server.
    #[test]
    fn validation_reports_every_invalid_field() {
        let id = "01G5JAVJ41T49E9TT3SKVS7X1J".to_owned();
        let tuple_key = CheckRequestTupleKey { user: "a".into(), relation: "b c".into(), object: "d:e".into() };
        let check = CheckRequest { store_id: id.clone(), tuple_key: Some(tuple_key), ..CheckRequest::default() };
        let refused = CheckRequest { authorization_model_id: "x".into(), ..check }.check().expect_err("three faults");
        let rule = |regex: &str| format!("value does not match regex pattern \"{regex}\"");
        let told = format!(
            "invalid CheckRequest.TupleKey: embedded message failed validation | caused by: invalid \
             CheckRequestTupleKey.User: {}; invalid CheckRequestTupleKey.Relation: {}; invalid \
             CheckRequest.AuthorizationModelId: {}",
            rule(r"^[^\\s]{2,512}$"),
            rule(r"^[^:#@\\s]{1,50}$"),
            rule("^[ABCDEFGHJKMNPQRSTVWXYZ0-9]{26}$"),
        );
        assert_eq!((refused.message(), code(&refused)), (told.as_str(), "validation_error"));

        // The first error of the innermost message determines the code.
        let object = Some(Object { r#type: "a b".into(), id: "#".into() });
        let users = ListUsersRequest { store_id: id.clone(), object, ..ListUsersRequest::default() };
        assert_eq!(code(&users.check().expect_err("many faults")), "type_invalid_pattern");
        for (size, expected) in [(0, "validation_error"), (101, "page_size_invalid")] {
            let page = ReadChangesRequest { store_id: id.clone(), page_size: Some(size), ..Default::default() };
            assert_eq!(code(&page.check().expect_err("no size of a page")), expected);
        }
        let checks = vec![BatchCheckItem::default(); 1000];
        let refused = BatchCheckRequest { store_id: id, checks, ..BatchCheckRequest::default() }.check();
        let refused = refused.expect_err("too many faults");
        assert_eq!(code(&refused), "tuple_key_value_not_specified");
        assert!(refused.message().len() < 2 * MAX_BYTES, "{}", refused.message().len());
    }

    fn code(status: &Status) -> &'static str {
        error_codes::number_of(status).shown().code
    }

    #[test]
    fn patterns_accept_valid_texts_and_reject_others() {
        let long = |text: &str, times| text.repeat(times);
        let cases: Vec<(Pattern, Vec<String>, Vec<String>)> = vec![
            (
                Pattern::Id,
                vec!["01G5JAVJ41T49E9TT3SKVS7X1J".into()],
                vec!["".into(), "01g5javj41t49e9tt3skvs7x1j".into(), long("I", 26)],
            ),
            (
                Pattern::Relation,
                vec!["a".into(), "can_view!*".into(), long("é", 50)],
                vec!["".into(), "a b".into(), "a#b".into(), "a@b".into(), long("a", 51)],
            ),
            (Pattern::Type, vec![long("a", 254)], vec![long("a", 255), "a:b".into()]),
            (
                Pattern::Object,
                vec!["a:".into(), "document:1#x".into()],
                vec!["a".into(), "a: b".into(), long("a", 257)],
            ),
            (Pattern::ObjectId, vec!["1".into(), "a:1".into()], vec!["".into(), "1#".into(), "1 ".into()]),
            (
                Pattern::TypedUser,
                vec!["a:b".into(), "a:b#c".into(), "a::".into()],
                vec!["a".into(), ":a".into(), "a:".into(), "a b:c".into()],
            ),
            (Pattern::CorrelationId, vec!["a-b_1".into()], vec!["".into(), "a.b".into(), long("a", 37)]),
            (Pattern::StoreName, vec!["My store/1".into()], vec!["ab".into(), "stor\u{e9}".into(), long("a", 65)]),
            (
                Pattern::Token,
                vec!["".into(), "eyJ-_w==".into()],
                vec!["=".into(), "a===".into(), "a+b".into(), "a=b".into()],
            ),
            (Pattern::File, vec!["core/a.fga".into()], vec![".fga".into(), "a.txt".into(), "a.b.fga".into()]),
        ];
        for (pattern, good, bad) in cases {
            for text in good {
                assert!(pattern.fits(&text), "{pattern:?} {text:?}");
            }
            for text in bad {
                assert!(!pattern.fits(&text), "{pattern:?} {text:?}");
            }
        }
    }
}
