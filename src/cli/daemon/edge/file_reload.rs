//! The files of a running edge: rules, keys and certificates. They are reloaded regularly, and at once on SIGHUP. An
//! invalid file changes nothing.

use std::convert::Infallible;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_audit::{AuditLog, Credential, TokenHolder};
use quorate_cli_common::failure::Failure;
use quorate_core::model::{Error, ErrorCode, KeyBinding, RelationName, StoreRef, TypeName};
use quorate_edge::{Certificate, PointLimits, Question};
use quorate_gate::ReloadableRules;
use quorate_io::ReloadStatus;
use quorate_keys::{Denied, KeyHolder, Keyring, ReloadTimer, Scope, certificate_credential};
use quorate_wire::quorate::v1::ListKeyUseResponse;

/// The target by which filters of the log know these lines.
const LOG_TARGET: &str = "quorate_cli::cli::edge::file_reload";

/// The keys in a file: those of clients, and those of edges that follow this one.
#[derive(Debug)]
pub(super) struct EdgeKeys {
    ring: Keyring,
    status: ReloadStatus,
    /// The store that the edge follows, if it is named.
    store: Option<StoreRef>,
}

impl EdgeKeys {
    pub(super) fn load(file: &Path, store: Option<StoreRef>) -> Result<Self, Failure> {
        let ring = Keyring::new::<&str>(&[], Some(file.to_owned()));
        Ok(Self {
            ring: ring.map_err(|error| Failure::usage(format!("--key-file: {error}")))?,
            status: ReloadStatus::default(),
            store,
        })
    }

    fn admit(&self, key: &str, needs: Scope) -> Result<KeyHolder, Error> {
        let holder = self.ring.admit(Some(key), needs).map_err(|denied| match denied {
            Denied::Missing | Denied::Wrong => {
                Error::new(ErrorCode::Unauthenticated, "the edge does not know this key")
            }
            Denied::Token(error) => error,
            Denied::TokenScope { name, needs, .. } => {
                let message = format!("no grant in the key file gives the {name} the scope {needs}");
                Error::new(ErrorCode::ScopeMissing, message).with("token", "valid")
            }
            Denied::Scope { name, needs } => {
                Error::new(ErrorCode::ScopeMissing, format!("the key {name} lacks the scope {needs}"))
            }
        })?;
        // A key for one store must not give access to another one.
        let is_bound = holder.stores.is_some();
        let is_here = |stores: &Arc<[StoreRef]>| self.store.as_ref().is_some_and(|store| stores.contains(store));
        if is_bound && !holder.stores.as_ref().is_some_and(is_here) {
            let message = format!(
                "{} is bound to other stores than this edge follows; the edge's --store has to name it as the key does",
                holder.who()
            );
            return Err(Error::new(ErrorCode::ScopeMissing, message).with("bound_to", "other stores"));
        }
        Ok(holder)
    }
}

impl quorate_edge::Keyring for EdgeKeys {
    fn may_ask(&self, key: &str) -> Result<KeyBinding, Error> {
        self.admit(key, Scope::Read).map(|holder| holder.binding)
    }

    fn name(&self, key: &str) -> Option<String> {
        match self.ring.admit(Some(key), Scope::Read) {
            Ok(KeyHolder { name, token: None, .. }) | Err(Denied::Scope { name, .. }) => Some(name.to_string()),
            Ok(_) | Err(Denied::Missing | Denied::Wrong | Denied::Token(_) | Denied::TokenScope { .. }) => None,
        }
    }

    fn token_holder(&self, key: &str) -> Option<TokenHolder> {
        match self.ring.admit(Some(key), Scope::Read) {
            Ok(KeyHolder { token: Some(token), .. }) | Err(Denied::TokenScope { token, .. }) => {
                Some(token.holder.clone())
            }
            Ok(_) | Err(Denied::Missing | Denied::Wrong | Denied::Token(_) | Denied::Scope { .. }) => None,
        }
    }

    fn edges(&self, key: &str) -> Result<(PointLimits, KeyBinding), Error> {
        const TOKEN: &str = "an edge that follows another one needs a key, since it cannot renew a token";
        let KeyHolder { name, token: None, points, binding, .. } = self.admit(key, Scope::Edge)? else {
            return Err(Error::new(ErrorCode::Unauthenticated, TOKEN));
        };
        Ok((PointLimits { key: name.as_str().into(), types: points.types.clone(), most: points.max_points }, binding))
    }

    fn pending(&self, key: &str) -> Option<BoxFuture<'static, ()>> {
        self.ring.pending(key)
    }

    fn ends_at_s(&self, key: &str) -> Option<u64> {
        // A token that has expired since its admission has ended; `None` would let its stream go on for ever.
        self.admit(key, Scope::Read).map_or(Some(0), |holder| holder.token.map(|token| token.ends_at_s))
    }

    fn uses(&self) -> Option<ListKeyUseResponse> {
        Some(self.ring.uses().into_message())
    }
}

/// All files that can change while an edge runs.
#[derive(Debug, Default)]
pub(super) struct ReloadedFiles {
    /// What the edge answers by itself.
    pub(super) questions: Vec<Question>,
    pub(super) rules: Option<Arc<ReloadableRules>>,
    /// Rules name the signing keys of tokens.
    pub(super) rules_status: ReloadStatus,
    pub(super) keys: Option<Arc<EdgeKeys>>,
    pub(super) certificate: Option<Arc<Certificate>>,
}

