//! Runs PostgreSQL statements with parameters, by the extended protocol: the value of a parameter never becomes part of
//! the SQL.

use super::connection::{Connection, Row};
use super::error::PostgresError;

/// The values of one run, as text; `None` is NULL.
pub(crate) type Values = Vec<Option<String>>;

/// The number of runs that are sent before their responses are read. Their responses fit into the network buffers.
const PIPELINE_DEPTH: usize = 200;
/// The most bytes that are sent to a server which may not read them, since it waits for a lock. With more, its receive window
/// could fill up, which the TCP user timeout takes for a vanished peer.
const MAX_UNREAD_BYTES: usize = 32 << 10;
/// The bytes of the messages of a run, apart from its values.
const RUN_BYTES: usize = 23;

impl Connection {
    /// Runs `sql` with each of `runs`, in order, and returns all rows. Several runs are atomic only in a transaction.
    pub(super) async fn run(&mut self, sql: &str, runs: &[Values]) -> Result<Vec<Row>, PostgresError> {
        let mut rows = Vec::new();
        let mut rest = runs;
        while !rest.is_empty() {
            let fitting = fitting_runs(rest);
            if fitting == 0 {
                // Parsing takes the locks of the tables. After that, the server reads all of one run before it waits again.
                self.validate_sql(sql).await?;
            }
            let (runs, later) = rest.split_at(fitting.max(1));
            rest = later;
            let mut messages = Messages::default();
            messages.parse(sql);
            runs.iter().for_each(|values| messages.execute(values));
            messages.put(b'S', |_| {});
            self.write(&messages.0).await?;
            while let Some(row) = self.row().await? {
                rows.push(row);
            }
        }
        Ok(rows)
    }

    /// Lets the server parse `sql` without running it.
    pub(super) async fn validate_sql(&mut self, sql: &str) -> Result<(), PostgresError> {
        let mut messages = Messages::default();
        messages.parse(sql);
        messages.put(b'S', |_| {});
        self.write(&messages.0).await?;
        while self.row().await?.is_some() {}
        Ok(())
    }
}

/// How many of the first `runs` may be sent at once.
fn fitting_runs(runs: &[Values]) -> usize {
    let mut bytes = 0;
    let fits = |values: &&Values| {
        bytes += RUN_BYTES + values.iter().map(|value| 4 + value.as_ref().map_or(0, String::len)).sum::<usize>();
        bytes <= MAX_UNREAD_BYTES
    };
    runs.iter().take(PIPELINE_DEPTH).take_while(fits).count()
}

/// A sequence of messages to the server.
#[derive(Default)]
struct Messages(Vec<u8>);

impl Messages {
    fn put(&mut self, tag: u8, body: impl FnOnce(&mut Vec<u8>)) {
        self.0.push(tag);
        let begin = self.0.len();
        self.0.extend_from_slice(&[0; 4]);
        body(&mut self.0);
        let bytes = u32::try_from(self.0.len() - begin).expect("what is sent is bounded");
        self.0[begin..begin + 4].copy_from_slice(&bytes.to_be_bytes());
    }

    /// Replaces the unnamed statement. The server infers the types of its parameters.
    fn parse(&mut self, sql: &str) {
        self.put(b'P', |body| {
            body.push(0);
            body.extend(sql.bytes().filter(|byte| *byte != 0));
            body.extend_from_slice(&[0, 0, 0]);
        });
    }

    fn execute(&mut self, values: &[Option<String>]) {
        self.put(b'B', |body| {
            // Unnamed portal and statement, and all values as text.
            body.extend_from_slice(&[0, 0, 0, 0]);
            let count = u16::try_from(values.len()).expect("a statement has few parameters");
            body.extend_from_slice(&count.to_be_bytes());
            for value in values {
                let bytes = value.as_ref().map_or(-1, |value| i32::try_from(value.len()).expect("values are bounded"));
                body.extend_from_slice(&bytes.to_be_bytes());
                body.extend_from_slice(value.as_deref().unwrap_or_default().as_bytes());
            }
            body.extend_from_slice(&[0, 0]);
        });
        // No limit of rows.
        self.put(b'E', |body| body.extend_from_slice(&[0, 0, 0, 0, 0]));
    }
}

/// Many values as one parameter of an array type.
pub(crate) fn array<'v>(values: impl IntoIterator<Item = Option<&'v str>>) -> Option<String> {
    let mut text = String::from("{");
    for (at, value) in values.into_iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        let Some(value) = value else {
            text.push_str("NULL");
            continue;
        };
        text.push('"');
        for character in value.chars() {
            if matches!(character, '"' | '\\') {
                text.push('\\');
            }
            text.push(character);
        }
        text.push('"');
    }
    text.push('}');
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_holds_any_text() {
        let values = [Some("a"), None, Some(""), Some("a\"b\\c,{}"), Some("NULL")];
        assert_eq!(array(values).as_deref(), Some(r#"{"a",NULL,"","a\"b\\c,{}","NULL"}"#));
        assert_eq!(array([]).as_deref(), Some("{}"));
    }

    #[test]
    fn runs_are_pipelined_only_as_far_as_a_waiting_server_can_buffer_them() {
        let runs = |bytes: &[usize]| bytes.iter().map(|bytes| vec![Some("x".repeat(*bytes))]).collect::<Vec<Values>>();
        assert_eq!(fitting_runs(&runs(&[10; 300])), PIPELINE_DEPTH);
        assert_eq!(fitting_runs(&runs(&[10_000; 5])), 3);
        assert_eq!(fitting_runs(&runs(&[10, 100_000, 10])), 1);
        assert_eq!(fitting_runs(&runs(&[100_000, 10])), 0);
    }

    #[test]
    fn bind_messages_encode_value_lengths_and_nulls() {
        let mut messages = Messages::default();
        messages.execute(&[Some("ab".to_owned()), None]);
        let bind = b"B\0\0\0\x16\0\0\0\0\0\x02\0\0\0\x02ab\xff\xff\xff\xff\0\0";
        let execute = b"E\0\0\0\x09\0\0\0\0\0";
        assert_eq!(messages.0, [&bind[..], execute].concat());
    }
}
