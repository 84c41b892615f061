//! Loads and hot-reloads the gateway rules (which map HTTP requests to checks) and the keys that verify JWTs. The files
//! are validated together, and loaded again when they change.
//!
//! The current rules and keys have always been checked. Invalid or partly written files change nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use quorate_audit::{Credential, fingerprint};
use quorate_core::model::{RelationName, TypeName};
use quorate_core::text_encoding;

use crate::claims::{Tokens, Trust};
use crate::rules::{MappingError, Rules};

/// Rules that can be read again.
#[derive(Debug)]
pub struct ReloadableRules {
    /// `None` for rules that never change.
    file: Option<PathBuf>,
    trust: Trust,
    current: ArcSwap<LoadedRules>,
    /// Where the keys of an issuer are kept.
    directory: OnceLock<PathBuf>,
}

#[derive(Debug)]
pub(crate) struct LoadedRules {
    /// The text of the file; empty if there is none.
    text: String,
    pub(crate) rules: Arc<Rules>,
    pub(crate) tokens: Tokens,
}

impl ReloadableRules {
    /// Loads the rules in `file`. `trust` says who verifies tokens.
    pub fn load(file: &Path, trust: Trust) -> Result<Self, MappingError> {
        let current = ArcSwap::from_pointee(read(file, trust)?);
        Ok(Self { file: Some(file.to_owned()), trust, current, directory: OnceLock::new() })
    }

    /// A rulebook that never changes.
    pub fn fixed(rules: Arc<Rules>, trust: Trust) -> Result<Self, MappingError> {
        let tokens = Tokens::load(&rules, trust)?;
        let current = ArcSwap::from_pointee(LoadedRules { text: String::new(), rules, tokens });
        Ok(Self { file: None, trust, current, directory: OnceLock::new() })
    }

    /// Keeps the keys of an issuer in this directory, for a restart while it is away.
    pub fn keep_keys_in(&self, directory: &Path) {
        let directory = self.directory.get_or_init(|| directory.to_owned());
        self.current.load().tokens.issuer().into_iter().for_each(|keys| keys.keep_in(directory));
    }

    /// Reads the files again; returns whether they changed. After an error, the previous rules stay in force. Also starts to
    /// fetch the keys of an issuer, if that is due.
    pub fn reload(&self) -> Result<bool, MappingError> {
        let reloaded = self.read_again();
        if let Some(keys) = self.current.load().tokens.issuer() {
            self.directory.get().into_iter().for_each(|directory| keys.keep_in(directory));
            keys.refresh();
        }
        reloaded
    }

    fn read_again(&self) -> Result<bool, MappingError> {
        let Some(file) = &self.file else { return Ok(false) };
        let found = read(file, self.trust)?;
        let current = self.current.load();
        if (&current.text, &current.tokens) == (&found.text, &found.tokens) {
            return Ok(false);
        }
        self.current.store(Arc::new(LoadedRules { tokens: found.tokens.continuing(&current.tokens), ..found }));
        Ok(true)
    }

    /// The permissions that the current rules ask for, each with the type of its resources.
    pub fn asked(&self) -> BTreeSet<(TypeName, RelationName)> {
        self.current.load().rules.asked()
    }

    /// The rules in force and the keys of their issuer, for the audit log.
    pub fn credential(&self) -> Credential {
        let current = self.current.load();
        let signing_keys = current.tokens.key_material().filter(|keys| !keys.is_empty()).map(|keys| fingerprint(&keys));
        let details =
            serde_json::json!({ "fingerprint": fingerprint(current.text.as_bytes()), "signing_keys": signing_keys });
        Credential::new("rules", current.rules.file(), details)
    }

    pub fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.current.load().rules)
    }

    /// The current rules and keys. A request must use one such set from beginning to end.
    pub(crate) fn current(&self) -> Guard<Arc<LoadedRules>> {
        self.current.load()
    }
}

fn read(file: &Path, trust: Trust) -> Result<LoadedRules, MappingError> {
    let name = file.to_string_lossy();
    let text = text_encoding::from_file(file).map_err(|error| MappingError {
        file: name.clone().into_owned(),
        position: None,
        message: format!("the file cannot be read: {error}"),
    })?;
    let rules = Arc::new(Rules::read(&name, &text)?);
    let tokens = Tokens::load(&rules, trust)?;
    Ok(LoadedRules { text, rules, tokens })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn reload_applies_changed_rules_and_keys_and_refuses_invalid_ones() {
        const KEYS: &str = include_str!("../tokens/samples/rsa.jwks.json");
        const JWT: &str = "[jwt]\nkeys = \"jwks.json\"\nissuer = \"https://id.example\"\naudience = \"site\"\n";
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("rules.toml");
        let keys = directory.path().join("jwks.json");
        let rules = |path: &str| format!("{JWT}[[rule]]\npath = \"{path}\"\nopen = true\n");
        let write = |file: &Path, text: &str| fs::write(file, text).expect("writable");
        write(&file, &rules("/a"));
        ReloadableRules::load(&file, Trust::Verify).expect_err("there are no keys");
        write(&keys, KEYS);
        let book = ReloadableRules::load(&file, Trust::Verify).expect("valid");
        assert!(!book.reload().expect("unchanged"));
        let first = Arc::clone(&book.current());
        write(&file, "[[rule]]\npath = 7\n");
        let wrong = book.reload().expect_err("a path is no number");
        assert_eq!(wrong.position.map(|(line, _)| line), Some(2), "{wrong}");
        fs::remove_file(&file).expect("it is there");
        book.reload().expect_err("it is gone");
        write(&file, &rules("/b"));
        write(&keys, "{}");
        book.reload().expect_err("no keys");
        assert!(Arc::ptr_eq(&first, &book.current()), "what was good stays");
        write(&keys, KEYS);
        assert!(book.reload().expect("valid again"));
        // New keys count as a change, like new rules.
        write(&keys, include_str!("../tokens/samples/rsa.pem"));
        assert!(book.reload().expect("the same key, without its name"));
    }
}
