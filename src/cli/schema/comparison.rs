//! Compares two schemas with the prover, in this process: which access the change adds or removes, for all possible
//! data. The result is printed below the changes to the schema's text.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_cli_common::connection::{ConnectionArgs, DEFAULT_TIMEOUT};
use quorate_cli_common::failure::Failure;
use quorate_core::engine::CancelToken;
use quorate_core::schema::Schema;
use quorate_validation::{ClaimVerdict, ComparedMember, Counterexample, Presence, compare};
use quorate_wire::quorate::v1::ListSchemaVersionsRequest;
use serde_json::{Value, json};

use super::change_line::ChangeLine;
use crate::schema_file::LoadedSchema;
use crate::{large_stack, version_text};

/// With more members than this that are not proved to stay the same, a summary comes first.
const WIDE_CHANGE: usize = 10;

/// Two schemas, compared for all data.
#[derive(Debug)]
pub(super) struct Comparison {
    /// The stored version that is the older of the two; `None` if that is a file, or if the store has no schema yet.
    pub(super) version: Option<String>,
    /// The version that is being rolled out beside the active one. It answers a share of the checks, and is not compared.
    pub(super) rollout: Option<String>,
    pub(super) members: Vec<ComparedMember>,
}

impl Comparison {
    pub(super) async fn of(old: Schema, new: Schema, version: Option<String>) -> Result<Self, Failure> {
        Self::within(None, old, new, version).await
    }

    async fn within(
        limit: Option<Duration>,
        old: Schema,
        new: Schema,
        version: Option<String>,
    ) -> Result<Self, Failure> {
        let waiting = limit.map(|limit| CancelToken::until(Instant::now() + limit)).unwrap_or_default();
        let found = large_stack::run(move || compare(&Arc::new(old), &Arc::new(new), waiting)).await?;
        Ok(Self { version, rollout: None, members: found.members })
    }

    /// Compares `source` with the version that is active now. What is left after `limit` is not judged.
    pub(super) async fn with_active(
        connection: &ConnectionArgs,
        source: &LoadedSchema,
        limit: Option<Duration>,
    ) -> Result<Self, Failure> {
        let (_, new) = source.compile()?;
        let cluster = connection.open(DEFAULT_TIMEOUT)?;
        let newest = ListSchemaVersionsRequest { before: String::new(), limit: 1 };
        let listed =
            cluster.read(async |node| node.schema_versions().list_schema_versions(newest.clone()).await).await?;
        let version = listed.versions.into_iter().next().map(|version| version.id);
        let old = match &version {
            Some(id) => version_text::compiled(connection, id).await?,
            None => Schema::default(),
        };
        Ok(Self {
            rollout: listed.rollout.map(|rollout| rollout.version),
            ..Self::within(limit, old, new, version).await?
        })
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "version": self.version,
            "rollout": self.rollout,
            "no_gains": self.rollout.is_none() && self.members.iter().all(|member| member.gains.is_proved()),
            "same": self.rollout.is_none() && self.members.iter().all(ComparedMember::is_same),
            "permissions": self.members.iter().map(ComparedMember::json).collect::<Vec<_>>(),
        })
    }
}

/// A comparison, or why there is none. Without a requirement, that fails no command.
pub(super) type Outcome<'a> = Result<&'a Comparison, &'a Failure>;

/// The field `comparison` of a command's JSON.
pub(super) fn json(outcome: Outcome<'_>) -> Value {
    outcome.map_or_else(
        |failure| json!({ "no_gains": false, "same": false, "permissions": [], "error": failure.message() }),
        Comparison::json,
    )
}

