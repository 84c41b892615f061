//! From the words of the command line to the exit code: parses them, runs the command, and reports a failure to a
//! person or a program.
//! Options are also accepted in front of their command.

use std::ffi::{OsStr, OsString};
use std::io;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::file_permissions::denied_user;
use quorate_cli_common::interrupt::report_on_interrupt;
use quorate_cli_common::output::{note, note_failure, print_file_warnings_with, without_secrets};
use quorate_core::model::StoreRef;
use quorate_runtime::config::{variable, without_empty_variables};
use tokio::runtime::Runtime;

use super::args;
use super::args::Cli;
use super::command_groups::grouped;
use super::foreign_flags::equivalent;
use super::help_text::{brief_serve, laid_out, rewrap_single_word_lines};
use super::typos::{in_order, misspelt_variables, pasted_option};

/// A parsed command line.
#[derive(Debug)]
pub struct Invocation {
    cli: Cli,
    /// Whether a program reads the errors.
    json: bool,
    /// The store that the user has named, for suggested commands.
    store: Option<StoreRef>,
}

impl Invocation {
    /// Parses `words`, the first of which is the name of the program. If there is nothing to run, prints the mistake or
    /// the requested help, and returns the exit code.
    pub fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Self, ExitCode> {
        let words: Vec<OsString> = words.into_iter().collect();
        let json = asks_for_json(&words);
        let command = Cli::command();
        let words = move_options_behind_command(&command, words);
        if !json {
            for warning in misspelt_variables(&command, std::env::vars_os().map(|(name, _)| name)) {
                note(format_args!("warning: {warning}"));
            }
        }
        let mut command = grouped(laid_out(brief_serve(without_empty_variables(command))));
        // First: such a word may pass for the name of a file, and the command would run without the option.
        if let Some(message) = pasted_option(&command, &words) {
            return Err(print_clap_error(
                &clap::Error::raw(ErrorKind::UnknownArgument, message + "\n").with_cmd(&command),
                json,
            ));
        }
        let parsed = command.try_get_matches_from_mut(&words);
        match parsed.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, named_store(&matches)))) {
            Ok((cli, store)) => Ok(Self { cli, json, store }),
            Err(error) => Err(print_clap_error(&with_suggestion(error.format(&mut command), &command, &words), json)),
        }
    }

    /// Runs the command on `runtime`, reports a failure, and returns the exit code.
    ///
    /// Not `async`: whoever awaited it in another crate would compile all commands once more.
    #[inline(never)]
    pub fn run(self, runtime: &Runtime) -> ExitCode {
        runtime.block_on(self.perform())
    }

    async fn perform(self) -> ExitCode {
        print_file_warnings_with(|warning| note(format_args!("warning: {warning}")));
        // If signals cannot be received, the system ends the command without a report.
        let _interrupt_reporter =
            self.cli.interruption_hint().and_then(|left| report_on_interrupt(left, report, self.json).ok());
        match args::run(self.cli).await {
            Ok(exit) => exit.into(),
            Err(failure) => {
                // A failure with a reason is the server's, which has a user of its own.
                let user = denied_user(failure.message()).filter(|_| failure.reason().is_none());
                let failure = user.into_iter().fold(failure, Failure::and).in_store(self.store.as_ref());
                report(&failure, self.json);
                failure.exit().into()
            }
        }
    }
}

/// The value of `--store`, if the command has that flag.
fn named_store(matches: &ArgMatches) -> Option<StoreRef> {
    let own = || matches.try_get_one::<StoreRef>("store").ok().flatten().cloned();
    matches.subcommand().and_then(|(_, inner)| named_store(inner)).or_else(own)
}

/// Looks for the flag among the words: a mistake must be reported before the command is known.
fn asks_for_json(words: &[OsString]) -> bool {
    words.iter().skip(1).take_while(|word| *word != "--").any(|word| word == "--json")
}

/// Prints the failure on standard error.
fn report(failure: &Failure, json: bool) {
    if json {
        note(failure.json());
    } else {
        let coloured = io::stderr().is_terminal() && variable("NO_COLOR").is_none();
        note_failure(failure, coloured);
    }
}

