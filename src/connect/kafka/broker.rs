//! The Kafka connector's client for the brokers. Wraps the crate `krafka`, which no other file uses. Offsets are never
//! committed to the brokers: the Quorate cluster stores them.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use krafka::admin::{
    AdminClient, ConfigResource, DescribeConfigsOptions, DescribeTopicsOptions, ListOffsetsOptions, ListTopicsOptions,
    ListedOffset, OffsetForLeaderEpochOptions, OffsetSpec,
};
use krafka::auth::{AuthConfig, TlsConfig};
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel, TopicPartition};
use krafka::error::{ErrorCode, ProtocolErrorKind};
use krafka::{ConsumerRecord, Kafka, KrafkaError, ProxyConfig};
use quorate_io::{Authorities, Identity, TlsError, libpq_client_config};
use rustls::CertificateError;

use super::address::{Address, Login, Mechanism};
use super::change_batches::Message;
use super::position::{Epochs, NO_EPOCH};
use super::tls_tunnel::TlsTunnel;
use crate::error::ConnectorError;
use crate::health::{Duty, Health};
use crate::tls::{TlsMode, certificate_remedy};

/// Includes the DNS lookup, which the library makes itself, and which takes 5 s while the first name server is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker waits for new messages before it responds.
const FETCH_WAIT: Duration = Duration::from_millis(500);
/// The same while a partition is behind. The library waits for all brokers, so a quiet broker delays each fetch by this time.
const BACKLOG_FETCH_WAIT: Duration = Duration::from_millis(5);
/// The library hides the errors of fetches. So reading ends after this time without progress, and a new client tries again.
const STALL_TIMEOUT: Duration = Duration::from_secs(25);
const STALLED: &str = "the broker does not deliver its messages; check that the user has the right Read for the topic, and that \
                       the partition has a leader";
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The most messages returned at once.
const MAX_POLL_MESSAGES: i32 = 2_000;
/// How long a compacted topic keeps deletions by default.
const DEFAULT_DELETE_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Offsets by topic and partition.
pub(super) type Offsets = BTreeMap<(String, usize), i64>;
/// The epochs of the current leaders, by topic and partition.
pub(super) type LeaderEpochs = BTreeMap<(String, usize), i32>;

pub(super) struct Broker {
    kafka: Kafka,
    admin: AdminClient,
    pub(super) health: Health,
    address: String,
    _tunnel: Option<TlsTunnel>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    /// The topic's identity: a topic that is deleted and created again gets another one.
    pub(super) id: String,
    pub(super) partitions: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum PartitionEnd {
    /// The first message that still exists.
    First,
    /// The offset after the last readable message.
    Last,
    /// The offset after the last acknowledged message, which an open transaction may keep from being read.
    HighWatermark,
    /// The first message from this time on, in milliseconds since 1970; -1 if there is none.
    Since(i64),
}

/// Reads partitions, starting at given offsets.
pub(super) struct PartitionConsumer {
    consumer: Consumer,
    health: Health,
    /// Since when no partition has delivered the messages that are waited for.
    stalled_since: Option<Instant>,
    /// Doubles while the awaited messages do not come.
    backlog_wait: Duration,
    address: String,
}

/// The TLS and SASL settings for `address`. A tunnel adds TLS itself.
fn security(address: &Address, has_tunnel: bool) -> Result<AuthConfig, TlsError> {
    let tls = match &address.tls {
        TlsMode::Off => None,
        TlsMode::Verified { .. } if has_tunnel => None,
        TlsMode::Verified { ca, client, .. } => {
            let trusted = match ca {
                Some(ca) => {
                    let watched = address.authorities.get().cloned().map_or_else(|| Authorities::watch(ca), Ok)?;
                    TlsConfig::new().with_ca_cert_pem(address.authorities.get_or_init(|| watched).current().pem.clone())
                }
                None => TlsConfig::new().with_native_roots(),
            };
            Some(match client {
                Some((certificate, key)) => {
                    let watched =
                        address.identity.get().cloned().map_or_else(|| Identity::watch(certificate, key), Ok)?;
                    let own = address.identity.get_or_init(|| watched).current();
                    trusted.with_client_cert_pem(own.certificate_pem.clone(), own.key_pem.clone())
                }
                None => trusted,
            })
        }
    };
    let login = address.login.as_ref().map(|Login { user, mechanism, password }| match mechanism {
        Mechanism::Plain => AuthConfig::sasl_plain(user, password.current().as_str()),
        Mechanism::Scram256 => AuthConfig::sasl_scram_sha256(user, password.current().as_str()),
        Mechanism::Scram512 => AuthConfig::sasl_scram_sha512(user, password.current().as_str()),
    });
    Ok(match (login, tls) {
        (Some(login), Some(tls)) => login.with_tls(tls),
        (Some(login), None) => login,
        (None, Some(tls)) => AuthConfig::ssl(tls),
        (None, None) => AuthConfig::plaintext(),
    })
}

/// Classifies `error` by what to do about it.
fn trouble(address: &str, error: &KrafkaError) -> ConnectorError {
    match error {
        KrafkaError::NoOffset { partitions } => {
            let names: Vec<String> = partitions.iter().map(|(topic, at)| format!("{topic}/{at}")).collect();
            ConnectorError::Altered(format!(
                "{} no longer has the messages after the last read position",
                names.join(", ")
            ))
        }
        KrafkaError::Config { .. } | KrafkaError::Auth { .. } => ConnectorError::Setup(format!("{address}: {error}")),
        KrafkaError::Broker { code, .. } if is_denied(*code) => {
            let needed = "the user needs the rights Describe and Read for its topics";
            ConnectorError::Setup(format!("{address}: {error}; {needed}"))
        }
        _ => ConnectorError::Later(format!("no connection to {address}: {error}")),
    }
}

fn is_denied(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::SaslAuthenticationFailed
    )
}

