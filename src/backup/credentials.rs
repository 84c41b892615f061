//! Says what to look at when a bucket cannot be used, and names credentials that the client library does not support.
//!
//! Unsupported credentials are only named after a failure: the library ignores most, and the machine's identity may work.

use std::path::{Path, PathBuf};

use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use quorate_io::variable;

use crate::address::Cloud;

/// Variables that other tools of a cloud take credentials from.
const IGNORED: [(Cloud, &str); 5] = [
    (Cloud::Amazon, "AWS_PROFILE"),
    (Cloud::Amazon, "AWS_SHARED_CREDENTIALS_FILE"),
    (Cloud::Amazon, "AWS_CONFIG_FILE"),
    (Cloud::Azure, "AZURE_STORAGE_CONNECTION_STRING"),
    (Cloud::Azure, "AZURE_CLIENT_CERTIFICATE_PATH"),
];

impl Cloud {
    /// What to look at if a request fails.
    pub(crate) fn hint(self) -> String {
        self.hint_with(|name| variable(name).map(PathBuf::from))
    }

    fn hint_with(self, variable: impl Fn(&str) -> Option<PathBuf>) -> String {
        let usual = match self {
            Self::Amazon => {
                "the bucket must exist; see AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, for another server than \
                 Amazon's, AWS_ENDPOINT_URL, AWS_CA_BUNDLE and AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
            }
            Self::Google => {
                "the bucket must exist; GOOGLE_APPLICATION_CREDENTIALS must name a file of the type service_account or \
                 authorized_user, unless the machine has an account"
            }
            Self::Azure => "the container must exist; see AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        };
        let is_set = |(cloud, name): &&(Self, &str)| *cloud == self && variable(name).is_some();
        let has_profiles = || self == Self::Amazon && variable("HOME").is_some_and(|home| home.join(".aws").exists());
        let ignored = IGNORED.iter().find(is_set).map(|(_, name)| *name).or_else(|| has_profiles().then_some("~/.aws"));
        let has_key = self == Self::Amazon && variable("AWS_ACCESS_KEY_ID").is_some();
        match ignored.filter(|_| !has_key) {
            Some(ignored) => format!("credentials from {ignored} are not supported; {usual}"),
            None => usual.to_owned(),
        }
    }
}

/// Why the library has refused Google's credentials, if that is the type of their file.
pub(crate) fn unsupported_by_google() -> Option<String> {
    let builder = GoogleCloudStorageBuilder::from_env();
    let named = [GoogleConfigKey::ServiceAccount, GoogleConfigKey::ApplicationCredentials];
    let named = named.iter().find_map(|key| builder.get_config_value(key)).map(PathBuf::from);
    let of_gcloud = || Some(Path::new(&variable("HOME")?).join(".config/gcloud/application_default_credentials.json"));
    unsupported_type(&named.or_else(of_gcloud)?)
}

fn unsupported_type(file: &Path) -> Option<String> {
    let content: serde_json::Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
    let kind = content["type"].as_str().filter(|kind| !["service_account", "authorized_user"].contains(kind))?;
    let known_as = if kind == "external_account" { " (Workload Identity Federation)" } else { "" };
    Some(format!("{} has credentials of the type {kind:.64}{known_as}, which is not supported", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_another_type_is_named_as_unsupported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let said = |content: &str| {
            std::fs::write(file.path(), content).unwrap();
            unsupported_type(file.path())
        };
        for kind in ["external_account", "impersonated_service_account"] {
            let said = said(&format!(r#"{{"type": "{kind}", "token": "secret"}}"#)).unwrap();
            assert!(said.contains(kind) && said.ends_with("not supported") && !said.contains("secret"), "{said}");
        }
        for other in [r#"{"type": "service_account"}"#, "[]", "not JSON"] {
            assert_eq!(said(other), None, "the library says what is wrong with {other}");
        }
    }

    #[test]
    fn the_hint_names_ignored_credentials_unless_a_key_is_set() {
        let hint = |cloud: Cloud, set: &[&str]| cloud.hint_with(|name| set.contains(&name).then(PathBuf::new));
        for (cloud, name) in IGNORED {
            assert!(hint(cloud, &[name]).starts_with(&format!("credentials from {name} are not supported")));
            assert_eq!(hint(Cloud::Google, &[name]), hint(Cloud::Google, &[]));
        }
        assert_eq!(hint(Cloud::Amazon, &["AWS_PROFILE", "AWS_ACCESS_KEY_ID"]), hint(Cloud::Amazon, &[]));
    }
}
