//! The first steps with a new cluster: loads an example, shows that a check on one node sees a write on another, and
//! prints what to type next.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use quorate_cli_common::connection::Connection;
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::print_line;
use quorate_cli_common::tls::TlsArgs;
use quorate_cli_data::relationship::write_request;
use quorate_core::model::{Tuple, TupleKey};
use quorate_core::text_encoding::shell_word;
use quorate_validation::text_format::relationship_syntax::{object_to_wire, parse_relationship, subject_to_wire};
use quorate_wire::authzed::v1::check_permission_response::Permissionship;
use quorate_wire::authzed::v1::consistency::Requirement;
use quorate_wire::authzed::v1::relationship_update::Operation;
use quorate_wire::authzed::v1::{CheckPermissionRequest, Consistency, ReadSchemaRequest, WriteSchemaRequest, ZedToken};

use super::layout::NodeLayout;
use super::process::KillTarget;

/// The time limit for a call to a node on this machine, which may be busy.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The permission that the example checks.
const PERMISSION: &str = "view";

/// Loads the example if there is no schema yet, and then shows a write and a check. Returns whether the example is in
/// the cluster.
///
/// An existing schema means that the data belongs to the user, even if it is the example: a revoked relationship must
/// stay revoked. Then nothing is written or checked. Only while the file `loading` exists, the example is not complete yet.
pub(super) async fn walk(
    node_layouts: &[NodeLayout],
    key: &str,
    no_example: bool,
    loading: &Path,
) -> Result<bool, Failure> {
    let (Some(first), Some(last)) = (node_layouts.first(), node_layouts.last()) else {
        return Ok(false);
    };
    if no_example {
        return Ok(false);
    }
    let node = connect(first, key)?;
    match schema(&node).await? {
        None => load_example(&node, loading).await?,
        Some(text) if is_example(&text) && loading.exists() => load_example(&node, loading).await?,
        Some(text) if is_example(&text) => {
            print_line("The example is already loaded; its relationships stay as they are")?;
            return Ok(true);
        }
        Some(_) => {
            print_line("The cluster has its own schema, so the example is not loaded")?;
            return Ok(false);
        }
    }
    let zookie = touch(&node, &[Tuple::unqualified(shown())]).await?;
    print_line(format_args!("Wrote {} on node {} ({})", NEW_RELATIONSHIP, first.number, first.client))?;
    print_line(format_args!("  zookie: {}", zookie.token))?;
    let allowed = check(&connect(last, key)?, &shown(), zookie).await?;
    let answer = if allowed { "allowed" } else { "denied" };
    print_line(format_args!(
        "Checked {PERMISSION} on node {} ({}), at least as fresh as that zookie: {answer}",
        last.number, last.client
    ))?;
    if allowed {
        return Ok(true);
    }
    Err(Failure::new("a check that was given the zookie of a write did not see the write; this must never happen")
        .hint("please keep the directory and report it"))
}

/// Compares without white space: a server may return the schema in its own layout.
fn is_example(text: &str) -> bool {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    words(text) == words(SCHEMA)
}