/// Makes `error` show what to type instead of `words`.
fn with_suggestion(mut error: clap::Error, command: &Command, words: &[OsString]) -> clap::Error {
    let mut at = command;
    for name in words.iter().skip(1) {
        // The parser gave the full name to each command that it came to.
        match at.find_subcommand(name).filter(|inner| inner.get_bin_name().is_some()) {
            Some(inner) => at = inner,
            None => break,
        }
    }
    // Clap shows the options that were given as if they were needed, those in environment variables included.
    if error.get(ContextKind::Usage).is_some() {
        error.insert(ContextKind::Usage, ContextValue::StyledStr(at.clone().render_usage()));
    }
    if error.kind() == ErrorKind::ValueValidation
        && let Some(arguments) = in_order(command, words)
    {
        // Not a whole command, which would lack the options: they name the store, and may hold a key.
        let tip = format!("did you mean the arguments `{arguments}`?");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    // Clap proposes names that are spelt alike, but `check` is `permission check`, and `schema validate` is `validate`.
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) {
        let found: Vec<String> = if std::ptr::eq(at, command) {
            let groups = command.get_subcommands().filter(|group| group.find_subcommand(name).is_some());
            groups.map(|group| format!("{} {name}", group.get_name())).collect()
        } else {
            command.find_subcommand(name).map(|_| format!("{} {name}", command.get_name())).into_iter().collect()
        };
        if !found.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(found));
        }
    }
    if matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)
        && let Some(ContextValue::String(word)) =
            error.get(ContextKind::InvalidArg).or(error.get(ContextKind::InvalidSubcommand))
        && let Some(tip) = equivalent(at, word)
    {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Prints help and the version on standard output, mistakes on standard error.
fn print_clap_error(error: &clap::Error, json: bool) -> ExitCode {
    let is_mistake = error.use_stderr();
    if json && is_mistake && error.kind() != ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        report(&mistake(&reword_number_errors(&error.render().to_string())), true);
        return Exit::Usage.into();
    }
    let redacted = without_secrets(&error.render().ansi().to_string());
    let text = rewrap_single_word_lines(&reword_number_errors(&redacted));
    // If nobody reads the output, there is nobody to report the error to.
    let _ = if is_mistake { write!(anstream::stderr(), "{text}") } else { write!(anstream::stdout(), "{text}") };
    if is_mistake { Exit::Usage.into() } else { Exit::Done.into() }
}

/// Replaces what the standard library says about a text that is no number.
fn reword_number_errors(text: &str) -> String {
    text.replace("invalid digit found in string", "write a whole number")
        .replace("number would be zero for non-zero type", "write a whole number from 1")
}

/// Splits clap's text: the first paragraph is the mistake; tips and the usage follow.
fn mistake(text: &str) -> Failure {
    let line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut paragraphs = text.split("\n\n").map(line).filter(|paragraph| !paragraph.is_empty());
    let first = paragraphs.next().unwrap_or_default();
    let failure = Failure::usage(first.strip_prefix("error: ").unwrap_or(&first));
    match paragraphs.next() {
        Some(more) => failure.hint(more.strip_prefix("tip: ").unwrap_or(&more)),
        None => failure,
    }
}

// Accepts options in front of their command: `quorate --endpoint … schema read`, `quorate --config … serve`. People
// put them there; they mean the same as behind it.

/// Moves such options behind the names of the command. Words that are not understood stay in place, so that the parser
/// can report them.
pub(super) fn move_options_behind_command(command: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let mut names = Vec::new();
    if !find_names(&words[..end], &mut vec![command], &mut names) {
        return words;
    }
    let (before, behind) = words.split_at(names.last().map_or(1, |last| last + 1));
    let is_name = |index: usize| index == 0 || names.contains(&index);
    let placed = || before.iter().enumerate();
    let named = placed().filter(|(index, _)| is_name(*index));
    let options = placed().filter(|(index, _)| !is_name(*index));
    named.chain(options).map(|(_, word)| word).chain(behind).cloned().collect()
}

/// Finds the positions of the names that lead to a command, if all words between them are its options. `path` has the
/// commands found so far, and `names` their positions.
fn find_names(words: &[OsString], path: &mut Vec<&Command>, names: &mut Vec<usize>) -> bool {
    let from = names.last().map_or(1, |last| last + 1);
    let Some(at) = path.last().copied() else { return false };
    for (index, word) in words.iter().enumerate().skip(from) {
        let Some(inner) = at.find_subcommand(word) else { continue };
        // The word may also be the value of an option; then the name comes later.
        path.push(inner);
        names.push(index);
        if find_names(words, path, names) {
            return true;
        }
        path.pop();
        names.pop();
    }
    let starts = std::iter::once(1).chain(names.iter().map(|name| name + 1));
    !names.is_empty() && starts.zip(names.iter()).all(|(start, end)| are_options(path, &words[start..*end]))
}

/// Whether `words` are options of the commands of `path`, with their values.
fn are_options(path: &[&Command], mut words: &[OsString]) -> bool {
    while let Some((word, more)) = words.split_first() {
        let Some(rest) = length_of_option(path, word, more).and_then(|length| words.get(length..)) else {
            return false;
        };
        words = rest;
    }
    true
}

