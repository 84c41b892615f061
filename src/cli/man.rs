//! `quorate man`: the manual pages, one for each command, generated from the definition of the command line. For
//! packages.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Command;
use quorate_cli_common::failure::{Exit, Failure};

use super::help_text::laid_out;

const EXAMPLES: &str = "\
Examples:
  quorate man --dir /usr/local/share/man/man1

Writes quorate.1, and quorate-COMMAND.1 for each command.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ManArgs {
    /// Directory to write the pages to, created if it is missing
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

/// Writes the pages of `command`, the whole command line.
pub(super) fn run(args: &ManArgs, command: Command) -> Result<Exit, Failure> {
    let failed = |error| Failure::new(format!("cannot write to {}: {error}", args.dir.display()));
    write_to(&args.dir, command).map_err(failed)?;
    Ok(Exit::Done)
}

fn write_to(dir: &Path, command: Command) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let mut command = laid_out(command).disable_help_subcommand(true);
    command.build();
    write_pages(&command, dir)
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
        write_pages(sub, dir)?;
    }
    let man = clap_mangen::Man::new(command.clone()).source(concat!("quorate ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    man.render(&mut page)?;
    // The text after the options always begins with examples, which have their own heading in manual pages.
    let page = String::from_utf8(page).expect("the command line is defined in UTF-8");
    fs::write(dir.join(man.get_filename()), page.replace(".SH EXTRA\nExamples:\n", ".SH EXAMPLES\n"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn every_command_has_a_page() {
        let directory = tempfile::tempdir().expect("a directory");
        let dir = directory.path().join("man1");
        write_to(&dir, Cli::command()).expect("writable");
        for (page, words) in
            [("quorate", "cluster"), ("quorate-cluster-status", "OLDEST"), ("quorate-recover", "before\\-ID")]
        {
            let text = std::fs::read_to_string(dir.join(format!("{page}.1"))).expect(page);
            assert!(text.contains(words) && text.contains(".SH EXAMPLES\n"), "{page}: {text}");
        }
    }
}
