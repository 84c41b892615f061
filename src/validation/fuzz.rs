//! Fuzz tests that parse arbitrary text as a validation file: it must be read or refused.

use std::path::Path;

use crate::sections;
use crate::validation_file::ValidationFile;

/// The line of every problem is inside the file.
#[test]
fn a_validation_file_is_read_or_refused() {
    bolero::check!().for_each(|bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        if let Err(problem) = ValidationFile::parse(&text) {
            let lines = text.split(['\n', '\r']).count() + 1;
            assert!(problem.line.is_none_or(|line| (1..=lines).contains(&line)), "{problem:?}");
        }
        // It must not panic either.
        let _ = sections(Path::new("a.yaml"), &text);
    });
}
