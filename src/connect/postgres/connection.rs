//! A client connection to a PostgreSQL server. Implements the wire protocol (version 3), as far as replication and
//! plain queries need it.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::address::{Address, ChannelBinding};
use super::error::{INSUFFICIENT_PRIVILEGE, PROTOCOL_VIOLATION, PostgresError};
use super::quoting::identifier;
use super::scram::{self, Scram};
use super::server_choice::{self, Endpoint};
use super::transport::{self, Stream};

/// What the server calls our connections.
pub(super) const APPLICATION_NAME: &str = "quorate";
/// PostgreSQL's own limit of a message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The size of one read, and of the buffer kept between messages.
const READ_BYTES: usize = 128 << 10;

/// Parameters that a pooler refuses at the login.
const DIRECT_ONLY: [(&str, &str); 2] = [("IntervalStyle", "postgres"), ("statement_timeout", "0")];
/// Makes Pgpool-II send a `SELECT` to the primary, and not to a random standby.
const ON_PRIMARY: &str = "/*NO LOAD BALANCE*/ ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Queries,
    /// Queries without parameters, which a replication connection can run too.
    SimpleQueries,
    Replication,
    /// Writing, possibly through a pooler.
    Output,
}

/// A connection that is logged in.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    address: String,
    read: Vec<u8>,
    /// How many bytes of `read` were returned as messages.
    taken: usize,
    /// How long a query waits for its next message.
    pub(super) response_timeout: Option<Duration>,
    /// The server process, according to the login. A pooler makes that number up.
    pub(super) announced_process: Option<u32>,
    pub(super) purpose: Purpose,
    pub(super) endpoint: Endpoint,
    /// The error of the host that would have been chosen, if this server only stands in while that host is down.
    pub(super) stands_in_for: Option<PostgresError>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) tag: u8,
    pub(super) body: Vec<u8>,
}

/// The values of a row as text.
pub(super) type Row = Vec<Option<String>>;

impl Connection {
    fn new(stream: Box<dyn Stream>, address: String) -> Self {
        Self {
            stream,
            address,
            read: Vec::new(),
            taken: 0,
            response_timeout: None,
            announced_process: None,
            purpose: Purpose::Queries,
            endpoint: Endpoint::default(),
            stands_in_for: None,
        }
    }

    /// Connects to `address`, as a replication connection if `replicates`.
    pub(super) async fn open(address: &Address, replicates: bool) -> Result<Self, PostgresError> {
        Self::open_for(address, if replicates { Purpose::Replication } else { Purpose::Queries }).await
    }

    pub(super) async fn open_for(address: &Address, purpose: Purpose) -> Result<Self, PostgresError> {
        let mut opened = server_choice::connect(address, purpose).await;
        if let Err(PostgresError::Refused { code, message, hint }) = &mut opened {
            if lacks_replication(code, message) {
                *hint = format!("run as an administrator: ALTER ROLE {} REPLICATION", identifier(&address.user));
            } else if code == PROTOCOL_VIOLATION {
                *hint = "if this is a pooler such as PgBouncer, connect to the server itself".to_owned();
            }
        }
        opened
    }

    /// The same for short queries, which must not wait long for a lock or for a server that hangs.
    pub(super) async fn open_bounded(address: &Address, replicates: bool) -> Result<Self, PostgresError> {
        let purpose = if replicates { Purpose::Replication } else { Purpose::SimpleQueries };
        let mut connection = Self::open_for(address, purpose).await?;
        connection.disable_timeouts().await?;
        connection.response_timeout = Some(RESPONSE_TIMEOUT);
        // A server process that waits for a lock does not notice that its client has left.
        connection.query("SET lock_timeout = '5s'").await?;
        Ok(connection)
    }

    /// Connects in a way that a pooler accepts, and changes no setting that the pooler's other clients could inherit.
    pub(super) async fn open_for_output(address: &Address) -> Result<Self, PostgresError> {
        Ok(Self { response_timeout: Some(RESPONSE_TIMEOUT), ..server_choice::connect(address, Purpose::Output).await? })
    }

    /// Logs in at one server.
    pub(super) async fn open_at(
        address: &Address,
        endpoint: Endpoint,
        purpose: Purpose,
    ) -> Result<Self, PostgresError> {
        let (stream, certificate) = transport::connect(address, &address.hosts[endpoint.host], endpoint.socket).await?;
        let mut connection = Self { purpose, endpoint, ..Self::new(stream, address.to_string()) };
        connection.start_session(address).await?;
        connection.log_in(address, endpoint.socket.is_none() || certificate.is_some(), certificate).await?;
        Ok(connection)
    }

    fn broken(&self, error: io::Error) -> PostgresError {
        PostgresError::Connection { address: self.address.clone(), error }
    }

    async fn start_session(&mut self, address: &Address) -> Result<(), PostgresError> {
        // Fixes the text format of values, whatever the defaults of server, database or user are.
        let mut parameters = vec![
            ("user", address.user.as_str()),
            ("database", &address.database),
            ("application_name", APPLICATION_NAME),
            ("client_encoding", "UTF8"),
            ("DateStyle", "ISO"),
            ("TimeZone", "UTC"),
        ];
        if self.purpose != Purpose::Output {
            parameters.extend(DIRECT_ONLY);
        }
        parameters.extend((self.purpose == Purpose::Replication).then_some(("replication", "database")));
        parameters.extend(address.options.as_deref().map(|options| ("options", options)));
        let mut body = 196_608_u32.to_be_bytes().to_vec();
        for text in parameters.iter().flat_map(|(name, value)| [name, value]) {
            body.extend_from_slice(text.as_bytes());
            body.push(0);
        }
        body.push(0);
        let mut start = length(body.len() + 4).to_vec();
        start.extend_from_slice(&body);
        self.write(&start).await
    }

