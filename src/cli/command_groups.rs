//! The list of commands in `quorate --help`, grouped by task. Clap itself has only one heading for all of them.

use std::fmt::Write as _;

use clap::Command;

/// The everyday tasks come first.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Try and test", &["dev", "validate", "serve-testing"]),
    ("Work with permissions", &["schema", "relationship", "permission", "subject", "store", "watch"]),
    ("Connect other systems", &["connect", "edge", "migrate"]),
    ("Run a cluster", &["serve", "cluster", "health", "key", "floor", "audit"]),
    ("Back up and recover", &["backup", "restore", "recover"]),
    ("Tools", &["bench", "zookie", "completions"]),
];

/// Returns the whole command line with a help that lists its commands by task.
pub(super) fn grouped(command: Command) -> Command {
    let (header, literal) = (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut list = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(list, "{header}{heading}:{header:#}");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{:width$}{literal:#}  {about}", sub.get_name());
        }
        list.push('\n');
    }
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn the_help_lists_every_command_once_within_80_columns() {
        let help = grouped(Cli::command()).max_term_width(0).term_width(80).render_long_help().to_string();
        assert!(help.contains("or out to other systems"), "`connect` also exports: {help}");
        for sub in Cli::command().get_subcommands() {
            let lines = help.lines().filter(|line| line.starts_with(&format!("  {} ", sub.get_name())));
            let widths: Vec<usize> = lines.map(|line| line.chars().count()).collect();
            assert_eq!(widths.len(), usize::from(!sub.is_hide_set()), "{}: see GROUPS", sub.get_name());
            assert!(widths.iter().all(|width| *width <= 80), "{}: shorten its description", sub.get_name());
        }
    }
}
