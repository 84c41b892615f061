//! Asks a node what writing a schema would change, and prints the answer.

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::Output;
use quorate_validation::text_format::plain_values;
use quorate_wire::quorate::v1::{PlanSchemaRequest, PlanSchemaResponse, SchemaObstacle};
use serde_json::json;

use super::change_line::ChangeLine;
use super::comparison::{self, Outcome};
use crate::schema_file::LoadedSchema;

/// The effects of writing a schema.
pub(super) struct WritePlan(PlanSchemaResponse);

/// Asks a node, which compares the schema with its data.
pub(super) async fn ask(connection: &ConnectionArgs, source: &LoadedSchema) -> Result<WritePlan, Failure> {
    let cluster = connection.open(DEFAULT_TIMEOUT)?;
    let answer = cluster
        .read(async |node| node.schema_plans().plan_schema(PlanSchemaRequest { schema: source.text.clone() }).await)
        .await
        .map_err(|error| source.locate(error.into()))?;
    Ok(WritePlan(answer))
}

impl WritePlan {
    /// Why the schema cannot be written, or that this is unknown; `None` if all data was checked and there is no
    /// conflict.
    pub(super) fn refusal(&self) -> Option<Failure> {
        const MORE: &str = "cannot tell whether the schema can be written: there is too much data to check all of it";
        let PlanSchemaResponse { obstacles, incomplete, .. } = &self.0;
        match (obstacles.len(), incomplete) {
            (0, false) => None,
            (0, true) => {
                Some(Failure::new(MORE).hint("writing the schema checks all data, and fails if there is a conflict"))
            }
            (1, _) => Some(Failure::new("the schema cannot be written: there is a conflict")),
            (count, _) => Some(Failure::new(format!("the schema cannot be written: there are {count} conflicts"))),
        }
    }

    /// Prints the plan and the comparison with the active schema, for people or as one JSON document.
    pub(super) fn print(self, as_json: bool, compared: Outcome<'_>) -> Result<(), Failure> {
        let PlanSchemaResponse { changes, obstacles, without_effect, incomplete, zookie } = self.0;
        let changes: Vec<ChangeLine> = changes.iter().filter_map(ChangeLine::from_planned).collect();
        let mut output = Output::new();
        if as_json {
            let changes: Vec<_> = changes.iter().map(ChangeLine::to_json).collect();
            let listed = |found: &[SchemaObstacle]| found.iter().map(obstacle_json).collect::<Vec<_>>();
            output.json(&json!({
                "changes": changes, "obstacles": listed(&obstacles), "without_effect": listed(&without_effect),
                "incomplete": incomplete, "zookie": zookie, "comparison": comparison::json(compared),
            }))?;
            return output.flush();
        }
        for line in comparison::lines(&changes, compared) {
            output.line(line)?;
        }
        let obstacles = obstacles.iter().map(|obstacle| ("conflict", obstacle));
        for (kind, found) in obstacles.chain(without_effect.iter().map(|found| ("without effect", found))) {
            output.line("")?;
            for line in obstacle_lines(kind, found, incomplete) {
                output.line(line)?;
            }
        }
        if incomplete {
            output.line("")?;
            output.line("there is too much data to check all of it: there may be more conflicts")?;
        }
        output.flush()
    }
}

fn obstacle_json(obstacle: &SchemaObstacle) -> serde_json::Value {
    json!({
        "reason": obstacle.reason,
        "relationships": obstacle.relationships,
        "examples": obstacle.examples,
    })
}

fn obstacle_lines(kind: &str, obstacle: &SchemaObstacle, incomplete: bool) -> Vec<String> {
    let mut lines = vec![format!("{kind}: {}", obstacle.reason)];
    lines.extend(obstacle.examples.iter().map(|example| format!("  {}", plain_values::shown_in_line(example))));
    let shown = u64::try_from(obstacle.examples.len()).unwrap_or(u64::MAX);
    match (obstacle.relationships.saturating_sub(shown), incomplete) {
        (0, _) => {}
        (more, false) => lines.push(format!("  and {more} more")),
        (more, true) => lines.push(format!("  and at least {more} more")),
    }
    lines
}

#[cfg(test)]
mod tests {
    use quorate_cli_common::failure::Exit;

    use super::*;

    #[test]
    fn an_obstacle_lists_examples_and_counts_the_other_relationships() {
        let obstacle = |relationships, examples: &[&str]| SchemaObstacle {
            reason: "why".to_owned(),
            relationships,
            examples: examples.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(obstacle_lines("conflict", &obstacle(0, &[]), false), ["conflict: why"]);
        assert_eq!(obstacle_lines("conflict", &obstacle(1, &["a"]), false), ["conflict: why", "  a"]);
        let lines = |obstacle, incomplete| obstacle_lines("without effect", &obstacle, incomplete);
        assert_eq!(lines(obstacle(5, &["a", "b"]), false), ["without effect: why", "  a", "  b", "  and 3 more"]);
        assert_eq!(lines(obstacle(5, &["a"]), true)[2], "  and at least 4 more");
    }

    #[test]
    fn only_a_plan_of_everything_without_obstacles_is_a_success() {
        let obstacle = || SchemaObstacle { reason: "why".to_owned(), ..SchemaObstacle::default() };
        for (obstacles, incomplete, expected) in [
            (vec![], false, None),
            (vec![], true, Some("cannot tell")),
            (vec![obstacle()], false, Some("there is a conflict")),
            (vec![obstacle(), obstacle()], true, Some("2 conflicts")),
        ] {
            let plan = WritePlan(PlanSchemaResponse { obstacles, incomplete, ..PlanSchemaResponse::default() });
            let refusal = plan.refusal();
            assert_eq!(refusal.is_some(), expected.is_some(), "{refusal:?}");
            if let (Some(failure), Some(expected)) = (refusal, expected) {
                assert!(failure.message().contains(expected) && failure.exit() == Exit::Failed, "{failure:?}");
            }
        }
    }
}
