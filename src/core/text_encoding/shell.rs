//! Formats the commands that messages suggest, so that a POSIX shell reads the words that were meant, and the command
//! goes to the store that the message is about.

use std::fmt::{self, Display};
use std::path::Path;

/// Writes `text` so that a shell reads it as one word.
pub fn shell_word(text: &str) -> String {
    // A shell takes `#` for a comment only at the beginning of a word, and zsh does the same with `=` for a program.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-./:+@%,=#".contains(&byte);
    if !text.is_empty() && !text.starts_with(['#', '=']) && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A `quorate` command for a person to paste.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct ShellCommand {
    words: String,
    store: Option<String>,
}

impl ShellCommand {
    /// Begins with the fixed words after `quorate`, such as `schema write`.
    pub fn new(words: &'static str) -> Self {
        Self { words: words.to_owned(), store: None }
    }

    /// Adds one word.
    pub fn arg(self, word: impl Display) -> Self {
        Self { words: format!("{} {}", self.words, shell_word(&word.to_string())), ..self }
    }

    /// Adds a path, in a form that is not taken for an option. `-` stays standard input.
    pub fn path(self, path: &Path) -> Self {
        let path = path.display().to_string();
        if path.starts_with('-') && path != "-" { self.arg(format_args!("./{path}")) } else { self.arg(path) }
    }

    /// Names the store, if there is one to name.
    pub fn store(self, store: Option<impl Display>) -> Self {
        Self { store: store.map(|store| store.to_string()), ..self }
    }
}

impl Display for ShellCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorate {}", self.words)?;
        self.store.iter().try_for_each(|store| write!(f, " --store {}", shell_word(store)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_words_that_were_meant() {
        let words =
            ["user:auth0|123", "user:*", "it's", "a b", "$HOME", "`id`", "#a", "a:1#b@c:2", "~", "", "a\\", "é;"];
        let command = words.iter().fold(ShellCommand::new("check"), ShellCommand::arg).store(Some("acme"));
        let script = format!("quorate() {{ printf '%s\\n' \"$@\"; }}; {}", command.path(Path::new("-x y")));
        let read = std::process::Command::new("sh").args(["-c", &script]).output().expect("a shell");
        let expected = [&["check"][..], &words, &["./-x y", "--store", "acme"]].concat();
        assert_eq!(String::from_utf8_lossy(&read.stdout).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn plain_words_have_no_quotes() {
        let command = ShellCommand::new("relationship touch").arg("doc:1#viewer@user:ann").store(None::<&str>);
        assert_eq!(command.to_string(), "quorate relationship touch doc:1#viewer@user:ann");
    }
}
