//! The section `[audit]` of a node's configuration: the settings of the audit log.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use quorate_audit::{AuditOptions, AuditPolicy, AuditTarget, CollectorOptions, NameSet, SegmentOptions};
use serde::{Deserialize, Serialize};

use super::section::section;
use super::{ConfigError, ValueError, invalid};

/// The target of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AuditFile {
    /// There is no audit log.
    Off,
    /// Standard output.
    Stdout,
    /// This file.
    At(PathBuf),
}

impl AuditFile {
    const OFF: &str = "off";
    const STDOUT: &str = "stdout";
}

impl FromStr for AuditFile {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            Self::OFF => Ok(Self::Off),
            Self::STDOUT => Ok(Self::Stdout),
            path if path.starts_with('/') || path.starts_with('.') => Ok(Self::At(PathBuf::from(path))),
            // A word meant as a switch must not become a file name.
            _ => {
                Err(ValueError(format!("write {} or {}, or a path that begins with / or ./", Self::OFF, Self::STDOUT)))
            }
        }
    }
}

impl fmt::Display for AuditFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str(Self::OFF),
            Self::Stdout => f.write_str(Self::STDOUT),
            Self::At(path) => path.display().fmt(f),
        }
    }
}

impl TryFrom<String> for AuditFile {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        text.parse()
    }
}

impl From<AuditFile> for String {
    fn from(file: AuditFile) -> Self {
        file.to_string()
    }
}

section! {
    /// The audit log.
    #[derive(Debug)]
    AuditSection, AuditOverrides, "audit" {
        /// Where the audit log goes: a path that begins with / or ./, stdout, or off [default: off]
        #[arg(value_name = "PATH")]
        file: AuditFile = AuditFile::Off, "audit-file", "QUORATE_AUDIT_FILE";
        /// Directory for the change log (the trail) of the whole cluster [default: none]
        #[arg(value_name = "DIR")]
        changes: PathBuf = PathBuf::new(), "audit-changes", "QUORATE_AUDIT_CHANGES";
        /// Days for which the files of the change log are kept; 0: forever [default: 400]
        #[arg(value_name = "DAYS")]
        changes_keep_days: u32 = 400, "audit-changes-keep-days", "QUORATE_AUDIT_CHANGES_KEEP_DAYS";
        /// Collector that receives the audit log by OTLP over gRPC, as http://HOST:PORT or https://HOST:PORT [default: off]
        #[arg(value_name = "URL")]
        endpoint: String = AuditFile::OFF.to_owned(), "audit-endpoint", "QUORATE_AUDIT_ENDPOINT";
        /// CA certificates to trust for the collector, in PEM; without them, those of the system
        #[arg(value_name = "FILE")]
        ca: PathBuf = PathBuf::new(), "audit-ca", "QUORATE_AUDIT_CA";
        /// Record one of this many reads; 1 records all, 0 none [default: 1000]
        #[arg(value_name = "COUNT")]
        reads_sampled: u64 = AuditPolicy::default().reads_sampled, "audit-reads-sampled", "QUORATE_AUDIT_READS_SAMPLED";
        /// Maximum lines per second about denied checks; further denials are only counted [default: 100]
        #[arg(value_name = "COUNT")]
        denied_per_second: u32 = AuditPolicy::default().denied_per_second,
            "audit-denied-per-second", "QUORATE_AUDIT_DENIED_PER_SECOND";
        /// Resource types whose checks are all recorded, with the path that allowed them; * for all [default: none]
        #[arg(value_name = "TYPE", value_delimiter = ',')]
        types: Vec<String> = Vec::new(), "audit-types", "QUORATE_AUDIT_TYPES";
        /// Parameters of caveats whose values are recorded; * for all [default: none]
        #[arg(value_name = "NAME", value_delimiter = ',')]
        caveat_values: Vec<String> = Vec::new(), "audit-caveat-values", "QUORATE_AUDIT_CAVEAT_VALUES";
        /// Refuse checks of the recorded types while the audit log cannot be written [default: false]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        checks_required: bool = false, "audit-checks-required", "QUORATE_AUDIT_CHECKS_REQUIRED";
        /// Refuse changes while the audit log cannot be written [default: false]
        #[arg(value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        required: bool = false, "audit-required", "QUORATE_AUDIT_REQUIRED";
        /// Size in MiB at which the file is rotated; 0: the file grows until you move it away [default: 100]
        #[arg(value_name = "MIB")]
        max_mib: u64 = 100, "audit-max-mib", "QUORATE_AUDIT_MAX_MIB";
        /// Number of older files to keep, as PATH.1 and so on [default: 10]
        #[arg(value_name = "COUNT")]
        keep_files: u32 = 10, "audit-keep-files", "QUORATE_AUDIT_KEEP_FILES";
    }
}

