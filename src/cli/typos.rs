//! Suggests corrections for a mistyped command line: a pasted dash, a misspelt environment variable, or arguments in
//! the wrong order. A correction is only proposed, never run.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::Command;
use quorate_core::text_encoding::shell_word;

/// The message for an option whose `--` a word processor or a web page has made a dash, as in `—explain`.
pub(super) fn pasted_option(command: &Command, words: &[OsString]) -> Option<String> {
    let is_dash = |c: char| matches!(c, '\u{2010}'..='\u{2015}' | '\u{2212}');
    words.iter().skip(1).take_while(|word| *word != "--").filter_map(|word| word.to_str()).find_map(|word| {
        let option = word.split('=').next()?;
        let name = option.trim_start_matches(|c| c == '-' || is_dash(c));
        let is_pasted = option[..option.len() - name.len()].contains(is_dash) && has_option(command, name);
        is_pasted.then(|| format!("'{option}' begins with a dash from a word processor or a web page: type '--{name}'"))
    })
}

fn has_option(command: &Command, name: &str) -> bool {
    name == "help"
        || command.get_arguments().any(|argument| argument.get_long() == Some(name))
        || command.get_subcommands().any(|inner| has_option(inner, name))
}

/// A warning for each of the variables `names` that `command` does not know, but that is almost one that is not set.
/// Others may belong to somebody else: Kubernetes sets many that begin with the name of a service.
pub(super) fn misspelt_variables(command: &Command, names: impl Iterator<Item = OsString>) -> Vec<String> {
    let mut known = BTreeSet::new();
    variables(command, &mut known);
    let names: BTreeSet<String> = names.filter_map(|name| name.into_string().ok()).collect();
    let warning = |name: &String| {
        let max_edits = if name.strip_prefix("QUORATE_")?.len() < 8 { 1 } else { 2 };
        let nearest = known.iter().map(|known| (strsim::damerau_levenshtein(known, name), *known)).min()?;
        (nearest.0 <= max_edits && !names.contains(nearest.1))
            .then(|| format!("{name} is ignored; did you mean {}?", nearest.1))
    };
    names.iter().filter_map(warning).collect()
}

fn variables<'a>(command: &'a Command, known: &mut BTreeSet<&'a str>) {
    known.extend(command.get_arguments().filter_map(|argument| argument.get_env()?.to_str()));
    command.get_subcommands().for_each(|inner| variables(inner, known));
}

/// Three neighbouring words in the order in which `command` takes them, or joined to a relationship. Other tools want
/// them otherwise. The remaining words are not repeated, since a key may be among them.
pub(super) fn in_order(command: &Command, words: &[OsString]) -> Option<String> {
    /// Each attempt parses the whole line.
    const MAX_WORDS: usize = 32;
    let words: Vec<&str> = words.iter().map(|word| word.to_str()).collect::<Option<_>>()?;
    let [_, "permission" | "relationship", _, ..] = words[..] else { return None };
    let mut command = command.clone();
    (3..words.len().min(MAX_WORDS)).find_map(|at| {
        let [a, b, c, ref rest @ ..] = words[at..] else { return None };
        if [a, b, c].iter().any(|word| word.starts_with('-')) {
            return None;
        }
        let joined = format!("{a}#{b}@{c}");
        let orders = [vec![c, b, a], vec![b, a, c], vec![a, c, b], vec![joined.as_str()]];
        let fits = |order: &Vec<&str>| command.try_get_matches_from_mut([&words[..at], order, rest].concat()).is_ok();
        orders.into_iter().find(fits).map(|order| order.into_iter().map(shell_word).collect::<Vec<_>>().join(" "))
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::args::Cli;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn only_a_variable_that_is_almost_known_gets_a_warning() {
        let names =
            "QUORATE_AUDIT_REQUIERD QUORATE_KEY QUORATE_KEYS QUORATE_PORT QUORATE_SERVICE_HOST QUORATE_SEED PATH";
        let warnings = misspelt_variables(&Cli::command(), words(names).into_iter());
        assert_eq!(warnings, ["QUORATE_AUDIT_REQUIERD is ignored; did you mean QUORATE_AUDIT_REQUIRED?"]);
    }

    #[test]
    fn a_pasted_dash_is_named_only_before_an_option() {
        let message = |line: &str| pasted_option(&Cli::command(), &words(line));
        for (line, option) in [
            ("quorate permission check a:1 view b:1 —explain", "'--explain'"),
            ("quorate validate –json", "'--json'"),
            ("quorate -–key=secret schema read", "'--key'"),
        ] {
            assert!(
                message(line).is_some_and(|message| message.ends_with(option) && !message.contains("secret")),
                "{line}"
            );
        }
        for line in ["quorate validate —notes.yaml", "quorate validate -- —json", "quorate schema read --json"] {
            assert_eq!(message(line), None, "{line}");
        }
    }

    #[test]
    fn words_in_the_order_of_other_tools_are_put_right() {
        for (line, expected) in [
            ("quorate permission check doc:1 user:a view --key k", Some("doc:1 view user:a")),
            ("quorate permission check --key k team:a#member view doc:1", Some("doc:1 view team:a#member")),
            ("quorate permission lookup-resources user:a view doc", Some("doc view user:a")),
            ("quorate relationship add doc:1 viewer user:a", Some("doc:1#viewer@user:a")),
            ("quorate relationship touch doc:1 viewer user:a|1", Some("'doc:1#viewer@user:a|1'")),
            ("quorate permission check doc view user", None),
            ("quorate permission", None),
        ] {
            assert_eq!(in_order(&Cli::command(), &words(line)).as_deref(), expected, "{line}");
        }
    }
}
