//! A client connection to a PostgreSQL server. Implements the wire protocol (version 3), as far as replication and
//! plain queries need it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_io::{Resolver, client_config};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::address::{Address, Host};
use super::error::PostgresError;
use super::quoting::identifier;
use super::scram;
use super::scram::Scram;
use crate::tls::{CA_HINT, TlsMode};

/// What the server calls our connections.
pub(super) const APPLICATION_NAME: &str = "quorate";
/// PostgreSQL's own limit of a message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of one read, and of the buffer kept between messages.
const READ_BYTES: usize = 128 << 10;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is logged in.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    address: String,
    read: Vec<u8>,
    /// How many bytes of `read` were returned as messages.
    taken: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) tag: u8,
    pub(super) body: Vec<u8>,
}

/// The values of a row as text.
pub(super) type Row = Vec<Option<String>>;

impl Connection {
    /// Connects to `address`, as a replication connection if `replicates`.
    pub(super) async fn open(address: &Address, replicates: bool) -> Result<Self, PostgresError> {
        let name = address.to_string();
        let made = tokio::time::timeout(CONNECT_TIMEOUT, stream(address)).await;
        let made = made.unwrap_or_else(|_| Err(ConnectError::Io(io::ErrorKind::TimedOut.into())));
        let stream = made.map_err(|trouble| match trouble {
            ConnectError::Io(error) => PostgresError::Connection { address: name.clone(), error },
            ConnectError::Setup(text) => PostgresError::Setup(text),
        })?;
        let mut connection = Self { stream, address: name, read: Vec::new(), taken: 0 };
        let login = connection.log_in(address, replicates);
        match tokio::time::timeout(CONNECT_TIMEOUT, login).await {
            Ok(done) => done.map_err(|error| match error {
                PostgresError::Refused { code, message, .. } if lacks_replication(&code, &message) => {
                    let hint = format!("run as an administrator: ALTER ROLE {} REPLICATION", identifier(&address.user));
                    PostgresError::Refused { code, message, hint }
                }
                error => error,
            })?,
            Err(_) => return Err(connection.broken(io::ErrorKind::TimedOut.into())),
        }
        Ok(connection)
    }

    fn broken(&self, error: io::Error) -> PostgresError {
        PostgresError::Connection { address: self.address.clone(), error }
    }

    async fn log_in(&mut self, address: &Address, replicates: bool) -> Result<(), PostgresError> {
        // Fixes the text format of values, whatever the defaults of server, database or user are.
        let mut parameters = vec![
            ("user", address.user.as_str()),
            ("database", &address.database),
            ("application_name", APPLICATION_NAME),
            ("client_encoding", "UTF8"),
            ("DateStyle", "ISO"),
            ("IntervalStyle", "postgres"),
            ("TimeZone", "UTC"),
            ("statement_timeout", "0"),
        ];
        if replicates {
            parameters.push(("replication", "database"));
        }
        let mut body = 196_608_u32.to_be_bytes().to_vec();
        for text in parameters.iter().flat_map(|(name, value)| [name, value]) {
            body.extend_from_slice(text.as_bytes());
            body.push(0);
        }
        body.push(0);
        let mut start = length(body.len() + 4).to_vec();
        start.extend_from_slice(&body);
        self.write(&start).await?;

        let is_private = !matches!((&address.tls, &address.host), (TlsMode::Off, Host::Name(_)));
        let password = || {
            let missing = "the server wants a password: put it into PGPASSWORD or a file for --password-file";
            address.password.as_deref().ok_or_else(|| PostgresError::Setup(missing.to_owned()))
        };
        loop {
            let Message { tag, body } = self.message().await?;
            match tag {
                b'R' => match code(&body)? {
                    (0, _) => {}
                    (3, _) if is_private => self.send(b'p', &terminated(password()?)).await?,
                    (10, offered)
                        if offered.split(|byte| *byte == 0).any(|name| name == scram::MECHANISM.as_bytes()) =>
                    {
                        self.prove(password()?).await?;
                    }
                    (kind, _) => return Err(PostgresError::Setup(unknown_login(kind, &address.user))),
                },
                b'Z' => return Ok(()),
                _ => {}
            }
        }
    }

    async fn prove(&mut self, password: &str) -> Result<(), PostgresError> {
        let scram = Scram::new();
        let first = scram.first();
        let mut body = terminated(scram::MECHANISM);
        body.extend_from_slice(&length(first.len()));
        body.extend_from_slice(first.as_bytes());
        self.send(b'p', &body).await?;
        let challenge = self.challenge(11).await?;
        let (answer, expected) = scram.answer(password, &challenge).map_err(PostgresError::Protocol)?;
        self.send(b'p', answer.as_bytes()).await?;
        let last = self.challenge(12).await?;
        if expected.is_proved_by(&last) {
            return Ok(());
        }
        Err(PostgresError::Setup("the server does not know the password: it may not be the intended server".to_owned()))
    }

