//! Tests that AuthZEN requests obey the same key scopes, quotas and audit log as gRPC calls.

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;

use http::{Method, StatusCode};
use quorate_audit::{AuditLog, AuditOptions, AuditPolicy};
use quorate_runtime::security::{KeyEntry, Keyring, Scope};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Answer, Site};
use crate::audit::Recorder;
use crate::auth::RequireKey;
use crate::quotas::Quotas;
use crate::tests::{KEY, TestAdmin};

/// Each path with its query, and the call that it stands for.
fn queries() -> [(&'static str, Value, &'static str); 5] {
    let user = json!({ "type": "user", "id": "tom" });
    let view = json!({ "name": "view" });
    let document = json!({ "type": "document", "id": "a" });
    let one = json!({ "subject": user, "action": view, "resource": document });
    [
        ("/access/v1/evaluation", one.clone(), "authzed.api.v1.PermissionsService/CheckPermission"),
        (
            "/access/v1/evaluations",
            json!({ "evaluations": [one, one] }),
            "authzed.api.v1.PermissionsService/CheckBulkPermissions",
        ),
        (
            "/access/v1/search/subject",
            json!({ "subject": { "type": "user" }, "action": view, "resource": document }),
            "authzed.api.v1.PermissionsService/LookupSubjects",
        ),
        (
            "/access/v1/search/resource",
            json!({ "subject": user, "action": view, "resource": { "type": "document" } }),
            "authzed.api.v1.PermissionsService/LookupResources",
        ),
        (
            "/access/v1/search/action",
            json!({ "subject": user, "resource": document }),
            "authzed.api.v1.SchemaService/ReflectSchema",
        ),
    ]
}

/// A site with the key of the other tests, and one more.
struct GuardedSite {
    site: Site,
    key: String,
    trail: Arc<AuditLog>,
    directory: TempDir,
}

impl GuardedSite {
    async fn start(scopes: &[Scope], limit: impl FnOnce(&mut KeyEntry)) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (key, mut entry) = KeyEntry::generate("asker", scopes);
        limit(&mut entry);
        let keys = directory.path().join("keys.toml");
        std::fs::write(&keys, entry.to_toml()).expect("writable");
        let keyring = Arc::new(Keyring::new(&[KEY], Some(keys)).expect("two keys"));
        let policy = AuditPolicy { reads_sampled: 1, ..AuditPolicy::default() };
        let options = AuditOptions { required: true, policy, ..AuditOptions::of_file(audit_log(directory.path())) };
        let trail = Arc::new(AuditLog::open(options).expect("the directory is writable"));
        let recorder = Recorder::new(Some(Arc::clone(&trail)), Arc::new(TestAdmin));
        let site = Site::guarded(RequireKey::new(keyring, Quotas::default(), recorder)).await;
        Self { site, key, trail, directory }
    }

    async fn ask(&self, path: &str, query: &Value) -> Answer {
        let authorization = format!("Bearer {}", self.key);
        let headers = [("authorization", authorization.as_str()), ("content-type", "application/json")];
        self.site.send(Method::POST, path, &headers, query.to_string()).await
    }

    /// The lines of the audit log about the key `asker`.
    async fn recorded(&self) -> Vec<Value> {
        self.trail.flush().await;
        let text = std::fs::read_to_string(audit_log(self.directory.path())).expect("a file");
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        lines.filter(|line| line["key"] == "asker").collect()
    }
}

fn audit_log(directory: &Path) -> std::path::PathBuf {
    directory.join("audit.log")
}

#[tokio::test]
async fn a_query_needs_the_scope_of_its_call() {
    let reader = GuardedSite::start(&[Scope::Read], |_| ()).await;
    let writer = GuardedSite::start(&[Scope::Write], |_| ()).await;
    for (path, query, _) in queries() {
        let answer = reader.ask(path, &query).await;
        assert_eq!(answer.code, StatusCode::OK, "{path}: {answer:?}");
        let answer = writer.ask(path, &query).await;
        assert_eq!(answer.code, StatusCode::FORBIDDEN, "{path}: {answer:?}");
    }
}

#[tokio::test]
async fn a_key_that_is_bound_to_a_store_gets_no_answers_from_another() {
    let bound = |entry: &mut KeyEntry| entry.stores = Some(vec!["acme".parse().expect("a name")]);
    let site = GuardedSite::start(&[Scope::Read], bound).await;
    for (path, query, _) in queries() {
        let answer = site.ask(&format!("/stores/default{path}"), &query).await;
        assert_ne!(answer.code, StatusCode::OK, "{path}: {answer:?}");
    }
}

#[tokio::test]
async fn each_query_counts_once_against_the_rate_of_its_key() {
    const BURST: usize = 4;
    let limited = |entry: &mut KeyEntry| {
        (entry.rate, entry.burst) = (NonZeroU32::new(1), NonZeroU32::new(BURST as u32));
    };
    for (path, query, _) in queries().into_iter().filter(|(path, ..)| *path != "/access/v1/search/action") {
        let site = GuardedSite::start(&[Scope::Read], limited).await;
        let mut codes = Vec::new();
        // One more is allowed each second, so a slow machine gets more answers.
        while codes.last() != Some(&StatusCode::TOO_MANY_REQUESTS) && codes.len() < 100 {
            codes.push(site.ask(path, &query).await.code);
        }
        let answered = codes.iter().filter(|code| **code == StatusCode::OK).count();
        assert!(answered >= BURST && answered == codes.len() - 1, "{path}: {codes:?}");
    }
}

#[tokio::test]
async fn each_query_has_its_line_in_the_audit_log() {
    let site = GuardedSite::start(&[Scope::Read], |_| ()).await;
    for (path, query, method) in queries() {
        let before = site.recorded().await.len();
        assert_eq!(site.ask(path, &query).await.code, StatusCode::OK, "{path}");
        let line = site.recorded().await.remove(before);
        let shown = [&line["kind"], &line["method"], &line["outcome"]];
        assert_eq!(shown, ["read", method, "done"], "{path}: {line}");
        assert!(line["request_id"].as_str().is_some_and(|id| !id.is_empty()), "{path}: {line}");
    }
    let writer = GuardedSite::start(&[Scope::Write], |_| ()).await;
    let (path, query, method) = &queries()[0];
    assert_eq!(writer.ask(path, query).await.code, StatusCode::FORBIDDEN);
    let refused = writer.recorded().await.remove(0);
    assert_eq!([&refused["kind"], &refused["method"]], ["refused", method], "{refused}");
}