async fn schema(node: &Connection) -> Result<Option<String>, Failure> {
    match node.read(async |node| node.schema().read_schema(ReadSchemaRequest {}).await).await {
        Ok(answer) => Ok(Some(answer.schema_text)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn load_example(node: &Connection, loading: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::new(format!("cannot change {}: {error}", loading.display()));
    fs::write(loading, "").map_err(failed)?;
    node.write(async |node| node.schema().write_schema(WriteSchemaRequest { schema: SCHEMA.to_owned() }).await).await?;
    let relationships = relationships();
    touch(node, &relationships).await?;
    fs::remove_file(loading).map_err(failed)?;
    print_line(format_args!("Loaded an example: a schema and {} relationships", relationships.len()))
}

async fn touch(node: &Connection, tuples: &[Tuple]) -> Result<ZedToken, Failure> {
    let request = write_request(tuples, Operation::Touch);
    let answer = node.write(async |node| node.permissions().write_relationships(request.clone()).await).await?;
    answer.written_at.ok_or_else(|| Failure::new("the node answered a write without a zookie"))
}

async fn check(node: &Connection, key: &TupleKey, zookie: ZedToken) -> Result<bool, Failure> {
    let request = CheckPermissionRequest {
        consistency: Some(Consistency { requirement: Some(Requirement::AtLeastAsFresh(zookie)) }),
        resource: Some(object_to_wire(&key.resource)),
        permission: PERMISSION.to_owned(),
        subject: Some(subject_to_wire(&key.subject)),
        context: None,
        with_tracing: false,
    };
    let answer = node.read(async |node| node.permissions().check_permission(request.clone()).await).await?;
    Ok(answer.permissionship() == Permissionship::HasPermission)
}

fn connect(node_layout: &NodeLayout, key: &str) -> Result<Connection, Failure> {
    Connection::new(&[node_layout.client.to_string()], &TlsArgs::default(), Some(key), CALL_TIMEOUT)
}

/// Prints commands to try next, which can be pasted as they are.
pub(super) fn print_next_steps(
    node_layouts: &[NodeLayout],
    key: &str,
    example: bool,
    victim: Option<KillTarget>,
) -> Result<(), Failure> {
    let program = std::env::args().next().unwrap_or_else(|| "quorate".to_owned());
    print_line(next_steps(&program, node_layouts, key, example, victim))
}

fn next_steps(
    program: &str,
    node_layouts: &[NodeLayout],
    key: &str,
    example: bool,
    victim: Option<KillTarget>,
) -> String {
    let endpoints: Vec<_> = node_layouts.iter().map(|node_layout| node_layout.client.to_string()).collect();
    let all = endpoints.join(",");
    let program = shell_word(program);
    let word = shell_word(key);
    // A client that knows all nodes continues when one of them is killed.
    let target = if endpoints.len() > 1 { format!("ipv4:{all}") } else { all.clone() };
    let mut text = format!(
        "
Try this in another terminal:

  export QUORATE_KEY={word} QUORATE_ENDPOINT={all}
  {program} cluster status
  {program} schema read
"
    );
    if example {
        text += &format!(
            "  {program} relationship read --resource-type document
  {program} permission check document:roadmap view user:ada      # allowed: she owns the folder
  {program} permission check document:roadmap view user:ivo      # denied: he is banned
  {program} relationship touch document:roadmap#viewer@user:emil
"
        );
    }
    if let Some(KillTarget { number, process }) = victim {
        text += &format!(
            "
Kill the leader; the commands above continue to work:

  kill -9 {process}      # node {number}
"
        );
    }
    if example {
        text += "
The example's relationships prevent most other schemas. To use your own schema, stop this with Ctrl-C and start it again \
                 with --fresh --no-example.
";
    }
    if let Some(json_gateway) = node_layouts.first().and_then(|node_layout| node_layout.json_gateway) {
        let header = shell_word(&format!("Authorization: Bearer {key}"));
        text += &format!(
            "
As JSON over HTTP:

  curl -s {json_gateway}/v1/schema/read -X POST -H {header}
  curl -s {json_gateway}/openapi.json
"
        );
    }
    let consoles: String = node_layouts
        .iter()
        .filter_map(|node_layout| {
            Some(format!("  http://{}/      # node {}\n", node_layout.console?, node_layout.number))
        })
        .collect();
    if !consoles.is_empty() {
        text += &format!("\nOpen any node's console in a browser, with the key {key}\n\n{consoles}");
    }
    if example {
        text += &format!(
            "
Or with the official client of SpiceDB for Python (python3 -m venv venv && venv/bin/pip install authzed && venv/bin/python):

  from authzed.api.v1 import *
  from grpcutil import insecure_bearer_token_credentials

  client = Client(\"{target}\", insecure_bearer_token_credentials({key:?}))
  print(client.CheckPermission(CheckPermissionRequest(
      resource=ObjectReference(object_type=\"document\", object_id=\"roadmap\"),
      permission=\"view\",
      subject=SubjectReference(object=ObjectReference(object_type=\"user\", object_id=\"ada\")),
      consistency=Consistency(fully_consistent=True),
  )))
"
        );
    }
    text += "
Ctrl-C stops all nodes; the data is kept.
";
    text
}

// The example schema and relationships that a new cluster gets.

/// A small document store: folders pass on their permissions, groups contain people and groups, and a ban overrides
/// everything.
pub(super) const SCHEMA: &str = "\
definition user {}

definition group {
    relation member: user | group#member
}

definition folder {
    relation owner: user
    relation viewer: user | group#member

    permission edit = owner
    permission view = viewer + edit
}

definition document {
    relation parent: folder
    relation owner: user
    relation viewer: user | user:* | group#member
    relation banned: user

    permission edit = (owner + parent->edit) - banned
    permission view = (viewer + edit + parent->view) - banned
}
";

const RELATIONSHIPS: [&str; 9] = [
    "group:staff#member@user:ada",
    "group:staff#member@group:interns#member",
    "group:interns#member@user:ivo",
    "folder:plans#owner@user:ada",
    "folder:plans#viewer@group:staff#member",
    "document:roadmap#parent@folder:plans",
    "document:roadmap#banned@user:ivo",
    "document:budget#parent@folder:plans",
    "document:welcome#viewer@user:*",
];

/// The relationship that is written to show that a write on one node is visible on another.
pub(super) const NEW_RELATIONSHIP: &str = "document:readme#viewer@user:emil";

pub(super) fn relationships() -> Vec<Tuple> {
    RELATIONSHIPS.iter().map(|text| Tuple::unqualified(parsed(text))).collect()
}

pub(super) fn shown() -> TupleKey {
    parsed(NEW_RELATIONSHIP)
}

fn parsed(text: &str) -> TupleKey {
    parse_relationship(text).expect("the example's relationships are constants, and a test parses all of them")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout::{Layout, OptionalServices};

    /// The commands that the text suggests.
    #[derive(clap::Parser)]
    enum Suggested {
        Cluster(Box<quorate_cli_admin::ClusterArgs>),
        Permission(Box<quorate_cli_data::PermissionArgs>),
        Relationship(Box<quorate_cli_data::RelationshipArgs>),
        Schema(Box<quorate_cli_schema::SchemaArgs>),
    }

    /// Every printed line can be pasted as a command, including its comment.
    #[test]
    fn every_line_can_be_pasted() {
        use clap::Parser as _;
        let layout = Layout { nodes: 3, base_port: 7000 };
        let node_layouts: Vec<_> =
            layout.node_layouts(Path::new("/d"), OptionalServices { json_gateway: true, console: true }).collect();
        let text = next_steps("quorate", &node_layouts, "secret", true, Some(KillTarget { number: 2, process: 4711 }));
        let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("  quorate ")).collect();
        assert!(lines.len() >= 6, "{text}");
        for line in lines {
            // Read it as a shell does: a word that begins with `#` ends the command.
            let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
            Suggested::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        assert!(text.contains("  kill -9 4711      # node 2\n"), "{text}");
        for (port, node) in [(7070, 1), (7071, 2), (7072, 3)] {
            assert!(text.contains(&format!("  http://127.0.0.1:{port}/      # node {node}\n")), "{text}");
        }
        assert!(text.contains("Client(\"ipv4:127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002\""), "{text}");
    }

    #[test]
    fn a_key_of_several_words_is_one_word_for_the_shell() {
        let node_layouts: Vec<_> = Layout { nodes: 1, base_port: 7000 }
            .node_layouts(Path::new("/d"), OptionalServices { json_gateway: true, console: false })
            .collect();
        let text = next_steps("quorate", &node_layouts, "emil's key", true, None);
        for expected in [
            r"export QUORATE_KEY='emil'\''s key' QUORATE_ENDPOINT=127.0.0.1:7000",
            r"-H 'Authorization: Bearer emil'\''s key'",
            r#"insecure_bearer_token_credentials("emil's key")"#,
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn the_example_is_known_again_in_any_layout() {
        assert!(is_example(SCHEMA));
        assert!(include_str!("../../../../docs/start/quickstart.md").contains(SCHEMA), "the quickstart shows it");
        assert!(is_example(&SCHEMA.replace('\n', "\n\n").replace("    ", "\t")));
        assert!(!is_example("definition user {}"));
    }

    #[test]
    fn the_example_parses() {
        assert_eq!(relationships().len(), RELATIONSHIPS.len());
        assert_eq!(shown().to_string(), NEW_RELATIONSHIP);
    }
}
