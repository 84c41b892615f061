//! Parses the address of a backup location: a directory, or a path in a bucket.
//!
//! Invariant: a text that looks like a server's address is parsed as a bucket or is refused. It never becomes a local
//! directory.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::{BackupError, ErrorKind};

const FORMS: &str = "write a directory, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH; AWS_ENDPOINT_URL names \
    another \
                     server that speaks S3's protocol";

/// Whose protocol a bucket speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cloud {
    Amazon,
    Google,
    Azure,
}

impl Cloud {
    fn of(scheme: &str) -> Option<Self> {
        match scheme {
            "s3" | "s3a" => Some(Self::Amazon),
            "gs" => Some(Self::Google),
            "az" | "azure" | "abfs" | "abfss" => Some(Self::Azure),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    pub(crate) cloud: Cloud,
    /// The address without the path.
    pub(crate) url: String,
    pub(crate) path: object_store::path::Path,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    Directory(PathBuf),
    Bucket(Bucket),
}

impl Address {
    /// Parses what a user has written. No error repeats it, since it may hold a secret.
    pub fn parse(given: &Path) -> Result<Self, BackupError> {
        let refuse = |why: &str| {
            Err(BackupError::new(format!("the backup location {why}")).hint(FORMS).of_kind(ErrorKind::Usage))
        };
        let text = given.to_string_lossy();
        let is_scheme = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-".contains(&byte));
        // A value from a file may have white space or quotes around it.
        let bare = text.trim().trim_matches(['"', '\'']);
        let Some((scheme, rest)) = bare.split_once(':').filter(|(scheme, _)| is_scheme(scheme)) else {
            return Ok(Self::Directory(given.to_owned()));
        };
        let scheme = scheme.to_ascii_lowercase();
        let (cloud, rest) = match (Cloud::of(&scheme), rest.strip_prefix("//")) {
            (Some(cloud), Some(rest)) => (cloud, rest),
            (Some(_), None) => return refuse(&format!("needs two slashes after `{scheme}:`")),
            (None, Some(path)) if scheme == "file" && path.starts_with('/') => return Ok(Self::Directory(path.into())),
            (None, Some(_)) => return refuse(&format!("begins with `{scheme}://`, which names no kind of bucket")),
            (None, None) => return Ok(Self::Directory(given.to_owned())),
        };
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        // Azure's long form is CONTAINER@ACCOUNT.dfs.core.windows.net.
        let is_allowed =
            |c: char| c.is_ascii_alphanumeric() || "-._".contains(c) || (c == '@' && cloud == Cloud::Azure);
        if name.is_empty() || !name.chars().all(is_allowed) || path.contains('?') {
            return refuse("needs the name of a bucket, without a port, credentials or options");
        }
        let Ok(path) = object_store::path::Path::parse(path) else {
            return refuse("has a path with an empty part, `.`, `..` or a control character");
        };
        Ok(Self::Bucket(Bucket { cloud, url: format!("{scheme}://{name}"), path }))
    }
}

impl Address {
    /// The name by which the cluster knows the location. Two servers can each have a bucket of the same name, so it includes
    /// the server or account that the environment names: `s3://backups/quorate@minio.internal:9000`.
    pub fn status_name(&self) -> String {
        match self {
            Self::Bucket(bucket) => {
                bucket.server().map_or_else(|| self.to_string(), |server| format!("{self}@{server}"))
            }
            Self::Directory(_) => self.to_string(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Bucket(Bucket { url, path, .. }) if path.as_ref().is_empty() => url.fmt(f),
            Self::Bucket(Bucket { url, path, .. }) => write!(f, "{url}/{path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Address, BackupError> {
        Address::parse(Path::new(text))
    }

    #[test]
    fn addresses_are_parsed_as_buckets_or_directories() {
        for (text, shown) in [
            ("s3://bucket/quorate/", "s3://bucket/quorate"),
            (" \"S3://bucket\"\n", "s3://bucket"),
            ("gs://a.b/c/d", "gs://a.b/c/d"),
            ("az://container/c", "az://container/c"),
            ("abfss://c@account.dfs.core.windows.net/d", "abfss://c@account.dfs.core.windows.net/d"),
        ] {
            let address = parse(text).unwrap();
            assert!(matches!(address, Address::Bucket(_)), "{text}");
            assert_eq!(address.to_string(), shown);
        }
        for directory in ["backups", "/backup/12:00", "2026-12-01T12:00", "./s3://bucket", "s3"] {
            assert_eq!(parse(directory), Ok(Address::Directory(directory.into())));
        }
        assert_eq!(parse("file:///backup"), Ok(Address::Directory("/backup".into())));
    }

    #[test]
    fn malformed_bucket_addresses_are_refused_without_echoing_them() {
        for text in [
            "s3:/hidden",
            "s3:hidden",
            "s3://",
            "s3:///hidden",
            "s3://id:hidden@bucket/a",
            "s3://bucket/a?secret=hidden",
            "s3://bucket/a/../hidden",
            "https://hidden/bucket",
            "gcs://hidden",
            "file://hidden/a",
        ] {
            let refused = parse(text).unwrap_err();
            assert!(!refused.message.contains("hidden") && refused.hint.is_some(), "{text}: {refused}");
        }
    }
}