    /// `is_private`: nobody else can read the connection. `certificate` is that of the server.
    async fn log_in(
        &mut self,
        address: &Address,
        is_private: bool,
        certificate: Option<Vec<u8>>,
    ) -> Result<(), PostgresError> {
        const UNBOUND: &str = "channel_binding=require needs TLS, and a server that offers SCRAM-SHA-256-PLUS";
        let password = || {
            let missing = "the server wants a password: put it into PGPASSWORD or a file for --password-file";
            address.password.as_ref().map(|it| it.current()).ok_or_else(|| PostgresError::Setup(missing.to_owned()))
        };
        let offers = |offered: &[u8], name: &str| offered.split(|byte| *byte == 0).any(|it| it == name.as_bytes());
        let certificate = certificate.filter(|_| address.channel_binding != ChannelBinding::Disable);
        let binding = certificate.as_deref().and_then(scram::certificate_hash);
        let mut must_bind = address.channel_binding == ChannelBinding::Require;
        loop {
            let Message { tag, body } = self.message().await?;
            match tag {
                b'R' => match code(&body)? {
                    (10, offered) if binding.is_some() && offers(offered, scram::BOUND_MECHANISM) => {
                        self.prove(&password()?, binding.clone()).await?;
                        must_bind = false;
                    }
                    _ if must_bind => return Err(PostgresError::Setup(UNBOUND.to_owned())),
                    (0, _) => {}
                    (3, _) if is_private => self.send(b'p', &terminated(&password()?)).await?,
                    (10, offered) if offers(offered, scram::MECHANISM) => self.prove(&password()?, None).await?,
                    (kind, _) => return Err(PostgresError::Setup(unknown_login(kind, &address.user))),
                },
                b'Z' if !must_bind => return Ok(()),
                _ => {}
            }
        }
    }

    async fn prove(&mut self, password: &str, binding: Option<Vec<u8>>) -> Result<(), PostgresError> {
        let mut body = terminated(if binding.is_some() { scram::BOUND_MECHANISM } else { scram::MECHANISM });
        let scram = Scram::new(binding);
        let first = scram.first();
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
                    b'K' => self.announced_process = Some(code(&message.body)?.0),
                    b'N' | b'S' => {}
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

    /// The next message, within the time limit for queries.
    pub(super) async fn response(&mut self) -> Result<Message, PostgresError> {
        let Some(limit) = self.response_timeout else { return self.message().await };
        tokio::time::timeout(limit, self.message()).await.map_err(|late| self.broken(late.into()))?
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
        let hint = if self.purpose == Purpose::Output && sql.starts_with("SELECT") { ON_PRIMARY } else { "" };
        self.send(b'Q', &[hint.as_bytes(), &terminated(sql)].concat()).await
    }

    /// The next row of the query; `None` at its end.
    pub(super) async fn row(&mut self) -> Result<Option<Row>, PostgresError> {
        loop {
            let message = match self.response().await {
                Ok(message) => message,
                // After an error, the server still reports that it is ready, unless the error ends the session.
                Err(error @ PostgresError::Refused { .. }) => {
                    while self.response().await.is_ok_and(|message| message.tag != b'Z') {}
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

    pub(super) async fn is_true(&mut self, condition: &str) -> Result<bool, PostgresError> {
        Ok(!self.query(&format!("SELECT WHERE {condition}")).await?.is_empty())
    }

    /// Lifts the limits on the time of a query or a session: reading a large table takes long. Each version of the server has
    /// other ones. In their place, keepalives end the session, with its locks, if this process loses its network.
    pub(super) async fn disable_timeouts(&mut self) -> Result<(), PostgresError> {
        let sql = "SET statement_timeout = 0; SET tcp_keepalives_idle = 5; SET tcp_keepalives_interval = 3; \
                   SET tcp_keepalives_count = 3; SELECT set_config(name, '0', false) FROM unnest(ARRAY['transaction_timeout', \
                   'idle_in_transaction_session_timeout', 'idle_session_timeout']) name WHERE current_setting(name, true) <> '0'";
        self.response_timeout = Some(RESPONSE_TIMEOUT);
        self.query(sql).await?;
        self.response_timeout = None;
        Ok(())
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

/// Whether the server refuses a replication connection since the user has not the right to it.
fn lacks_replication(code: &str, message: &str) -> bool {
    code == INSUFFICIENT_PRIVILEGE && message.to_lowercase().replace(' ', "").contains("walsender")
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
            let mut connection = Connection::new(Box::new(client), String::new());
            let asked = [b"R\0\0\0\x0c\0\0\0".as_slice(), &[kind], b"salt"].concat();
            server.write_all(&asked).await.expect("there is room");
            let address = Address::parse("postgresql://ada@10.0.0.1/crm?sslmode=disable").expect("valid");
            let address = address.with_password(Some("secret".to_owned()));
            let error = connection.log_in(&address, false, None).await.expect_err("it is not made").to_string();
            assert!(error.contains(text) && !error.contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn messages_arrive_in_any_pieces() {
        let (client, mut server) = tokio::io::duplex(3);
        let mut connection = Connection::new(Box::new(client), String::new());
        let sent = b"N\0\0\0\x05xD\0\0\0\x06\0\0Z\0\0\0\x05IA\0\0\0\x03";
        let sending = tokio::spawn(async move { server.write_all(sent).await });
        assert_eq!(connection.message().await.expect("whole"), Message { tag: b'D', body: vec![0, 0] });
        assert_eq!(connection.message().await.expect("whole"), Message { tag: b'Z', body: vec![b'I'] });
        assert!(matches!(connection.message().await, Err(PostgresError::Protocol(_))), "a length below its own");
        sending.await.expect("no panic").expect("all was read");
    }
}
