//! The layout of help: paragraphs flow to the width of the terminal, examples fit into 80 columns, and a line with a
//! single word gets another one from the line before, if possible.

use clap::{Arg, Command};

/// The width for examples: terminals are rarely narrower.
const COLUMNS: usize = 80;
/// Separates an example from its comment.
const GAP: &str = "   ";
/// Indents the continuation of a command.
const FURTHER: &str = "    ";
/// An indentation up to this width was written by hand; a wider one is the column beside flags.
const WRITTEN_INDENT: usize = 5;

/// Returns the same command line, with the texts after its help laid out.
pub(super) fn laid_out(command: Command) -> Command {
    let command = match command.get_after_help().map(|text| lay_out(&text.ansi().to_string())) {
        Some(text) => command.after_help(text),
        None => command,
    };
    command.mut_subcommands(laid_out)
}

/// Leaves only the settings that a first cluster needs in `quorate serve -h`. `--help` has all.
pub(super) fn brief_serve(command: Command) -> Command {
    let brief = |argument: Arg| {
        let name = argument.get_long().unwrap_or_default();
        let is_basic =
            name.ends_with("-listen") || ["key", "key-file", "peer-advertise", "cluster-peers"].contains(&name);
        let is_hidden = argument.get_help_heading().is_some() && !is_basic;
        argument.hide_short_help(is_hidden)
    };
    command.mut_subcommands(|inner| if inner.get_name() == "serve" { inner.mut_args(brief) } else { inner })
}

/// Joins consecutive lines into one paragraph, unless they are indented: those are examples or a list.
fn lay_out(text: &str) -> String {
    let mut blocks: Vec<Vec<&str>> = Vec::new();
    let is_set = |line: &str| line.starts_with(' ') || line.is_empty() || line.ends_with(':');
    for line in text.lines() {
        match blocks.last_mut() {
            Some(block) if is_set(block[0]) == is_set(line) => block.push(line),
            _ => blocks.push(vec![line]),
        }
    }
    let laid: Vec<String> =
        blocks.into_iter().map(|block| if is_set(block[0]) { examples(&block) } else { block.join(" ") }).collect();
    laid.join("\n")
}

/// Puts the comment of each example beside it, or below it if there is not enough space.
fn examples(lines: &[&str]) -> String {
    let split = |line: &&str| -> (String, Option<String>) {
        let line = line.trim_end();
        let at = line.trim_start().find(GAP).map(|at| at + line.len() - line.trim_start().len());
        at.map_or((line.to_owned(), None), |at| (line[..at].to_owned(), Some(line[at..].trim_start().to_owned())))
    };
    if lines.iter().all(|line| line.chars().count() <= COLUMNS) {
        return lines.join("\n");
    }
    let parts: Vec<_> = lines.iter().map(split).collect();
    let width = |text: &String| text.chars().count();
    let commented = || parts.iter().filter_map(|(command, comment)| Some((width(command), width(comment.as_ref()?))));
    let column = commented().map(|(command, _)| command).max().unwrap_or(0) + GAP.len();
    let fits = commented().all(|(_, comment)| column + comment <= COLUMNS);
    let shown = parts.iter().map(|(command, comment)| match comment {
        None => over_lines(command),
        Some(comment) if fits => format!("{command:<column$}{comment}"),
        Some(comment) => format!("{}\n      {comment}", over_lines(command)),
    });
    shown.collect::<Vec<_>>().join("\n")
}

/// Splits a command that is too wide over several lines that a shell accepts as they are.
fn over_lines(command: &str) -> String {
    let width = |text: &str| text.chars().count();
    // A line without indentation is a heading.
    if width(command) <= COLUMNS || !command.starts_with(' ') {
        return command.to_owned();
    }
    let mut words = Vec::<String>::new();
    let mut is_quoted = false;
    for part in command.split_inclusive(' ') {
        // An option stays on one line with its value.
        let waits = |word: &str| word.starts_with("--") && !word.trim_end().contains(' ') && !part.starts_with('-');
        match words.last_mut() {
            Some(word) if is_quoted || waits(word) => word.push_str(part),
            _ => words.push(part.to_owned()),
        }
        is_quoted ^= part.matches('\'').count() % 2 == 1;
    }
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in words {
        // Leave space for the backslash that continues the command.
        if width(&line) + width(word.trim_end()) + " \\".len() > COLUMNS && !line.trim().is_empty() {
            lines.push(format!("{line}\\"));
            FURTHER.clone_into(&mut line);
        }
        line += &word;
    }
    lines.push(line);
    lines.join("\n")
}