/// The number of words in the option that begins with `word`; `None` if it is not an option.
fn length_of_option(path: &[&Command], word: &OsStr, more: &[OsString]) -> Option<usize> {
    let name = word.to_str()?.strip_prefix("--")?;
    let (name, has_value) = name.split_once('=').map_or((name, false), |(name, _)| (name, true));
    let mut known = path.iter().flat_map(|command| command.get_arguments());
    let option: &Arg = known.find(|argument| argument.get_long() == Some(name))?;
    let may_have_none = option.get_num_args().is_some_and(|count| count.min_values() == 0);
    let is_value = |word: &OsString| word.to_str().is_none_or(|word| !word.starts_with('-'));
    let takes_next =
        option.get_action().takes_values() && !has_value && (!may_have_none || more.first().is_some_and(is_value));
    Some(if takes_next { 2 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::Cli;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn json_is_asked_for_by_its_flag_and_by_nothing_else() {
        for (line, expected) in [
            ("quorate schema read --json", true),
            ("quorate --json", true),
            ("quorate schema read", false),
            ("quorate schema write -- --json", false),
        ] {
            assert_eq!(asks_for_json(&words(line)), expected, "{line}");
        }
    }

    #[test]
    fn a_usage_error_as_json_has_a_code_a_message_and_a_hint() {
        let error = Cli::command().try_get_matches_from(words("quorate schema read --jsno")).expect_err("a mistake");
        let told = mistake(&error.render().to_string()).json();
        assert_eq!((&told["error"]["code"], &told["error"]["exit_code"]), (&"USAGE".into(), &2.into()), "{told}");
        let part = |name: &str| told["error"][name].as_str().unwrap_or_default().to_owned();
        assert!(part("message").starts_with("unexpected argument '--jsno'"), "{told}");
        assert!(part("hint").contains("--json"), "{told}");
    }

    #[test]
    fn a_usage_error_suggests_the_right_command() {
        for (line, expected) in [
            ("quorate relationship import --endpoint a:1", "Usage: quorate relationship import [OPTIONS] <FILE>"),
            ("quorate import a.txt", "'relationship import'"),
            ("quorate shema read", "'schema'"),
            ("quorate permission check view doc:1 user:a", "the arguments `doc:1 view user:a`"),
        ] {
            let mut command = Cli::command();
            let words = words(line);
            let error = command.try_get_matches_from_mut(&words).expect_err("a mistake");
            let told = with_suggestion(error, &command, &words).render().to_string();
            assert!(told.contains(expected), "{told}");
        }
    }

    #[test]
    fn an_invalid_number_gets_a_hint_about_the_format() {
        for (line, expected) in [
            ("quorate serve --history-retain-ms 1d", "'1d' for '--history-retain-ms <MS>': write a whole number"),
            ("quorate key create a --scope read --rate 0", "'0' for '--rate <COUNT>': write a whole number from 1"),
        ] {
            let error = Cli::command().try_get_matches_from(words(line)).expect_err("a mistake");
            let message = reword_number_errors(&error.render().to_string());
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn help_is_no_mistake() {
        for (line, code) in [("quorate --version", Exit::Done), ("quorate schema", Exit::Usage)] {
            let told = Invocation::parse(words(line)).expect_err("nothing to run");
            assert_eq!(format!("{told:?}"), format!("{:?}", ExitCode::from(code)), "{line}");
        }
    }

    #[test]
    fn options_may_stand_before_the_command_that_they_are_for() {
        let moved = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            let words = move_options_behind_command(&Cli::command(), words);
            words.join(OsStr::new(" ")).into_string().expect("text")
        };
        for (line, expected) in [
            ("quorate --endpoint a:1 schema read", "quorate schema read --endpoint a:1"),
            ("quorate --endpoint=a:1 --json schema read", "quorate schema read --endpoint=a:1 --json"),
            ("quorate --key schema schema --timeout 2s read", "quorate schema read --key schema --timeout 2s"),
            ("quorate --key k backup create --to x", "quorate backup create --key k --to x"),
            ("quorate --key k relationship touch -- a", "quorate relationship touch --key k -- a"),
            ("quorate --config a.toml serve", "quorate serve --config a.toml"),
            ("quorate --client-plaintext --data-dir dev serve", "quorate serve --client-plaintext --data-dir dev"),
            ("quorate backup --to x create", "quorate backup create --to x"),
            ("quorate --key k schema raed", "quorate schema --key k raed"),
        ] {
            assert_eq!(moved(line), expected);
        }
        for same in [
            "quorate",
            "quorate schema read --json",
            "quorate dev --dir serve",
            "quorate permission check schema:read view user:a",
            "quorate help schema read",
            "quorate --help schema",
            "quorate --nonsense schema read",
            "quorate --dry-run schema read",
            "quorate --endpoint",
            "quorate --endpoint a:1",
            "quorate --endpoint a:1 shema read",
        ] {
            assert_eq!(moved(same), same);
        }
    }
}