/// The changes of the text, each with what it does; then the permissions that change through them.
pub(super) fn lines(changes: &[ChangeLine], outcome: Outcome<'_>) -> Vec<String> {
    let members = outcome.map_or(&[][..], |comparison| &comparison.members);
    // Of several changes to one member, the last gets the answers.
    let indexes: HashMap<&str, usize> =
        changes.iter().enumerate().filter_map(|(index, change)| Some((change.member()?, index))).collect();
    let mut below = vec![Vec::new(); changes.len()];
    let mut others = Vec::new();
    let mut same = 0;
    for member in members {
        let name = member.full_name();
        let heading = match (indexes.get(name.as_str()), member.presence) {
            // That a new relation can be written says nothing.
            (_, Presence::Added | Presence::Removed) if member.is_relation => continue,
            (Some(index), _) => {
                below[*index] = answers(member);
                continue;
            }
            (None, Presence::Kept) if member.is_same() => {
                same += usize::from(!member.is_relation);
                continue;
            }
            (None, Presence::Kept) => format!("~ {} {name}: its own text is unchanged", member.kind()),
            (None, Presence::Added) => format!("+ permission {name}"),
            (None, Presence::Removed) => format!("- permission {name}"),
        };
        others.push(heading);
        others.extend(answers(member));
    }
    let changed =
        changes.iter().zip(below).flat_map(|(change, answers)| [change.to_string()].into_iter().chain(answers));
    let mut lines: Vec<String> = summary(members).into_iter().chain(changed).chain(others).collect();
    if lines.is_empty() {
        return vec!["no changes".to_owned()];
    }
    lines.extend(match (outcome, same) {
        (Err(failure), _) => Some(format!("what this allows and denies is not judged: {}", failure.message())),
        (Ok(_), 0) => None,
        (Ok(_), 1) => Some("1 other permission is the same for all data (proved)".to_owned()),
        (Ok(_), count) => Some(format!("{count} other permissions are the same for all data (proved)")),
    });
    lines
}

/// The first line about a wide change.
fn summary(members: &[ComparedMember]) -> Option<String> {
    let kept = || members.iter().filter(|member| member.presence == Presence::Kept && !member.is_same());
    let tally = |verdict: fn(&ComparedMember) -> &ClaimVerdict| {
        let certain = kept().filter(|member| matches!(verdict(member), ClaimVerdict::Example(_))).count();
        (certain, kept().filter(|member| !verdict(member).is_proved()).count() - certain)
    };
    let ((gain, may_gain), (loss, may_lose)) = (tally(|member| &member.gains), tally(|member| &member.losses));
    let count = Some(kept().count()).filter(|count| *count > WIDE_CHANGE)?;
    Some(format!(
        "this reaches {count} permissions and relations: {gain} allow more, and {may_gain} may; {loss} deny what is allowed \
         now, \
         and {may_lose} may"
    ))
}

/// The words for one direction of a change.
struct Direction {
    never: &'static str,
    certainly: &'static str,
    perhaps: &'static str,
}

const GAINS: Direction =
    Direction { never: "allows nothing more", certainly: "allows more", perhaps: "may allow more" };
const LOSSES: Direction = Direction {
    never: "denies nothing that is allowed now",
    certainly: "denies what is allowed now",
    perhaps: "may deny what is allowed now",
};

/// The indented lines about one member.
fn answers(member: &ComparedMember) -> Vec<String> {
    match member.presence {
        Presence::Kept if member.is_same() => vec!["  the same for all data (proved)".to_owned()],
        Presence::Kept => [answer(&member.gains, &GAINS), answer(&member.losses, &LOSSES)].concat(),
        Presence::Added => answer(&member.gains, &GAINS),
        Presence::Removed => answer(&member.losses, &LOSSES),
    }
}

fn answer(verdict: &ClaimVerdict, words: &Direction) -> Vec<String> {
    match verdict {
        ClaimVerdict::Proved => vec![format!("  {} (proved)", words.never)],
        ClaimVerdict::Example(example) => example_lines(example, words),
        ClaimVerdict::Bounded { .. } | ClaimVerdict::Undecided { .. } => {
            vec![format!("  {}: {}", words.perhaps, verdict.in_words())]
        }
    }
}

fn example_lines(example: &Counterexample, words: &Direction) -> Vec<String> {
    let relationships = example.relationships();
    let only = if example.only_unaccepted_usersets { ", but only for usersets that no relation accepts" } else { "" };
    let given = if relationships.is_empty() { "without any relationship" } else { "given" };
    let after =
        if example.after_deletions { " once the relationships are deleted that the write needs gone" } else { "" };
    let mut lines = vec![format!("  {}{only}{after}, for example {}, {given}", words.certainly, example.query())];
    for text in relationships {
        let remark = if example.unaccepted.contains(&text) { "   (the new schema does not accept it)" } else { "" };
        lines.push(format!("    {text}{remark}"));
    }
    if example.open_for_objects {
        lines
            .push(format!("  {} for users and other objects too: not proved, and no example was found", words.perhaps));
    }
    lines
}