/// Moves the last word of a line down if the next line has only one word.
pub(super) fn rewrap_single_word_lines(text: &str) -> String {
    let mut lines: Vec<String> = text.split('\n').map(str::to_owned).collect();
    for at in 1..lines.len() {
        if let Some((above, below)) = share(&lines[at - 1], &lines[at]) {
            lines[at - 1] = above;
            lines[at] = below;
        }
    }
    lines.join("\n")
}

fn share(above: &str, below: &str) -> Option<(String, String)> {
    let word = below.trim();
    let indent = below.len() - below.trim_start().len();
    let is_alone = !word.is_empty() && !word.contains([' ', '\x1b']);
    if !is_alone || (1..=WRITTEN_INDENT).contains(&indent) {
        return None;
    }
    // The words of the line above that are in the same column.
    let plain = plain(above);
    let (before, words) = plain.split_at_checked(indent)?;
    let begins_there = before.is_empty() || before.ends_with(' ');
    let count = words.split(' ').filter(|word| !word.is_empty()).count();
    if !begins_there || words.starts_with(' ') || count < 3 {
        return None;
    }
    let (kept, moved) = above.trim_end().rsplit_once(' ')?;
    if moved.contains('\x1b') {
        return None;
    }
    Some((kept.trim_end().to_owned(), format!("{}{moved} {word}", " ".repeat(indent))))
}

/// Removes colour codes.
fn plain(line: &str) -> String {
    anstream::adapter::strip_str(line).to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn paragraphs_flow_and_examples_stay() {
        let text = "Examples:\n  quorate a    one\n  quorate b\n\nFirst line\nand the second.\n\nLast.";
        assert_eq!(lay_out(text), "Examples:\n  quorate a    one\n  quorate b\n\nFirst line and the second.\n\nLast.");
    }

    #[test]
    fn a_long_description_moves_below_its_example() {
        let wide = format!("  quorate a{}near", " ".repeat(80));
        assert_eq!(examples(&[&wide, "  quorate bb"]), "  quorate a   near\n  quorate bb");
        let long = "x".repeat(70);
        assert_eq!(examples(&[&format!("  quorate a   {long}")]), format!("  quorate a\n      {long}"));
    }

    #[test]
    fn a_command_that_is_too_wide_can_still_be_pasted() {
        let one = "x".repeat(35);
        let two = "y".repeat(35);
        let more = "z".repeat(10);
        assert_eq!(
            examples(&[&format!("  quorate a {one} {two} {more}")]),
            format!("  quorate a {one} \\\n    {two} {more}")
        );
        assert_eq!(
            examples(&[&format!("  quorate a {one} {more} --to {more}{more} --yes")]),
            format!("  quorate a {one} {more} \\\n    --to {more}{more} --yes")
        );
        assert_eq!(
            examples(&[&format!("  quorate a '{one} {two}' b   why")]),
            format!("  quorate a \\\n    '{one} {two}' \\\n    b\n      why")
        );
    }

    #[test]
    fn a_line_with_one_word_takes_a_word_from_the_previous_line() {
        for (text, expected) in [
            ("one two three\nfour", "one two\nthree four"),
            ("one two\nfour", "one two\nfour"),
            ("      --flag  one two three\n              four", "      --flag  one two\n              three four"),
            ("  one two three\n  four", "  one two three\n  four"),
            ("one two three\n\nfour", "one two three\n\nfour"),
            ("one two three\nfour five", "one two three\nfour five"),
        ] {
            assert_eq!(rewrap_single_word_lines(text), expected);
        }
    }

    fn all(command: Command, found: &mut Vec<Command>) {
        for sub in command.get_subcommands() {
            all(sub.clone(), found);
        }
        found.push(command);
    }

    #[test]
    fn every_help_fits_into_80_columns() {
        let mut found = Vec::new();
        let mut whole = laid_out(Cli::command()).max_term_width(0).term_width(COLUMNS);
        whole.build();
        all(whole, &mut found);
        for command in found {
            let name = command.get_bin_name().unwrap_or_default().to_owned();
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let text =
                plain(&rewrap_single_word_lines(&command.term_width(COLUMNS).render_long_help().ansi().to_string()));
            for line in text.lines() {
                assert!(line.starts_with("Usage: ") || line.chars().count() <= COLUMNS, "{name}: {line:?}");
            }
            // Clap wraps wider lines in the middle of a command.
            for line in after.lines().filter(|line| line.starts_with("  ")) {
                assert!(line.chars().count() <= COLUMNS, "{name}: {line:?}");
            }
            let lines: Vec<&str> = text.lines().collect();
            for pair in lines.windows(2) {
                assert_eq!(share(pair[0], pair[1]), None, "{name}");
            }
        }
    }
}