/// The errors that led to `error`, and `error` itself.
fn causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| -> Option<&'e (dyn Error + 'static)> {
        if let Some(KrafkaError::Network(inner)) = error.downcast_ref::<KrafkaError>() {
            return Some(&**inner);
        }
        match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

fn tls_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    causes(error).find_map(|cause| cause.downcast_ref::<rustls::Error>())
}

/// What may be wrong with `address`, if the first connection fails with `error`.
fn remedy(address: &Address, error: &(dyn Error + 'static)) -> Option<&'static str> {
    if let Some(error) = tls_error(error) {
        return certificate_remedy(error);
    }
    // The first bytes of a TLS alert, read as the length of a response.
    let is_alert = |error: &KrafkaError| error.protocol_error_kind() == Some(ProtocolErrorKind::InvalidLength);
    if address.tls == TlsMode::Off && causes(error).filter_map(|cause| cause.downcast_ref()).any(is_alert) {
        return Some("the broker seems to expect TLS: write sslmode=verify-full or sslrootcert=FILE in the address");
    }
    let is_closed =
        |error: &io::Error| matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof);
    let is_closed = causes(error).filter_map(|cause| cause.downcast_ref()).any(is_closed);
    match (address.tls == TlsMode::Off, address.has_user()) {
        _ if !is_closed => None,
        (true, true) => None,
        (true, false) => Some("if the broker requires a SASL login, name the user: kafka://USER@BROKER:PORT/PREFIX"),
        (false, true) => Some("if the broker's listener has no TLS, write sslmode=disable in the address"),
        (false, false) => Some(
            "if the broker requires a SASL login, name the user: kafka://USER@BROKER:PORT/PREFIX; if its listener has no TLS, \
             write sslmode=disable in the address",
        ),
    }
}

/// Classifies the failure of the first connection, and adds its remedy. `behind_tunnel` is the failure that a tunnel has seen.
fn connect_trouble(address: &Address, error: &KrafkaError, behind_tunnel: Option<io::Error>) -> ConnectorError {
    let brokers = &address.brokers;
    let (found, remedy) = match behind_tunnel.filter(|_| !matches!(error, KrafkaError::Auth { .. })) {
        Some(error) if tls_error(&error).is_some() => {
            (ConnectorError::Setup(format!("{brokers}: TLS handshake failed: {error}")), remedy(address, &error))
        }
        Some(error) => (ConnectorError::Later(format!("no connection to {brokers}: {error}")), remedy(address, &error)),
        None => (trouble(brokers, error), remedy(address, error)),
    };
    match (found, remedy) {
        (ConnectorError::Setup(message), Some(remedy)) => ConnectorError::Setup(format!("{message}; {remedy}")),
        (ConnectorError::Later(message), Some(remedy)) => ConnectorError::Later(format!("{message}; {remedy}")),
        (found, _) => found,
    }
}

fn setup(error: impl Error) -> ConnectorError {
    ConnectorError::Setup(error.to_string())
}

/// Starts a tunnel, if the address has a file of CAs.
async fn start_tunnel(address: &Address) -> Result<Option<TlsTunnel>, ConnectorError> {
    let TlsMode::Verified { ca: Some(ca), client, checks_name } = &address.tls else { return Ok(None) };
    let config = match address.tunnel_config.get() {
        Some(config) => config,
        None => {
            let client = client.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
            let config = libpq_client_config(ca, *checks_name, client).map_err(setup)?;
            address.tunnel_config.get_or_init(|| Arc::new(config))
        }
    };
    let started = TlsTunnel::start(config.clone()).await;
    started
        .map(Some)
        .map_err(|error| ConnectorError::Later(format!("cannot listen on loopback, as TLS needs: {error}")))
}

fn number(partition: usize) -> i32 {
    i32::try_from(partition).unwrap_or(i32::MAX)
}

impl Broker {
    pub(super) async fn connect(address: &Address) -> Result<Self, ConnectorError> {
        let ignores_name = matches!(address.tls, TlsMode::Verified { checks_name: false, .. });
        loop {
            let needs_tunnel = ignores_name || address.tunnel_config.get().is_some();
            let tunnel = if needs_tunnel { start_tunnel(address).await? } else { None };
            let mut builder = Kafka::builder(&address.brokers)
                .client_id("quorate")
                .security(security(address, tunnel.is_some()).map_err(setup)?)
                .connect_timeout(CONNECT_TIMEOUT)
                .request_timeout(REQUEST_TIMEOUT)
                .tcp_keepalive(Some(KEEPALIVE));
            if let Some(tunnel) = &tunnel {
                let proxy =
                    ProxyConfig::with_credentials(tunnel.address.to_string(), "quorate", tunnel.password.as_str());
                builder = builder.proxy(proxy);
            }
            let error = match builder.connect().await {
                Ok(kafka) => {
                    let (admin, address) = (kafka.admin(), address.brokers.clone());
                    return Ok(Self { admin, kafka, health: Health::default(), address, _tunnel: tunnel });
                }
                Err(error) => error,
            };
            // The library refuses a self-signed certificate that is marked as a CA. The second attempt has a tunnel.
            let may_be_self_signed =
                matches!(tls_error(&error), Some(rustls::Error::InvalidCertificate(CertificateError::Other(_))));
            if needs_tunnel || !may_be_self_signed || start_tunnel(address).await?.is_none() {
                return Err(connect_trouble(address, &error, tunnel.and_then(|tunnel| tunnel.take_failure())));
            }
        }
    }

    fn trouble(&self, error: &KrafkaError) -> ConnectorError {
        trouble(&self.address, error)
    }

    /// The names of all visible topics.
    pub(super) async fn names(&self) -> Result<Vec<String>, ConnectorError> {
        let listed = self.admin.list_topics(ListTopicsOptions::default().timeout(REQUEST_TIMEOUT));
        listed.await.map_err(|error| self.trouble(&error))
    }

    /// The topics in `names` that exist.
    pub(super) async fn topics(&self, names: &[String]) -> Result<BTreeMap<String, Topic>, ConnectorError> {
        let described = self.admin.describe_topics(names, DescribeTopicsOptions::default().timeout(REQUEST_TIMEOUT));
        let mut topics = BTreeMap::new();
        for (name, topic) in described.await.map_err(|error| self.trouble(&error))? {
            match topic {
                Ok(topic) => {
                    let id: String = topic.topic_id[..6].iter().map(|byte| format!("{byte:02x}")).collect();
                    topics.insert(name, Topic { id, partitions: topic.partitions.len() });
                }
                Err(KrafkaError::Broker { code: ErrorCode::UnknownTopicOrPartition, .. }) => {}
                Err(error) => return Err(self.trouble(&error)),
            }
        }
        Ok(topics)
    }

    /// The first or the last offsets of all partitions of `topics`.
    pub(super) async fn offsets(
        &self,
        topics: &BTreeMap<String, Topic>,
        end: PartitionEnd,
    ) -> Result<Offsets, ConnectorError> {
        let listed = match end {
            PartitionEnd::First => self.list_offsets(topics, OffsetSpec::Earliest, true).await,
            PartitionEnd::Last => self.ends(topics).await,
            PartitionEnd::HighWatermark => self.list_offsets(topics, OffsetSpec::Latest, false).await,
            PartitionEnd::Since(time) => return self.offsets_since(topics, time).await,
        };
        Ok(listed?.0)
    }

    /// The offsets of [`PartitionEnd::Last`], and the epochs of the leaders that have reported them.
    pub(super) async fn ends(
        &self,
        topics: &BTreeMap<String, Topic>,
    ) -> Result<(Offsets, LeaderEpochs), ConnectorError> {
        self.list_offsets(topics, OffsetSpec::Latest, true).await
    }

    async fn list_offsets(
        &self,
        topics: &BTreeMap<String, Topic>,
        spec: OffsetSpec,
        read_committed: bool,
    ) -> Result<(Offsets, LeaderEpochs), ConnectorError> {
        let wanted = topics.iter().flat_map(|(name, topic)| {
            (0..topic.partitions).map(move |at| (TopicPartition::new(name.as_str(), number(at)), spec))
        });
        let options = ListOffsetsOptions::default().read_committed(read_committed).timeout(REQUEST_TIMEOUT);
        let (mut offsets, mut epochs) = (Offsets::new(), LeaderEpochs::new());
        for (of, listed) in self.admin.list_offsets(wanted, options).await.map_err(|error| self.trouble(&error))? {
            let ListedOffset { offset, leader_epoch, .. } = listed.map_err(|error| self.trouble(&error))?;
            let partition = (of.topic, usize::try_from(of.partition).unwrap_or_default());
            epochs.insert(partition.clone(), leader_epoch.unwrap_or(NO_EPOCH));
            offsets.insert(partition, offset);
        }
        Ok((offsets, epochs))
    }

    /// Asks a partition's new leader whether it has all messages before `next`, which were read in `epochs` (KIP-320). If not,
    /// returns the offset from which its log differs. Some services that speak Kafka's protocol cannot tell.
    pub(super) async fn truncation(
        &self,
        (topic, partition): &(String, usize),
        epochs: Epochs,
        next: i64,
    ) -> Result<Option<i64>, ConnectorError> {
        if epochs.leader < 0 || next == 0 {
            return Ok(None);
        }
        let wanted = [(TopicPartition::new(topic.as_str(), number(*partition)), epochs.leader)];
        let options = OffsetForLeaderEpochOptions::default().timeout(REQUEST_TIMEOUT);
        let answers = self.admin.offset_for_leader_epoch(wanted, options).await;
        match answers.and_then(|answers| answers.into_values().next().transpose()) {
            Ok(Some(end)) if end.end_offset >= 0 => {
                let differs = end.end_offset < next || end.leader_epoch < epochs.message;
                Ok(differs.then_some(end.end_offset.min(next)))
            }
            Ok(_) | Err(KrafkaError::Protocol { kind: ProtocolErrorKind::UnknownApiVersion, .. }) => Ok(None),
            Err(error) => Err(self.trouble(&error)),
        }
    }

    /// Leaves out the partitions without a message since `time`. For each of those, the admin client would retry until its
    /// timeout.
    async fn offsets_since(&self, topics: &BTreeMap<String, Topic>, time: i64) -> Result<Offsets, ConnectorError> {
        let (log, mut found) = (self.log(&Offsets::new()).await?, Offsets::new());
        for name in topics.keys() {
            let listed = log.consumer.offsets_for_times_for_topic(name, time).await;
            for (partition, offset) in listed.map_err(|error| self.trouble(&error))? {
                let offset = offset.map_err(|error| self.trouble(&error))?;
                if offset >= 0 {
                    found.insert((name.clone(), usize::try_from(partition).unwrap_or_default()), offset);
                }
            }
        }
        Ok(found)
    }

    /// How long the compacted topics in `names` keep deletions; the shortest time of all.
    pub(super) async fn keeps_deletions(&self, names: impl Iterator<Item = &String>) -> Duration {
        let resources: Vec<ConfigResource> = names.map(ConfigResource::topic).collect();
        let wanted = ["cleanup.policy", "delete.retention.ms"].map(str::to_owned).to_vec();
        let options = DescribeConfigsOptions::default().config_names(wanted).timeout(REQUEST_TIMEOUT);
        // Without permission to ask, the default is assumed.
        let Ok(described) = self.admin.describe_configs(resources, options).await else {
            return DEFAULT_DELETE_RETENTION;
        };
        let times = described.into_values().filter_map(|entries| {
            let Ok(entries) = entries else { return Some(DEFAULT_DELETE_RETENTION) };
            let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.clone();
            if value("cleanup.policy").is_some_and(|policy| !policy.contains("compact")) {
                return None;
            }
            Some(
                value("delete.retention.ms")
                    .and_then(|ms| ms.parse().ok())
                    .map_or(DEFAULT_DELETE_RETENTION, Duration::from_millis),
            )
        });
        times.min().unwrap_or(Duration::MAX)
    }

    /// Starts reading at `offsets`.
    pub(super) async fn log(&self, offsets: &Offsets) -> Result<PartitionConsumer, ConnectorError> {
        let consumer = self
            .kafka
            .consumer_without_group()
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_offset_reset(AutoOffsetReset::None)
            .enable_auto_commit(false)
            .max_poll_records(MAX_POLL_MESSAGES)
            // With a limit, paused partitions could keep others from being read.
            .max_buffered_records(0)
            .fetch_max_wait(FETCH_WAIT);
        let consumer = consumer.build().await.map_err(|error| self.trouble(&error))?;
        let mut topics: HashMap<&str, Vec<i32>> = HashMap::new();
        for (topic, partition) in offsets.keys() {
            topics.entry(topic).or_default().push(number(*partition));
        }
        for (topic, partitions) in topics {
            consumer.assign(topic, partitions).await.map_err(|error| self.trouble(&error))?;
        }
        let topic_partitions = offsets
            .iter()
            .map(|((topic, partition), offset)| (TopicPartition::new(topic.as_str(), number(*partition)), *offset));
        consumer.seek_many(topic_partitions).await.map_err(|error| self.trouble(&error))?;
        Ok(PartitionConsumer {
            consumer,
            health: self.health.clone(),
            stalled_since: None,
            backlog_wait: BACKLOG_FETCH_WAIT,
            address: self.address.clone(),
        })
    }
}

impl PartitionConsumer {
    /// The next messages; empty if none arrived for a while. `is_behind` says that some are known to be there.
    pub(super) async fn next(&mut self, is_behind: bool) -> Result<Vec<Message>, ConnectorError> {
        let wait = if is_behind { self.backlog_wait } else { FETCH_WAIT };
        let read = self.consumer.poll(wait).await.map_err(|error| trouble(&self.address, &error))?;
        self.backlog_wait = if is_behind && read.is_empty() { FETCH_WAIT.min(2 * wait) } else { BACKLOG_FETCH_WAIT };
        Ok(read.into_iter().map(message).collect())
    }

    /// Notes that a partition which was waited for has advanced.
    pub(super) fn note_progress(&mut self, (topic, at): &(String, usize)) {
        self.stalled_since = None;
        self.health.finish(&Duty::Fetch(topic.clone(), *at));
    }

    /// Notes that a fetch has not brought the next message of a partition. Fails if no partition advances for long.
    pub(super) fn note_stall(&mut self, (topic, at): &(String, usize)) -> Result<(), ConnectorError> {
        let duty = Duty::Fetch(topic.clone(), *at);
        if self.stalled_since.get_or_insert_with(Instant::now).elapsed() > STALL_TIMEOUT {
            return Err(ConnectorError::Later(format!("{duty} failed: {STALLED}")));
        }
        self.health.begin(duty, Some(STALLED.to_owned()));
        Ok(())
    }

    /// The offset after the returned messages of a partition, and after entries that consumers never receive.
    pub(super) async fn position(&self, topic: &str, partition: usize) -> Option<i64> {
        self.consumer.position(topic, i32::try_from(partition).ok()?).await
    }

    /// Pauses or resumes the messages of a partition.
    pub(super) async fn set_paused(&self, topic: &str, partition: usize, is_held: bool) {
        let Ok(partition) = i32::try_from(partition) else { return };
        if is_held {
            self.consumer.pause(topic, &[partition]).await;
        } else {
            self.consumer.resume(topic, &[partition]).await;
        }
    }
}

fn message(record: ConsumerRecord) -> Message {
    Message {
        topic: record.topic.to_string(),
        partition: usize::try_from(record.partition).unwrap_or_default(),
        offset: record.offset,
        epoch: record.leader_epoch.unwrap_or(NO_EPOCH),
        time: record.timestamp,
        key: record.key.map(|key| key.to_vec()),
        value: record.value.map(|value| value.to_vec()),
    }
}
