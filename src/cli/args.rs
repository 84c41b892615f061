//! The commands of the command line, and how each is run.

use clap::{CommandFactory as _, Parser, Subcommand};
use quorate_cli_admin::{AuditArgs, BackupArgs, ClusterArgs, HealthArgs, KeyArgs, RecoverArgs, RestoreArgs, StoreArgs};
use quorate_cli_bench::BenchArgs;
use quorate_cli_common::command::Run as _;
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::output::print_line;
use quorate_cli_connect::ConnectArgs;
use quorate_cli_daemon::{DevArgs, EdgeArgs, ServeArgs, ServeTestingArgs};
use quorate_cli_data::{FloorArgs, PermissionArgs, RelationshipArgs, SubjectArgs, WatchArgs, ZookieArgs};
use quorate_cli_migrate::MigrateArgs;
use quorate_cli_schema::{SchemaArgs, ValidateArgs};

use super::completions::{self, CompletionsArgs};
use super::man::{self, ManArgs};

const EXAMPLES: &str = "\
Examples:
  quorate dev                                 three local nodes, to try it out
  quorate serve --config /etc/quorate.toml    one node of a real cluster
  quorate cluster status
  quorate schema write schema.zed
  quorate relationship touch 'document:readme#viewer@user:emil'
  quorate permission check document:readme view user:emil

Options may come before or after the command.

Exit codes:
  0  done, or allowed
  1  the server or the operation failed
  2  the command line or the configuration is wrong; `health`: no node answered
  3  `permission check`: not allowed; `edge explain`: the request does not pass;
     `schema shadow check`: answers differ; `audit verify`: a fault
  4  unknown whether a write took effect
  5  `zookie inspect`: not a zookie     7  ... of a newer version
  6  ... damaged                        8  ... of another cluster
  9  `relationship undo`: some access is left, or a change was held back
  130, 143  stopped by Ctrl-C or a signal before it was done

With --json, errors are JSON documents on standard error, each with a code that scripts can match.";

/// The text of `--version`; `-V` omits the commit.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("QUORATE_COMMIT"), ")");

/// A strongly consistent authorization cluster (ReBAC): stores relationships, and checks permissions.
#[derive(Debug, Parser)]
#[command(name = "quorate", version, long_version = VERSION, after_help = EXAMPLES, propagate_version = true, max_term_width = 110)]
pub(super) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node
    Serve(Box<ServeArgs>),
    /// Run a test cluster on this machine, with example data
    Dev(DevArgs),
    /// Run a server for application tests, with a store for each key
    ServeTesting(ServeTestingArgs),
    /// Form, change and inspect a cluster
    Cluster(ClusterArgs),
    /// Check whether a node is ready, for container probes
    Health(HealthArgs),
    /// Read and write the schema
    Schema(SchemaArgs),
    /// Read and write relationships
    Relationship(RelationshipArgs),
    /// Show changes to relationships as they happen
    Watch(WatchArgs),
    /// Check permissions, and list who has them
    Permission(PermissionArgs),
    /// Suspend subjects at once, resume them, and list them
    Subject(SubjectArgs),
    /// Set minimum consistency levels (floors) of object types
    Floor(FloorArgs),
    /// Create, list and delete stores, for example one for each tenant
    Store(StoreArgs),
    /// Run and manage edges, which answer checks beside applications
    Edge(EdgeArgs),
    /// Decode a zookie (a consistency token)
    Zookie(ZookieArgs),
    /// Create, list and remove API keys
    Key(KeyArgs),
    /// Search and verify the audit logs of nodes and edges
    Audit(AuditArgs),
    /// Sync relationships from databases, or out to other systems
    Connect(ConnectArgs),
    /// Migrate from or to SpiceDB and OpenFGA
    Migrate(MigrateArgs),
    /// Back up a cluster, once or continuously, and manage backups
    Backup(BackupArgs),
    /// Create the first node of a new cluster from a backup
    Restore(RestoreArgs),
    /// Create a new cluster from one node after losing the quorum
    Recover(RecoverArgs),
    /// Check schemas and validation files without a cluster
    Validate(ValidateArgs),
    /// Measure a cluster under load
    Bench(Box<BenchArgs>),
    /// Print shell completions
    Completions(CompletionsArgs),
    /// Write the manual pages to a directory
    #[command(hide = true)]
    Man(ManArgs),
    /// Print the version, as --version does
    #[command(hide = true, after_help = "Example:\n  quorate version")]
    Version,
}