impl AuditSection {
    /// The section with the keys that are set, and defaults for the others. For edges, which have the same keys.
    pub fn from_overrides(set: AuditOverrides) -> Self {
        set.resolve()
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.audit_log("").map(drop)
    }

    /// The files of the trail of changes, if there is one.
    pub fn trail(&self) -> Option<SegmentOptions> {
        const FILE_BYTES: u64 = 64 << 20;
        let days = u64::from(self.changes_keep_days);
        let keep = (days > 0).then(|| Duration::from_secs(days * 24 * 3600));
        let is_on = !self.changes.as_os_str().is_empty() && self.changes.as_os_str() != AuditFile::OFF;
        is_on.then(|| SegmentOptions { directory: self.changes.clone(), name: "changes", max_bytes: FILE_BYTES, keep })
    }

    /// The options of the audit log, if there is one. `instance` distinguishes the process from others.
    pub fn audit_log(&self, instance: &str) -> Result<Option<AuditOptions>, ConfigError> {
        if self.max_mib > 1 << 20 {
            return Err(invalid("audit.max_mib", format!("is {}; use 0 to 1048576 (a TiB)", self.max_mib)));
        }
        if self.keep_files > 1_000 {
            return Err(invalid("audit.keep_files", format!("is {}; use 0 to 1000", self.keep_files)));
        }
        let target = match &self.file {
            AuditFile::Off => None,
            AuditFile::Stdout => Some(AuditTarget::Stdout),
            AuditFile::At(path) => {
                Some(AuditTarget::File { path: path.clone(), most_bytes: self.max_mib << 20, keep: self.keep_files })
            }
        };
        let ca = (!self.ca.as_os_str().is_empty()).then(|| self.ca.clone());
        let collector = (self.endpoint != AuditFile::OFF).then(|| CollectorOptions::new(&self.endpoint, ca));
        let collector = collector.transpose().map_err(|problem| invalid("audit.endpoint", problem))?;
        let policy = self.policy()?;
        if target.is_some() || collector.is_some() {
            let instance = instance.to_owned();
            let required = self.required;
            return Ok(Some(AuditOptions { target, collector, instance, required, policy, ..AuditOptions::default() }));
        }
        // Whoever sets these keys relies on the audit log, so they are refused while it is off.
        match [("audit.required", self.required), ("audit.types", !policy.types.is_empty())].iter().find(|it| it.1) {
            Some((key, _)) => Err(invalid(key, "is set, but there is no audit log; set audit.file or audit.endpoint")),
            None => Ok(None),
        }
    }

    fn policy(&self) -> Result<AuditPolicy, ConfigError> {
        let names =
            |key: &str, names: &[String]| NameSet::new(names).map_err(|problem| invalid(key, problem.to_string()));
        let types = names("audit.types", &self.types)?;
        if self.checks_required && types.is_empty() {
            const PROBLEM: &str = "is true, but no type is recorded; name the types in audit.types, or * for all";
            return Err(invalid("audit.checks_required", PROBLEM));
        }
        Ok(AuditPolicy {
            reads_sampled: self.reads_sampled,
            denied_per_second: self.denied_per_second,
            types,
            checks_required: self.checks_required,
            caveat_values: names("audit.caveat_values", &self.caveat_values)?,
        })
    }
}
