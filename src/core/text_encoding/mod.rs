//! Text for and from people: decodes text files, explains characters that are invisible or look like others, and quotes text
//! for a shell. This module does not interpret the text.

mod excerpt;
mod file;
mod printable;
mod reader;
mod shell;
#[cfg(test)]
mod tests;

pub use excerpt::{abridge, ellipsize, excerpt, line_and_column};
pub use file::{from_file, read_within_limit};
pub use printable::{escape_name, is_unprintable, look_alike, printable, printable_lines, unescape_name};
pub use reader::{EncodingError, TextReader};
pub use shell::{ShellCommand, shell_word};