impl Cli {
    /// What an interrupted long command leaves behind, and how to continue. `None` for quick commands, and for those
    /// that report it themselves.
    pub(super) fn interruption_hint(&self) -> Option<&'static str> {
        match &self.command {
            Command::Backup(backup) => backup.interruption_hint(),
            Command::Migrate(migrate) => migrate.interruption_hint(),
            Command::Cluster(cluster) => cluster.interruption_hint(),
            Command::Restore(_) => Some("the unfinished data is not used; repeat the command to start again"),
            Command::Bench(bench) => bench.interruption_hint(),
            Command::Serve(_)
            | Command::Dev(_)
            | Command::ServeTesting(_)
            | Command::Health(_)
            | Command::Schema(_)
            | Command::Relationship(_)
            | Command::Watch(_)
            | Command::Permission(_)
            | Command::Subject(_)
            | Command::Floor(_)
            | Command::Store(_)
            | Command::Edge(_)
            | Command::Zookie(_)
            | Command::Key(_)
            | Command::Audit(_)
            | Command::Connect(_)
            | Command::Recover(_)
            | Command::Validate(_)
            | Command::Completions(_)
            | Command::Man(_)
            | Command::Version => None,
        }
    }
}

/// Runs the command.
pub(super) async fn run(cli: Cli) -> Result<Exit, Failure> {
    match cli.command {
        Command::Serve(args) => args.run().await,
        Command::Dev(args) => args.run().await,
        Command::ServeTesting(args) => args.run().await,
        Command::Cluster(args) => args.run().await,
        Command::Health(args) => args.run().await,
        Command::Schema(args) => args.with_backups(quorate_cli_admin::open_backup).run().await,
        Command::Relationship(args) => args.with_backups(quorate_cli_admin::open_backup).run().await,
        Command::Watch(args) => args.run().await,
        Command::Permission(args) => args.with_backups(quorate_cli_admin::open_backup).run().await,
        Command::Subject(args) => args.run().await,
        Command::Floor(args) => args.run().await,
        Command::Store(args) => args.run().await,
        Command::Edge(args) => args.run().await,
        Command::Zookie(args) => args.run().await,
        Command::Key(args) => args.run().await,
        Command::Audit(args) => args.run().await,
        Command::Connect(args) => args.run().await,
        Command::Migrate(args) => args.run().await,
        Command::Backup(args) => args.run().await,
        Command::Restore(args) => args.run().await,
        Command::Recover(args) => args.run().await,
        Command::Validate(args) => args.run().await,
        Command::Bench(args) => args.run().await,
        Command::Completions(args) => completions::run(&args, Cli::command()),
        Command::Man(args) => man::run(&args, Cli::command()),
        Command::Version => print_line(Cli::command().render_long_version().trim_end()).map(|()| Exit::Done),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, String)>) {
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            let path = format!("{path} {}", sub.get_name());
            if sub.has_subcommands() {
                leaves(sub, &path, found);
            } else {
                let after = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
                found.push((path.trim().to_owned(), after));
            }
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn these_are_the_commands_and_each_shows_an_example() {
        let mut found = Vec::new();
        leaves(&Cli::command(), "", &mut found);
        for (path, after) in &found {
            assert!(after.contains(&format!("quorate {path}")), "{path} has no example: {after:?}");
        }
        let paths: Vec<_> = found.iter().map(|(path, _)| path.as_str()).collect();
        let expected = [
            "serve",
            "dev",
            "serve-testing",
            "cluster init",
            "cluster join",
            "cluster status",
            "cluster open",
            "cluster promote",
            "cluster demote",
            "cluster remove",
            "cluster unfence",
            "cluster transfer-leader",
            "cluster home-region",
            "cluster local-reads",
            "cluster upgrade",
            "cluster replace-pods",
            "cluster confirm-time",
            "cluster repair-time",
            "cluster snapshot",
            "cluster compact",
            "cluster clients",
            "cluster report",
            "health",
            "schema write",
            "schema diff",
            "schema read",
            "schema generate",
            "schema versions",
            "schema show",
            "schema shadow start",
            "schema shadow status",
            "schema shadow differences",
            "schema shadow stop",
            "schema shadow check",
            "schema release",
            "schema retire",
            "schema rollout start",
            "schema rollout step",
            "schema rollout status",
            "schema rollout finish",
            "schema rollout back",
            "relationship create",
            "relationship touch",
            "relationship set",
            "relationship delete",
            "relationship delete-object",
            "relationship read",
            "relationship import",
            "relationship move",
            "relationship log",
            "relationship undo",
            "watch",
            "permission check",
            "permission bulk",
            "permission lookup-resources",
            "permission lookup-subjects",
            "permission filter",
            "permission expand",
            "permission review",
            "subject suspend",
            "subject resume",
            "subject list",
            "floor set",
            "floor unset",
            "floor list",
            "store create",
            "store list",
            "store show",
            "store limit",
            "store read-only",
            "store promote",
            "store move",
            "store seal",
            "store unseal",
            "store delete",
            "store restore",
            "edge run",
            "edge scope",
            "edge explain",
            "edge status",
            "edge wait",
            "edge mode",
            "edge remove",
            "zookie inspect",
            "key create",
            "key list",
            "key remove",
            "audit search",
            "audit verify",
            "connect check",
            "connect run",
            "connect verify",
            "connect wait",
            "connect sources register",
            "connect sources list",
            "connect sources rows",
            "connect sources confirm",
            "connect sources limit",
            "connect sources retry",
            "connect sources remove",
            "connect out check",
            "connect out run",
            "connect out status",
            "migrate from-spicedb",
            "migrate from-openfga",
            "migrate to-openfga",
            "migrate verify",
            "migrate from-backup",
            "migrate to-backup",
            "backup run",
            "backup create",
            "backup list",
            "backup verify",
            "backup remove",
            "backup forget",
            "restore",
            "recover",
            "validate",
            "bench",
            "completions",
            "man",
            "version",
        ];
        assert_eq!(paths, expected);
    }

    /// Splits a command as a shell does: a quoted text is one word.
    fn words(command: &str) -> Vec<String> {
        let mut words = vec![String::new()];
        let mut is_quoted = false;
        for character in command.chars() {
            match character {
                '\'' => is_quoted = !is_quoted,
                ' ' if !is_quoted => words.push(String::new()),
                other => words.last_mut().expect("there is one").push(other),
            }
        }
        words.retain(|word| !word.is_empty());
        words
    }

    /// Every example in the help parses, so that users can run it.
    #[test]
    fn every_example_parses() {
        let mut found = Vec::new();
        leaves(&Cli::command(), "", &mut found);
        let texts = found.into_iter().map(|(_, after)| after).chain([EXAMPLES.to_owned()]);
        for text in texts {
            for line in text.lines().map(str::trim).filter(|line| line.starts_with("quorate ")) {
                let command = line.split("   ").next().unwrap_or(line);
                let words = words(command).into_iter();
                let words: Vec<_> = words.take_while(|word| !["|", "&&", ">"].contains(&word.as_str())).collect();
                if let Err(error) = Cli::try_parse_from(&words) {
                    panic!("{line}: {error}");
                }
            }
        }
    }

    #[test]
    fn connection_flags_work_before_and_after_the_subcommand() {
        for line in [
            "quorate schema --endpoint a:1,b:2 --key k read",
            "quorate schema read --endpoint a:1,b:2 --key k --timeout 2s --json",
            "quorate serve --key a --key b --exit-with-parent",
            "quorate relationship export --all --json",
        ] {
            Cli::try_parse_from(line.split(' ')).unwrap();
        }
    }

    #[test]
    fn an_empty_zookie_is_refused_before_anything_is_asked() {
        for (zookie, is_valid) in [("AYyB", true), ("zookie: AYyB", true), ("", false), ("zookie: ", false)] {
            assert_eq!(Cli::try_parse_from(["quorate", "edge", "wait", zookie]).is_ok(), is_valid, "{zookie:?}");
        }
    }

    /// Only the nodes know which names the store has.
    #[test]
    fn a_type_can_have_a_name_of_openfgas_models() {
        for (name, is_valid) in [("document", true), ("Document", true), ("a b", false), ("Document#can-view", false)] {
            let parsed = Cli::try_parse_from(["quorate", "edge", "mode", name, "shadow"]);
            assert_eq!(parsed.is_ok(), is_valid, "{name}");
        }
    }

    /// Only the nodes know which names the store has.
    #[test]
    fn a_key_can_be_bound_to_a_type_of_openfgas_models() {
        for (name, is_valid) in [("document", true), ("Document", true), ("a b", false), ("Document#can-view", false)] {
            let words = ["quorate", "key", "create", "gateway", "--scope", "edge", "--only-type", name];
            assert_eq!(Cli::try_parse_from(words).is_ok(), is_valid, "{name}");
        }
    }

    #[test]
    fn mistakes_are_usage_errors() {
        for line in [
            "quorate",
            "quorate relationship touch",
            "quorate relationship touch document:1",
            "quorate permission check document:1 view",
            "quorate permission check document:1 view user:a --consistency fresh",
            "quorate cluster join",
            "quorate cluster home-region",
            "quorate cluster home-region north --none",
            "quorate cluster local-reads south --none",
            "quorate cluster local-reads south,west",
            "quorate floor set",
            "quorate floor set payment=soon",
            "quorate floor unset",
            "quorate connect sources limit crm",
            "quorate connect sources limit crm --max-silence 30s --off",
            "quorate permission check document:1 view user:a --content-change --consistency full",
            "quorate permission check document:1 view user:a --content-change --zookie z",
            "quorate dev --nodes 0",
            "quorate dev --base-port 65500",
            "quorate schema read --timeout soon",
            "quorate health --config a",
            "quorate store create Acme",
            "quorate schema read --store Acme",
            "quorate schema generate --language go --check",
            "quorate schema generate --language go --package func",
            "quorate permission check document:1 view user:a --at yesterday",
            "quorate permission check document:1 view user:a --at 2026-12-01T10:00:00Z --zookie z",
            "quorate permission check document:1 view user:a --past",
            "quorate permission review",
            "quorate relationship undo",
            "quorate relationship undo z --since z",
            "quorate watch --zookie=",
            "quorate relationship read --all --resource-type document",
            "quorate permission check document:1 view user:a --zookie=",
        ] {
            assert_eq!(Cli::try_parse_from(line.split(' ')).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
