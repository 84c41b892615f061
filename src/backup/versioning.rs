//! Notices that a bucket keeps the versions of deleted objects, and warns of that once: retention frees nothing there.
//!
//! S3 and Azure show versioning in the response to an upload. Google Cloud gives every object a generation, with or without it.

use std::sync::atomic::{AtomicBool, Ordering};

use object_store::PutResult;
use serde_json::json;

use crate::address::{Bucket, Cloud};
use crate::{Address, Archive};

/// What the uploads to one archive have shown.
#[derive(Debug, Default)]
pub(crate) struct Versioning {
    is_seen: AtomicBool,
    is_reported: AtomicBool,
}

impl Versioning {
    pub(crate) fn observe(&self, upload: &PutResult) {
        // S3 says "null" while versioning is suspended.
        if upload.version.as_deref().is_some_and(|version| !["", "null"].contains(&version)) {
            self.is_seen.store(true, Ordering::Relaxed);
        }
    }
}

impl Archive {
    /// The warning about a bucket with versioning: once, after an upload has shown the versioning.
    pub fn take_versioning_warning(&self) -> Option<String> {
        let Address::Bucket(bucket) = &self.address else { return None };
        let Versioning { is_seen, is_reported } = &*self.versioning;
        if !is_seen.load(Ordering::Relaxed) || is_reported.swap(true, Ordering::Relaxed) {
            return None;
        }
        Some(format!(
            "warning: the bucket of {} keeps versions, so a removed backup stays there, with erased ids, until a lifecycle \
             rule expires noncurrent versions. Unless the bucket has such a rule, add this one (see \"Versioning and locks\" \
             in docs/operate/backup.md): {}",
            self.address,
            lifecycle_rule(bucket)?
        ))
    }
}

/// A rule that deletes the versions of removed backups, and no current object. `None` if a version in a response means nothing.
fn lifecycle_rule(bucket: &Bucket) -> Option<serde_json::Value> {
    let prefix = String::from_iter(bucket.path.parts().map(|part| format!("{}/", part.as_ref())));
    match bucket.cloud {
        Cloud::Amazon => Some(json!({
            "ID": "quorate", "Status": "Enabled", "Filter": { "Prefix": prefix },
            "NoncurrentVersionExpiration": { "NoncurrentDays": 7 },
            "Expiration": { "ExpiredObjectDeleteMarker": true },
        })),
        Cloud::Azure => {
            let container = bucket.url.split(['/', '@']).nth(2)?;
            let definition = json!({
                "filters": { "blobTypes": ["blockBlob"], "prefixMatch": [format!("{container}/{prefix}")] },
                "actions": { "version": { "delete": { "daysAfterCreationGreaterThan": 7 } } },
            });
            Some(json!({ "name": "quorate", "enabled": true, "type": "Lifecycle", "definition": definition }))
        }
        Cloud::Google => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;

    #[test]
    fn a_version_in_a_response_gives_one_warning_with_the_rule_of_its_cloud() {
        for (address, version, rule) in [
            ("s3://backups/a/b", Some("3HL4kq"), Some(r#""Prefix":"a/b/""#)),
            ("s3://backups", Some("3HL4kq"), Some(r#""Prefix":"""#)),
            ("az://backups@account/a", Some("2026-12-01T11:59:00Z"), Some(r#""prefixMatch":["backups/a/"]"#)),
            ("s3://backups/a", None, None),
            ("s3://backups/a", Some("null"), None),
            ("gs://backups/a", Some("1700000000000000"), None),
        ] {
            let archive = Archive::new(Arc::new(InMemory::new()), Address::parse(address.as_ref()).unwrap());
            let upload = PutResult { e_tag: None, version: version.map(str::to_owned), extensions: Default::default() };
            archive.versioning.observe(&upload);
            let warning = archive.take_versioning_warning();
            assert_eq!(warning.is_some(), rule.is_some(), "{address}: {warning:?}");
            assert!(warning.unwrap_or_default().contains(rule.unwrap_or_default()), "{address}");
            archive.versioning.observe(&upload);
            assert_eq!(archive.clone().take_versioning_warning(), None, "{address}");
        }
    }
}