    async fn challenge(&mut self, wanted: u32) -> Result<String, PostgresError> {
        let Message { tag, body } = self.message().await?;
        match (tag, code(&body)?) {
            (b'R', (found, text)) if found == wanted => Ok(String::from_utf8_lossy(text).into_owned()),
            _ => Err(PostgresError::Protocol("it aborts the login")),
        }
    }

    /// The next message. Skips notices, and returns errors as errors. Nothing is lost if the future is dropped.
    pub(super) async fn message(&mut self) -> Result<Message, PostgresError> {
        loop {
            while let Some(message) = self.complete()? {
                match message.tag {
                    b'E' => return Err(refused(&message.body)),
                    b'N' | b'S' | b'K' => {}
                    _ => return Ok(message),
                }
            }
            self.read.drain(..self.taken);
            self.taken = 0;
            self.read.reserve(READ_BYTES);
            match self.stream.read_buf(&mut self.read).await {
                Ok(0) => return Err(self.broken(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) => return Err(self.broken(error)),
            }
        }
    }

    /// The next message in the buffer, if it has arrived completely.
    fn complete(&mut self) -> Result<Option<Message>, PostgresError> {
        let rest = &self.read[self.taken..];
        let [tag, a, b, c, d, after @ ..] = rest else { return Ok(None) };
        let bytes = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        if !(4..=MAX_MESSAGE_BYTES).contains(&bytes) {
            return Err(PostgresError::Protocol("a message has an impossible length"));
        }
        let Some(body) = after.get(..bytes - 4) else { return Ok(None) };
        let message = Message { tag: *tag, body: body.to_vec() };
        self.taken += 1 + bytes;
        Ok(Some(message))
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), PostgresError> {
        let written = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        written.await.map_err(|error| self.broken(error))
    }

    pub(super) async fn send(&mut self, tag: u8, body: &[u8]) -> Result<(), PostgresError> {
        let mut message = vec![tag];
        message.extend_from_slice(&length(body.len() + 4));
        message.extend_from_slice(body);
        self.write(&message).await
    }

    /// Begins a query. [`Self::row`] returns its rows.
    pub(super) async fn ask(&mut self, sql: &str) -> Result<(), PostgresError> {
        self.send(b'Q', &terminated(sql)).await
    }

    /// The next row of the query; `None` at its end.
    pub(super) async fn row(&mut self) -> Result<Option<Row>, PostgresError> {
        loop {
            let message = match self.message().await {
                Ok(message) => message,
                // After an error, the server still reports that it is ready.
                Err(error @ PostgresError::Refused { .. }) => {
                    while self.message().await?.tag != b'Z' {}
                    return Err(error);
                }
                Err(error) => return Err(error),
            };
            match message.tag {
                b'D' => return row(&message.body).map(Some),
                b'Z' => return Ok(None),
                _ => {}
            }
        }
    }

    /// All rows of a query that has few rows.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>, PostgresError> {
        self.ask(sql).await?;
        let mut rows = Vec::new();
        while let Some(row) = self.row().await? {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Lifts the limits that the server's or the user's settings put on the time of a transaction: reading a large table
    /// takes long. Each version of the server has other ones.
    pub(super) async fn disable_timeouts(&mut self) -> Result<(), PostgresError> {
        let sql = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('transaction_timeout', \
                   'idle_in_transaction_session_timeout', 'idle_session_timeout')";
        self.query(sql).await.map(drop)
    }

    /// Ends the session, if the server still responds.
    pub(super) async fn close(mut self) {
        let goodbye = async {
            let _ = self.send(b'X', &[]).await;
            let _ = self.stream.shutdown().await;
        };
        let _ = tokio::time::timeout(Duration::from_secs(1), goodbye).await;
    }
}

enum ConnectError {
    Io(io::Error),
    Setup(String),
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

async fn stream(address: &Address) -> Result<Box<dyn Stream>, ConnectError> {
    let name = match &address.host {
        Host::Directory(directory) => {
            let socket = directory.join(format!(".s.PGSQL.{}", address.port));
            return Ok(Box::new(UnixStream::connect(socket).await?));
        }
        Host::Name(name) => name,
    };
    let mut tcp = TcpStream::connect(&*Resolver::shared().resolve(name, address.port).await?).await?;
    tcp.set_nodelay(true)?;
    let TlsMode::Verified { ca, client } = &address.tls else { return Ok(Box::new(tcp)) };
    tcp.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).await?;
    if tcp.read_u8().await? != b'S' {
        let text = format!("{name} has no TLS; on a trusted network, write sslmode=disable in the address");
        return Err(ConnectError::Setup(text));
    }
    let client = client.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
    let config =
        client_config(ca.as_deref(), client, CA_HINT).map_err(|error| ConnectError::Setup(error.to_string()))?;
    let server = ServerName::try_from(name.clone())
        .map_err(|_| ConnectError::Setup(format!("{name:?} is not the name of a host")))?;
    Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(server, tcp).await?))
}

/// Whether the server refuses a replication connection since the user has not the right to it.
fn lacks_replication(code: &str, message: &str) -> bool {
    code == "42501" && message.to_lowercase().replace(' ', "").contains("walsender")
}

