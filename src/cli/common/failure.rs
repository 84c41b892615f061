//! How a command ends: the exit codes, and the message (sometimes with a hint) that a person gets after a failure.

use std::process::ExitCode;

use quorate_core::model::StoreRef;
use quorate_core::text_encoding::{ShellCommand, look_alike, printable, printable_lines};
use serde_json::{Value, json};

/// The exit codes, as the help documents them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Done; for a check: allowed.
    Done,
    /// The server or the operation failed.
    Failed,
    /// The command line or the configuration is wrong.
    Usage,
    /// The check was answered: denied, or conditional.
    Denied,
    /// No node answered, and that is the result of the command.
    Unreachable,
    /// A write may or may not have taken effect.
    Unknown,
    /// A token is not a zookie.
    NotAZookie,
    DamagedZookie,
    /// A zookie was made by a newer version.
    NewerZookie,
    /// A zookie is of another cluster than the one that it was compared with.
    ForeignZookie,
    /// An undo has left access, or has held back a change that would grant new access.
    Incomplete,
    /// Ctrl-C ended the command before it was done.
    Interrupted,
    /// A service manager, or `kill`, ended the command before it was done.
    Terminated,
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage | Self::Unreachable => 2,
            Self::Denied => 3,
            Self::Unknown => 4,
            Self::NotAZookie => 5,
            Self::DamagedZookie => 6,
            Self::NewerZookie => 7,
            Self::ForeignZookie => 8,
            Self::Incomplete => 9,
            // 128 plus the number of the signal, as shells do.
            Self::Interrupted => 130,
            Self::Terminated => 143,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// Why a command did not do what it was asked to.
#[derive(Debug)]
pub struct Failure {
    exit: Exit,
    message: String,
    hint: Option<Box<str>>,
    /// The command in the hint that is about the user's store, until [`Self::in_store`] has named that store.
    suggested: Option<Box<ShellCommand>>,
    /// The code for programs: the server's reason, if there is one.
    reason: Option<Box<str>>,
    fields: Vec<(&'static str, Value)>,
    /// The name that the schema lacks, until a hint explains the failure better.
    pub(crate) unknown_name: Option<Box<UnknownName>>,
}

/// A type, or a relation or permission of a type, that a node did not find in the schema.
#[derive(Debug)]
pub(crate) struct UnknownName {
    /// The node, if it is known.
    pub(crate) endpoint: Option<String>,
    pub(crate) definition: String,
    pub(crate) member: Option<String>,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            exit: Exit::Failed,
            message: message.into(),
            hint: None,
            suggested: None,
            reason: None,
            fields: Vec::new(),
            unknown_name: None,
        }
    }

    /// The operation failed in a way that has its own exit code.
    pub fn with_exit(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, ..Self::new(message) }
    }

    /// The command line or the configuration is wrong.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::with_exit(Exit::Usage, message)
    }

    /// Adds a hint about what to do.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into().into_boxed_str());
        self.suggested = None;
        self.unknown_name = None;
        self
    }

    /// Adds a hint with a `command` for the store that the user has named.
    pub fn suggest(self, command: ShellCommand, hint: impl FnOnce(&ShellCommand) -> String) -> Self {
        let failure = self.hint(hint(&command));
        Self { suggested: Some(Box::new(command)), ..failure }
    }

    /// Lets the suggested command name `store`.
    pub fn in_store(mut self, store: Option<&StoreRef>) -> Self {
        let (Some(command), Some(hint)) = (self.suggested.take(), &self.hint) else { return self };
        let hint = hint.replacen(&command.to_string(), &command.store(store).to_string(), 1);
        Self { hint: Some(hint.into_boxed_str()), ..self }
    }

    /// Replaces the hint `general`, and keeps any other.
    pub fn replace_hint(self, general: &str, specific: &str) -> Self {
        if self.hint.as_deref() == Some(general) { self.hint(specific) } else { self }
    }

    /// Adds a hint if the message has a character that looks like another one, as word processors and web pages leave
    /// them: the message looks right, too.
    pub fn hint_at_look_alike(self) -> Self {
        match self.message.chars().find_map(look_alike) {
            Some(odd) => self.hint(format!("there is {odd}")),
            None => self,
        }
    }

    /// Adds the code for programs.
    pub fn because(self, reason: impl Into<String>) -> Self {
        Self { reason: Some(reason.into().into_boxed_str()), ..self }
    }

    /// Adds a field to the JSON.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    /// Adds a clause to the end of the message.
    pub fn and(mut self, clause: impl std::fmt::Display) -> Self {
        self.message = format!("{}; {clause}", self.message);
        self
    }

    /// Removes a `claim` from the message that is true of one call, but not of the whole command.
    pub fn without(mut self, claim: &str) -> Self {
        self.message = self.message.replacen(claim, "", 1);
        self
    }

    pub fn exiting(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    /// Removes a location from the front of the message, such as a place in the request, which the user does not see.
    pub fn not_at(self, location: &str) -> Self {
        self.replace_prefix(location, "")
    }

    /// Rewords the front of the message, if that is `old`.
    pub fn replace_prefix(mut self, old: &str, new: &str) -> Self {
        if let Some(rest) = self.message.strip_prefix(old) {
            self.message = format!("{new}{rest}");
        }
        self
    }

    /// Puts the location of the failure in front of the message.
    pub fn at(mut self, location: impl std::fmt::Display) -> Self {
        self.message = format!("{location}: {}", self.message);
        self
    }

    pub fn exit(&self) -> Exit {
        self.exit
    }

    /// The code for programs.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    /// What to do, if that is known.
    pub fn advice(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    /// The message and the hint in one text.
    pub fn whole(&self) -> String {
        self.hint.as_ref().map_or_else(|| self.message.clone(), |hint| format!("{}; {hint}", self.message))
    }

    /// The failure as JSON, which programs read from standard error.
    pub fn json(&self) -> Value {
        let reason = self.reason.as_deref().unwrap_or(match self.exit {
            Exit::Usage => "USAGE",
            Exit::Unknown => "OUTCOME_UNKNOWN",
            Exit::Unreachable => "UNAVAILABLE",
            Exit::NotAZookie => "INVALID_ZOOKIE",
            Exit::DamagedZookie => "DAMAGED_ZOOKIE",
            Exit::NewerZookie => "NEWER_ZOOKIE",
            Exit::ForeignZookie => "FOREIGN_ZOOKIE",
            Exit::Interrupted | Exit::Terminated => "INTERRUPTED",
            Exit::Done | Exit::Failed | Exit::Denied | Exit::Incomplete => "FAILED",
        });
        let mut error =
            json!({ "code": reason, "message": self.message, "hint": self.hint, "exit_code": self.exit.code() });
        for (name, value) in &self.fields {
            error[*name] = value.clone();
        }
        json!({ "error": error })
    }

    /// The failure for a person, on one line; a hint is on the next one.
    pub fn text(&self, coloured: bool) -> String {
        let (red, bold, plain) = if coloured { ("\x1b[1;31m", "\x1b[1m", "\x1b[0m") } else { ("", "", "") };
        // The message may contain text from a server: keep it on one line, and keep control codes out of the terminal.
        let line: String = self.message.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let hint = self.hint.as_ref().map(|hint| format!("\n{bold}hint:{plain} {}", printable_lines(hint)));
        format!("{red}error:{plain} {}{}", printable(&line), hint.unwrap_or_default())
    }
}
