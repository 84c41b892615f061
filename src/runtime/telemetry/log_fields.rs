//! The fields of log lines in text. Each request has a span, whose fields are formatted even if it logs nothing, so most
//! texts are written directly. The result is the same as that of the library.

use std::fmt;

use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::format::{DefaultFields, DefaultVisitor, FormatFields, Writer};

/// Formats fields like [`DefaultFields`].
#[derive(Debug, Clone, Copy)]
pub(super) struct TextFields;

impl<'writer> FormatFields<'writer> for TextFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        // Colours are only for terminals.
        if writer.has_ansi_escapes() {
            return DefaultFields::new().format_fields(writer, fields);
        }
        let mut line = FieldWriter { writer, is_empty: true, result: Ok(()) };
        fields.record(&mut line);
        line.result
    }
}

struct FieldWriter<'writer> {
    writer: Writer<'writer>,
    is_empty: bool,
    result: fmt::Result,
}

impl FieldWriter<'_> {
    /// Writes `name="text"`, for a text that needs no escapes.
    fn write_plain(&mut self, name: &str, text: &str) -> fmt::Result {
        if !self.is_empty {
            self.writer.write_str(" ")?;
        }
        self.is_empty = false;
        self.writer.write_str(name)?;
        self.writer.write_str("=\"")?;
        self.writer.write_str(text)?;
        self.writer.write_str("\"")
    }

    /// Lets the library write a field.
    fn write_usual(&mut self, field: &Field, record: impl FnOnce(&mut DefaultVisitor<'_>)) {
        if self.result.is_err() {
            return;
        }
        let mut visitor = DefaultVisitor::new(self.writer.by_ref(), self.is_empty);
        record(&mut visitor);
        self.result = visitor.finish();
        // The library leaves out fields with such names.
        self.is_empty &= field.name().starts_with("log.");
    }
}

impl Visit for FieldWriter<'_> {
    fn record_str(&mut self, field: &Field, text: &str) {
        let name = field.name();
        let is_special = name == "message" || name.starts_with("log.") || name.starts_with("r#");
        let is_plain = text.bytes().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\'));
        if is_special || !is_plain {
            self.write_usual(field, |visitor| visitor.record_str(field, text));
        } else if self.result.is_ok() {
            self.result = self.write_plain(name, text);
        }
    }

    fn record_error(&mut self, field: &Field, error: &(dyn std::error::Error + 'static)) {
        self.write_usual(field, |visitor| visitor.record_error(field, error));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.write_usual(field, |visitor| visitor.record_debug(field, value));
    }
}

#[cfg(test)]
mod tests {
    use tracing::level_filters::LevelFilter;
    use tracing_subscriber::Layer as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    /// The log lines with fields in this format.
    fn lines<N>(fields: N) -> String
    where
        N: for<'writer> FormatFields<'writer> + Send + Sync + 'static,
    {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let writer = file.reopen().expect("it is there");
        let layer = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_writer(writer);
        let layer = layer.fmt_fields(fields).with_filter(LevelFilter::INFO);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let error = std::io::Error::other(std::io::Error::other("the cause"));
            let error: &(dyn std::error::Error + 'static) = &error;
            let span = tracing::info_span!("request", method = "/a.B/C", id = "it's 1", empty = "", number = 7);
            span.in_scope(|| {
                tracing::info!(text = "plain", quoted = "a \"b\" \\ c", "a message");
                tracing::info!(control = "\u{1b}[1m\n", other = "ü", truth = true, error, "number {}", 2);
                tracing::info!(first = "1", second = ?Some("2"), third = %3);
            });
        });
        std::fs::read_to_string(file.path()).expect("text")
    }

    #[test]
    fn fields_look_as_the_library_writes_them() {
        let ours = lines(TextFields);
        assert!(ours.contains(r#"request{method="/a.B/C" id="it's 1" empty="" number=7}"#), "{ours}");
        assert_eq!(ours, lines(DefaultFields::new()));
    }
}