/// Why the requested login method is refused, and what to do.
fn unknown_login(kind: u32, user: &str) -> String {
    match kind {
        // With MD5, anybody who can read the server's table of users could log in with the stored hash.
        5 => format!(
            "the password of {user} is stored as MD5, which is not safe; run: SET password_encryption = 'scram-sha-256'; \
             ALTER ROLE {} PASSWORD '…'",
            identifier(user)
        ),
        3 => "the server wants the password in plain text, which needs TLS".to_owned(),
        _ => format!(
            "the server wants a login of kind {kind}; allow scram-sha-256 or cert for {user} in its pg_hba.conf"
        ),
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("what is sent is short").to_be_bytes()
}

fn terminated(text: &str) -> Vec<u8> {
    let mut bytes = text.replace('\0', "").into_bytes();
    bytes.push(0);
    bytes
}

fn code(body: &[u8]) -> Result<(u32, &[u8]), PostgresError> {
    let (code, rest) = body.split_first_chunk().ok_or(PostgresError::Protocol("a message is too short"))?;
    Ok((u32::from_be_bytes(*code), rest))
}

fn refused(body: &[u8]) -> PostgresError {
    let field = |wanted: u8| {
        let found = body.split(|byte| *byte == 0).find(|field| field.first() == Some(&wanted));
        found.map(|field| String::from_utf8_lossy(&field[1..]).into_owned()).unwrap_or_default()
    };
    let mut message = field(b'M');
    let detail = field(b'D');
    if !detail.is_empty() {
        message = format!("{message}: {}", detail.trim_end_matches('.'));
    }
    PostgresError::Refused { code: field(b'C'), message, hint: field(b'H') }
}

fn row(body: &[u8]) -> Result<Row, PostgresError> {
    let short = PostgresError::Protocol("a row is cut off");
    let Some((count, mut rest)) = body.split_first_chunk() else { return Err(short) };
    let mut values = Vec::new();
    for _ in 0..u16::from_be_bytes(*count) {
        let Some((bytes, after)) = rest.split_first_chunk() else { return Err(short) };
        let Ok(bytes) = usize::try_from(i32::from_be_bytes(*bytes)) else {
            values.push(None);
            rest = after;
            continue;
        };
        let Some((value, after)) = after.split_at_checked(bytes) else { return Err(short) };
        values.push(Some(String::from_utf8_lossy(value).into_owned()));
        rest = after;
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_rows_and_errors_are_decoded_and_truncated_rows_are_refused() {
        let whole = [0, 3, 0, 0, 0, 1, b'a', 255, 255, 255, 255, 0, 0, 0, 0];
        assert_eq!(row(&whole).expect("valid"), [Some("a".to_owned()), None, Some(String::new())]);
        for end in 0..whole.len() {
            assert!(row(&whole[..end]).is_err(), "{end}");
        }
        let error = refused(b"SERROR\0C55006\0Mslot is active\0Hwait\0\0");
        assert!(error.is("55006") && error.is_transient());
        assert_eq!(error.to_string(), "slot is active; wait (SQLSTATE 55006)");
        let error = refused(b"C22023\0Mcannot add it\0DThis is unlogged.\0\0");
        assert_eq!(error.to_string(), "cannot add it: This is unlogged (SQLSTATE 22023)");
        assert!(!refused(b"").is_transient());
    }

    #[tokio::test]
    async fn a_refused_login_method_is_reported_with_a_remedy() {
        for (kind, text) in
            [(5, "SET password_encryption = 'scram-sha-256'; ALTER ROLE \"ada\""), (3, "TLS"), (7, "kind 7")]
        {
            let (client, mut server) = tokio::io::duplex(1_000);
            let mut connection =
                Connection { stream: Box::new(client), address: String::new(), read: Vec::new(), taken: 0 };
            let asked = [b"R\0\0\0\x0c\0\0\0".as_slice(), &[kind], b"salt"].concat();
            server.write_all(&asked).await.expect("there is room");
            let address = Address::parse("postgresql://ada@10.0.0.1/crm?sslmode=disable").expect("valid");
            let address = address.with_password(Some("secret".to_owned()));
            let error = connection.log_in(&address, false).await.expect_err("it is not made").to_string();
            assert!(error.contains(text) && !error.contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn messages_arrive_in_any_pieces() {
        let (client, mut server) = tokio::io::duplex(3);
        let mut connection =
            Connection { stream: Box::new(client), address: String::new(), read: Vec::new(), taken: 0 };
        let sent = b"N\0\0\0\x05xD\0\0\0\x06\0\0Z\0\0\0\x05IA\0\0\0\x03";
        let sending = tokio::spawn(async move { server.write_all(sent).await });
        assert_eq!(connection.message().await.expect("whole"), Message { tag: b'D', body: vec![0, 0] });
        assert_eq!(connection.message().await.expect("whole"), Message { tag: b'Z', body: vec![b'I'] });
        assert!(matches!(connection.message().await, Err(PostgresError::Protocol(_))), "a length below its own");
        sending.await.expect("no panic").expect("all was read");
    }
}
