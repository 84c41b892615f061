//! The files of a running edge: rules, keys and certificates. They are reloaded regularly, and at once on SIGHUP. An
//! invalid file changes nothing.

use std::convert::Infallible;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use quorate_audit::{AuditLog, Credential};
use quorate_core::model::{RelationName, TypeName};
use quorate_edge::{Certificate, Question};
use quorate_gate::ReloadableRules;
use quorate_io::ReloadStatus;
use quorate_keys::{Keyring, ReloadTimer, certificate_credential};

/// The target by which filters of the log know these lines.
const LOG_TARGET: &str = "quorate_cli::cli::edge::file_reload";

/// All files that can change while an edge runs.
#[derive(Debug, Default)]
pub(super) struct ReloadedFiles {
    /// What the edge answers by itself.
    pub(super) questions: Vec<Question>,
    pub(super) rules: Option<Arc<ReloadableRules>>,
    /// Rules name the signing keys of tokens.
    pub(super) rules_status: ReloadStatus,
    /// Those of clients, and those of edges that follow this one.
    pub(super) keys: Option<Arc<Keyring>>,
    pub(super) keys_status: ReloadStatus,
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
        let keys = self.keys.iter().flat_map(|keys| keys.credentials());
        let rules = self.rules.iter().map(|rules| rules.credential());
        let certificate = self.certificate.iter().map(|certificate| certificate_credential("client", certificate));
        keys.chain(rules).chain(certificate).collect()
    }

    /// Keeps in this directory when keys were last used, and the keys of issuers.
    pub(super) fn keep_in(&self, directory: &Path) {
        self.keys.iter().for_each(|keys| keys.keep_in(directory));
        self.rules.iter().for_each(|rules| rules.keep_keys_in(directory));
    }

    /// Saves when the keys were last used, if the edge has a directory.
    pub(super) fn save_key_uses(&self) {
        self.keys.iter().for_each(|keys| keys.save_uses());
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
        self.keys.iter().for_each(|keys| log_reload("keys", self.keys_status.record(keys.reload())));
        self.certificate.iter().for_each(|certificate| log_reload("certificates", certificate.reload()));
    }
}

#[cfg(test)]
mod tests {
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
}
