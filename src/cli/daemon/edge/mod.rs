//! `quorate edge`: runs and manages edges. An edge is a sidecar that answers checks from a partial replica. It is one
//! kind of enforcement point: a process that answers checks next to an application, and that writes can wait for.

use clap::Subcommand;
use quorate_cli_common::await_enforced;
use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::Output;
use quorate_cli_common::store_schema;
use quorate_core::schema::{Question, stored_for};
use serde_json::json;

mod explain;
mod file_reload;
mod mode;
mod run;
mod status;

/// The arguments of `quorate edge`.
#[derive(Debug, clap::Args)]
pub struct EdgeArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(subcommand)]
    command: EdgeCommand,
}

#[derive(Debug, Subcommand)]
enum EdgeCommand {
    /// Run an edge: a sidecar that answers checks from memory
    Run(Box<run::RunArgs>),
    /// List the relations that an edge needs for some permissions
    Scope(ScopeArgs),
    /// Show which permission a gateway's request needs, by the rules
    Explain(explain::ExplainArgs),
    /// List the enforcement points of a store and their progress
    #[command(after_help = status::EXAMPLES)]
    Status,
    /// Wait until every edge enforces a write
    Wait(await_enforced::WaitArgs),
    /// Choose whether decisions about a type are enforced, or only compared with another system
    Mode(mode::ModeArgs),
    /// Remove an enforcement point that has stopped permanently
    Remove(status::RemoveArgs),
}

pub(super) async fn run(args: EdgeArgs) -> Result<Exit, Failure> {
    match args.command {
        EdgeCommand::Run(run) => run::run(&args.connection, *run).await,
        EdgeCommand::Scope(scope) => self::scope(&args.connection, scope).await,
        EdgeCommand::Explain(explain) => explain::run(args.connection.json, explain).await,
        EdgeCommand::Status => status::run(&args.connection).await,
        EdgeCommand::Wait(wait) => await_enforced::run(&args.connection, wait).await,
        EdgeCommand::Mode(mode) => mode::run(&args.connection, mode).await,
        EdgeCommand::Remove(remove) => status::remove(&args.connection, remove).await,
    }
}

// `quorate edge scope`.

const EXAMPLES: &str = "\
Examples:
  quorate edge scope document#view          what one permission needs
  quorate edge scope document folder#view   all permissions of a type, and one more

A host that runs an edge for these permissions holds the relationships of these
relations, and no others.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ScopeArgs {
    /// Permission to answer: TYPE#PERMISSION, or TYPE for all of a type
    #[arg(required = true, value_name = "PERMISSION")]
    questions: Vec<Question>,
}

pub(super) async fn scope(connection: &ConnectionArgs, args: ScopeArgs) -> Result<Exit, Failure> {
    let (_, schema) = store_schema::read(connection).await?;
    let relations = stored_for(&schema, &args.questions).map_err(|error| Failure::new(error.to_string()))?;
    let mut output = Output::new();
    for (definition, relation) in &relations {
        if connection.json {
            output.json(&json!({ "type": definition.as_str(), "relation": relation.as_str() }))?;
        } else {
            output.line(format_args!("{definition}#{relation}"))?;
        }
    }
    output.flush()?;
    for (definition, name) in
        relations.iter().filter(|(of, name)| schema.attribute(of.as_str(), name.as_str()).is_some())
    {
        quorate_cli_common::output::note(format_args!(
            "note: {definition}#{name} is an attribute: each such edge holds its value for every {definition}"
        ));
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_read_in_the_language_of_its_store() {
        let read = |text| store_schema::parse(text).map(|(_, schema)| schema);
        let questions = ["doc#can_view".parse().expect("valid")];
        for text in [
            "definition user {}\ndefinition doc { relation viewer: user\n permission can_view = viewer }",
            "model\n  schema 1.1\ntype user\ntype doc\n  relations\n    define viewer: [user]\n    define can_view: viewer",
        ] {
            let relations = stored_for(&read(text).expect(text), &questions).expect("it has them");
            assert_eq!(relations.len(), 1, "{text}");
        }
        let model = "model\n  schema 1.1\ntype user\ntype Document\n  relations\n    define can-view: [user]";
        let questions = ["Document#can-view".parse().expect("only nodes know the language")];
        let relations = stored_for(&read(model).expect("valid"), &questions).expect("it has them");
        assert_eq!(relations.len(), 1, "{relations:?}");
        let error = read("definition user {").expect_err("it has no end");
        assert!(error.to_string().contains("line 1"), "{error}");
    }
}
