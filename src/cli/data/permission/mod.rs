//! `quorate permission`: checks permissions, and lists who has them. Also the flag for the values of caveats, which its
//! commands share.

pub use check::{decision, to_json as decision_to_json, to_text as decision_to_text};
use clap::Subcommand;
pub use explain::{explanation_in, to_json as explanation_to_json, to_text as explanation_to_text};
pub use explanation_tree::ExplanationTree;
use prost_types::Struct;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::past::BackupOpener;
use quorate_cli_common::store_schema::with_suggestion;
use quorate_convert::from_json_text;
use quorate_core::model::SchemaVersionId;
use quorate_validation::text_format::relationship_syntax::look_alike_in;

mod bulk;
mod check;
mod deleted_exclusions;
mod expand;
mod explain;
mod explained_writes;
mod explanation_tree;
mod filter;
mod filter_description;
mod filter_sample;
mod filter_spelling;
mod filter_types;
mod filter_verify;
mod legacy_trace;
mod lookup;
mod review;
mod review_grants;
mod review_paths;
mod review_report;

/// The arguments of `quorate permission`.
#[derive(Debug, clap::Args)]
pub struct PermissionArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Released schema version to use [default: the active one]
    #[arg(long, global = true, value_name = "VERSION")]
    schema_version: Option<SchemaVersionId>,
    #[command(subcommand)]
    command: PermissionCommand,
}

impl PermissionArgs {
    /// The same command, whose `--backup` is served by `open`.
    pub fn with_backups(mut self, open: BackupOpener) -> Self {
        self.connection.backup_opener = Some(open);
        self
    }
}

#[derive(Debug, Subcommand)]
enum PermissionCommand {
    /// Check whether a subject has a permission on a resource
    Check(check::CheckArgs),
    /// Check every line of a file, all at one revision
    Bulk(bulk::BulkArgs),
    /// List the resources on which a subject has a permission
    LookupResources(lookup::LookupResourcesArgs),
    /// List the subjects that have a permission on a resource
    LookupSubjects(lookup::LookupSubjectsArgs),
    /// Print what a subject may see as a condition for your database
    Filter(Box<filter::FilterArgs>),
    /// Show the relationships that grant a permission on a resource
    Expand(expand::ExpandArgs),
    /// Access review: list who can do what with a resource or a type, or what a subject can do, and why
    Review(review::ReviewArgs),
}

pub(super) async fn run(args: PermissionArgs) -> Result<Exit, Failure> {
    let connection = &args.connection.interactive().with_schema_version(args.schema_version);
    let outcome = match args.command {
        PermissionCommand::Check(check) => check::run(connection, check).await,
        PermissionCommand::Bulk(bulk) => bulk::run(connection, bulk).await,
        PermissionCommand::LookupResources(lookup) => lookup::run(connection, lookup).await,
        PermissionCommand::LookupSubjects(lookup) => lookup::lookup_subjects(connection, lookup).await,
        PermissionCommand::Filter(filter) => filter::run(connection, *filter).await,
        PermissionCommand::Expand(expand) => expand::run(connection, expand).await,
        PermissionCommand::Review(review) => review::run(connection, review).await,
    };
    match outcome {
        Ok(exit) => Ok(exit),
        Err(failure) => Err(with_suggestion(connection, failure).await),
    }
}

// Values for caveats, as a flag: a JSON object.

/// The context of a check.
#[derive(Debug, Clone, clap::Args)]
pub struct ContextArgs {
    /// Values for parameters of caveats, as a JSON object: '{"ip": "10.0.0.1"}'
    #[arg(long, value_name = "JSON", value_parser = parse_context)]
    context: Option<Struct>,
}

impl ContextArgs {
    /// Converts the context to the wire format.
    pub fn to_wire(&self) -> Option<Struct> {
        self.context.clone()
    }
}

fn parse_context(text: &str) -> Result<Struct, String> {
    const FORM: &str = "write it as a JSON object, for example '{\"ip\": \"10.0.0.1\"}'";
    from_json_text(text).ok_or_else(|| format!("{FORM}{}", look_alike_in(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_a_json_object() {
        assert_eq!(parse_context(r#"{"a": 1}"#).unwrap().fields.len(), 1);
        for bad in ["", "1", "[1]", "{a: 1}", "{"] {
            parse_context(bad).unwrap_err();
        }
        let pasted = parse_context("{\u{201c}ip\u{201d}: 1}").unwrap_err();
        assert!(pasted.ends_with("type a plain one"), "{pasted}");
    }
}
