//! The flags `--no-gains` and `--same` of schema commands. The command fails unless the prover shows, for all data,
//! that the new schema allows nothing more (`--no-gains`) or exactly the same (`--same`). An unknown verdict fails too.

use quorate_cli_common::failure::Failure;
use quorate_cli_common::output::note;
use quorate_core::text_encoding::ShellCommand;
use quorate_validation::{ClaimVerdict, ComparedMember};

use crate::comparison::Comparison;

/// The maximum number of permissions that a failure names.
const SHOWN_NAMES: usize = 5;

/// What must be proved about a change.
#[derive(Debug, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("requirement").args(["no_gains", "same"]))]
pub(super) struct RequirementArgs {
    /// Fail unless it is proved that the new schema allows nothing more, for all data
    #[arg(long)]
    no_gains: bool,
    /// Fail unless it is proved that both schemas allow the same, for all data
    #[arg(long)]
    same: bool,
    /// Exempt this relation or permission, such as a new one; can be repeated
    #[arg(long, value_name = "TYPE#NAME", requires = "requirement", value_delimiter = ',')]
    except: Vec<String>,
    /// Exempt subjects such as document:1#edit, if no relation accepts that userset
    #[arg(long, requires = "requirement")]
    except_unaccepted_usersets: bool,
}

impl RequirementArgs {
    pub(super) fn is_given(&self) -> bool {
        self.no_gains || self.same
    }

    /// What is required, in words.
    pub(super) fn claim(&self) -> String {
        let claim = if self.same { "allows the same" } else { "allows nothing more" };
        let usersets = self.except_unaccepted_usersets.then_some("usersets that no relation accepts");
        let exceptions: Vec<&str> = self.except.iter().map(String::as_str).chain(usersets).collect();
        if exceptions.is_empty() { claim.to_owned() } else { format!("{claim}, except for {}", exceptions.join(", ")) }
    }

    /// Fails unless all that is required is proved.
    pub(super) fn check(&self, comparison: &Comparison) -> Result<(), Failure> {
        if let Some(rollout) = comparison.rollout.as_ref().filter(|_| self.is_given()) {
            let message = format!(
                "it is not proved that the new schema {}: version {rollout} is being rolled out, and answers a share \
                 of the checks",
                self.claim()
            );
            let failure = Failure::new(message).because("NOT_PROVED");
            return Err(failure.suggest(ShellCommand::new("schema rollout finish"), |finish| {
                format!(
                    "finish the rollout with `{finish}`, or cancel it with `back` instead of `finish`; to compare with one \
                     version, print it with `schema show`, and compare two files"
                )
            }));
        }
        let unproved = |allows_usersets: bool| -> Vec<String> {
            let members = comparison.members.iter().filter(|member| !self.is_met(member, allows_usersets));
            members.map(ComparedMember::full_name).filter(|name| !self.except.contains(name)).collect()
        };
        let names = unproved(self.except_unaccepted_usersets);
        if !self.is_given() || names.is_empty() {
            return Ok(());
        }
        let more = match names.len().saturating_sub(SHOWN_NAMES) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let shown = names[..names.len().min(SHOWN_NAMES)].join(", ");
        let hint = if unproved(true).is_empty() {
            "only usersets that no relation accepts are concerned; if no check has such a subject, add \
             --except-unaccepted-usersets"
        } else {
            "correct the schema, or name each difference that you have reviewed with --except TYPE#NAME; a relation or \
             permission that is added or removed is a difference too"
        };
        let message = format!("it is not proved that the new schema {}: see {shown}{more}", self.claim());
        Err(Failure::new(message).hint(hint).because("NOT_PROVED"))
    }

    /// Warns of each exception that is not needed: it is mistyped, or would hide a later change.
    pub(super) fn warn_of_idle_exceptions(&self, comparison: &Comparison) {
        let unmet = comparison.members.iter().filter(|member| !self.is_met(member, self.except_unaccepted_usersets));
        let needed: Vec<String> = unmet.map(ComparedMember::full_name).collect();
        for name in self.except.iter().filter(|name| !needed.contains(name)) {
            note(format_args!("warning: --except {name} is not needed for this change; remove it"));
        }
    }

    fn is_met(&self, member: &ComparedMember, allows_usersets: bool) -> bool {
        let suffices = |verdict: &ClaimVerdict| match verdict {
            ClaimVerdict::Proved => true,
            ClaimVerdict::Example(example) => allows_usersets && example.only_unaccepted_usersets,
            ClaimVerdict::Bounded { .. } | ClaimVerdict::Undecided { .. } => false,
        };
        suffices(&member.gains) && (!self.same || suffices(&member.losses))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::model::{RelationName, TypeName};
    use quorate_validation::Presence;

    use super::*;

    #[test]
    fn an_unknown_verdict_does_not_satisfy_a_requirement() {
        let undecided = ClaimVerdict::Undecided { reason: "OUT_OF_BUDGET", message: String::new() };
        for unknown in [ClaimVerdict::Bounded { objects_per_type: 4, untried_values: false }, undecided] {
            let passes = |same: bool, gains: &ClaimVerdict, losses: &ClaimVerdict| {
                let member = ComparedMember {
                    object_type: TypeName::new("doc").expect("valid"),
                    name: RelationName::new("view").expect("valid"),
                    is_relation: false,
                    presence: Presence::Kept,
                    gains: gains.clone(),
                    losses: losses.clone(),
                };
                let required =
                    RequirementArgs { no_gains: !same, same, except: Vec::new(), except_unaccepted_usersets: true };
                required.check(&Comparison { version: None, rollout: None, members: vec![member] }).is_ok()
            };
            assert!(
                passes(false, &ClaimVerdict::Proved, &unknown)
                    && passes(true, &ClaimVerdict::Proved, &ClaimVerdict::Proved)
            );
            assert!(!passes(false, &unknown, &ClaimVerdict::Proved) && !passes(true, &ClaimVerdict::Proved, &unknown));
        }
    }
}
