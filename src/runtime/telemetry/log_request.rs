//! Adds the method and the id of the current request to a log line, as if the line were logged in a span `request`.
//!
//! Most requests log nothing, and a real span would format its fields for each of them.

use std::fmt;

use serde_json::json;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

use super::LineFormat;
use crate::request_attributes::current_request;

pub(super) struct WithRequest<F> {
    /// Writes the line without the request.
    pub(super) inner: F,
    pub(super) format: LineFormat,
}

impl<S, N, F> FormatEvent<S, N> for WithRequest<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let Some(request) = current_request() else { return self.inner.format_event(context, writer, event) };
        let (method, id) = (request.path.path(), request.id.to_str().unwrap_or_default());
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        match self.format {
            // Spans follow the level.
            LineFormat::Text => {
                let level = line.find(event.metadata().level().as_str()).unwrap_or_default();
                let after_level = line[level..].find(' ').map_or(0, |space| level + space + 1);
                line.insert_str(after_level, &format!("request{{method={method:?} id={id:?}}}: "));
            }
            // A line in a real span has these keys already.
            LineFormat::Json if context.lookup_current().is_some() => {}
            LineFormat::Json => {
                let span = json!({ "id": id, "method": method, "name": "request" });
                let end = line.rfind('}').unwrap_or_default();
                line.insert_str(end, &format!(r#","span":{span},"spans":[{span}]"#));
            }
        }
        writer.write_str(&line)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tonic::codegen::http::HeaderValue;
    use tracing_subscriber::Layer as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;
    use crate::request_attributes::{RequestName, with_notes};

    const METHOD: &str = "/a.B/C";
    const ID: &str = r#"it's"1""#;

    /// The lines that `log` writes, without their times.
    fn lines(format: LineFormat, log: impl FnOnce()) -> String {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let writer = file.reopen().expect("it is there");
        let layer = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_writer(writer);
        let layer = match format {
            LineFormat::Text => layer.map_event_format(|inner| WithRequest { inner, format }).boxed(),
            LineFormat::Json => {
                layer.json().flatten_event(true).map_event_format(|inner| WithRequest { inner, format }).boxed()
            }
        };
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), log);
        std::fs::read_to_string(file.path()).expect("text")
    }

    #[test]
    fn a_line_of_a_request_looks_as_in_a_span() {
        let log = || {
            tracing::info!(text = "INFO }", "a message");
            tracing::error!("another");
        };
        for format in [LineFormat::Text, LineFormat::Json] {
            let in_span = lines(format, || tracing::info_span!("request", method = METHOD, id = ID).in_scope(log));
            let name = RequestName { path: METHOD.parse().expect("a path"), id: HeaderValue::from_static(ID) };
            let noted = lines(format, || {
                with_notes(Some(name), async { log() }).now_or_never().expect("it does not wait");
            });
            assert!(noted.contains(METHOD), "{noted}");
            assert_eq!(noted, in_span);
            assert!(!lines(format, log).contains(METHOD));
        }
    }
}