impl ReloadedFiles {
    /// Applies changes in the files. Tells `audit` of them, and reopens it on SIGHUP. Never returns.
    pub(super) async fn keep_current(&self, audit: Option<&AuditLog>) -> Infallible {
        let mut timer = ReloadTimer::start();
        loop {
            timer.due(audit).await;
            self.reload();
            if let Some(audit) = audit {
                audit.write_credentials(self.credentials());
            }
            self.save_key_uses();
        }
    }

    /// The keys, issuers, rules and certificates in force.
    pub(super) fn credentials(&self) -> Vec<Credential> {
        let keys = self.keys.iter().flat_map(|keys| keys.ring.credentials());
        let rules = self.rules.iter().map(|rules| rules.credential());
        let certificate = self.certificate.iter().map(|certificate| certificate_credential("client", certificate));
        keys.chain(rules).chain(certificate).collect()
    }

    /// Keeps in this directory when keys were last used, and the keys of issuers.
    pub(super) fn keep_in(&self, directory: &Path) {
        self.keys.iter().for_each(|keys| keys.ring.keep_in(directory));
        self.rules.iter().for_each(|rules| rules.keep_keys_in(directory));
    }

    /// Saves when the keys were last used, if the edge has a directory.
    pub(super) fn save_key_uses(&self) {
        self.keys.iter().for_each(|keys| keys.ring.save_uses());
    }

    /// Logs what the rules ask for, if the edge is not meant to answer that.
    pub(super) fn log_unanswered_questions(&self) {
        let others = self.others();
        if !others.is_empty() {
            let asked = others.join(", ");
            tracing::warn!(
                target: LOG_TARGET,
                asked,
                "the rules need permissions that no --permission names; nodes answer them, unless \
                                   --local-only is set"
            );
        }
    }

    fn others(&self) -> Vec<String> {
        let is_other = |(definition, permission): &(TypeName, RelationName)| {
            !self.questions.iter().any(|question| question.covers(definition, permission))
        };
        let asked = self.rules.iter().flat_map(|rules| rules.asked());
        asked.filter(is_other).map(|(definition, permission)| format!("{definition}#{permission}")).collect()
    }

    fn reload(&self) {
        fn log_reload(what: &str, looked: Result<bool, impl Display>) {
            match looked {
                Ok(true) => tracing::info!(target: LOG_TARGET, "new {what}"),
                Ok(false) => {}
                Err(error) => tracing::warn!(target: LOG_TARGET, %error, "the current {what} stay in use"),
            }
        }
        if let Some(rules) = &self.rules {
            let looked = self.rules_status.record(rules.reload());
            let is_new = matches!(looked, Ok(true));
            log_reload("rules", looked);
            if is_new {
                self.log_unanswered_questions();
            }
        }
        self.keys.iter().for_each(|keys| log_reload("keys", keys.status.record(keys.ring.reload())));
        self.certificate.iter().for_each(|certificate| log_reload("certificates", certificate.reload()));
    }
}

#[cfg(test)]
mod tests {
    use quorate_edge::Keyring as _;
    use quorate_keys::KeyEntry;

    use super::*;

    #[test]
    fn permissions_that_rules_need_but_the_edge_does_not_answer_are_listed() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("rules.toml");
        let text = r#"
subject = "user:ann"
[[rule]]
path = "/orders/{id}"
resource = "order:{id}"
permission = { GET = "view", PUT = "edit" }
[[rule]]
path = "/"
resource = "site:main"
permission = "view"
"#;
        std::fs::write(&file, text).expect("writable");
        let rules = ReloadableRules::load(&file, quorate_gate::Trust::Verify).expect("valid");
        let questions = ["order#view", "site"].map(|text| text.parse::<Question>().expect("valid")).to_vec();
        let files = ReloadedFiles { questions, rules: Some(Arc::new(rules)), ..ReloadedFiles::default() };
        assert_eq!(files.others(), ["order#edit"]);
    }

    #[test]
    fn a_key_is_good_for_its_scopes_and_its_store() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("keys.toml");
        let store = |name: &str| name.parse::<StoreRef>().expect("valid");
        let add = |name: &str, scopes: &[Scope], stores: Option<Vec<StoreRef>>| {
            let (key, entry) = KeyEntry::generate(name, scopes);
            KeyEntry { stores, ..entry }.append_to(&file).expect("writable");
            key
        };
        let reader = add("reader", &[Scope::Read], None);
        let edge = add("edge", &[Scope::Edge], None);
        let bound = add("bound", &[Scope::Edge], Some(vec![store("acme")]));
        for (own, expected) in [(None, false), (Some("acme"), true), (Some("other"), false)] {
            let keys = EdgeKeys::load(&file, own.map(store)).expect("a good file");
            assert_eq!([&reader, &edge].map(|key| keys.may_ask(key).is_ok()), [true, false]);
            let refused = ["made up", edge.as_str()].map(|key| keys.may_ask(key).expect_err("not for asking").code);
            assert_eq!(refused, [ErrorCode::Unauthenticated, ErrorCode::ScopeMissing]);
            assert_eq!([&reader, &edge, &bound].map(|key| keys.edges(key).is_ok()), [false, true, expected], "{own:?}");
            assert_eq!(keys.edges("made up").map_err(|error| error.code), Err(ErrorCode::Unauthenticated));
        }
        assert!(EdgeKeys::load(&directory.path().join("absent"), None).is_err());
    }
}
