//! The output that posts the cluster's changes to a webhook: signed JSON deliveries, one after the other, each repeated
//! until the receiver accepts it.
//!
//! Changes are written to a file before the cluster may discard them, and the current delivery is recorded before it is
//! sent. So a repeated delivery has the same key and the same content, whichever process repeats it.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use hyper::body::Bytes;
use quorate_io::{Proxy, Reloading};
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::change_stream::{Target, TargetEvent};
use super::http::{HttpResponse, Url, WebhookClient};
use super::journal::{Journal, JournalPosition, RelationshipFormat};
use super::json_lines::{before, since};
use super::metrics::Metrics;
use super::position_file::{self, PositionFile, beside, unusable};
use crate::error::ConnectorError;
use crate::postgres::OutputPosition;

const OWNER_ONLY: u32 = 0o600;
/// The most updates in one event, and the bytes after which a delivery gets no further event.
const MAX_EVENT_UPDATES: usize = 500;
const DELIVERY_BYTES: usize = 256 << 10;
/// The longest delay that a receiver may request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);
/// The prefix of a secret in base64.
const BASE64_PREFIX: &str = "whsec_";

/// Signs deliveries as specified by standardwebhooks.com.
#[derive(Clone)]
pub struct Secret(hmac::Key);

/// Hides the key, so that it never reaches a log.
impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    /// Parses a text, or `whsec_` and bytes in base64. `None` if the secret is too short or not valid base64.
    pub fn new(text: &str) -> Option<Self> {
        let decoded = text.strip_prefix(BASE64_PREFIX).map(|encoded| STANDARD.decode(encoded).ok());
        let bytes = decoded.unwrap_or_else(|| Some(text.as_bytes().to_vec()))?;
        (bytes.len() >= 16).then(|| Self(hmac::Key::new(hmac::HMAC_SHA256, &bytes)))
    }

    fn sign(&self, id: &str, time: u64, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(format!("{id}.{time}.").as_bytes());
        context.update(body);
        format!("v1,{}", STANDARD.encode(context.sign()))
    }
}

/// The content of the position file.
#[derive(Clone, Serialize, Deserialize)]
struct Record {
    settings: String,
    /// Everything up to this state is in the queue, or was delivered.
    zookie: String,
    /// The hash of the history up to that state; empty if it is unknown.
    #[serde(default)]
    history_hash: String,
    /// The last time at which nothing was missing, in milliseconds since 1970.
    current_at: Option<u64>,
    queue: JournalPosition,
    /// How many bytes of the queue were delivered.
    taken: u64,
    sending: Option<PendingDelivery>,
}

impl Record {
    fn into_position(self) -> OutputPosition {
        let Self { settings, zookie, history_hash, current_at, .. } = self;
        OutputPosition { zookie, history_hash, settings, age: current_at.map(since) }
    }
}

/// A delivery that may have arrived.
#[derive(Clone, Serialize, Deserialize)]
struct PendingDelivery {
    id: String,
    end: u64,
}

pub(super) struct Webhook<'m> {
    name: String,
    secret: Reloading<Secret>,
    client: WebhookClient,
    position_file: PositionFile,
    queue: Journal,
    queue_path: PathBuf,
    settings: String,
    record: Option<Record>,
    reached: Option<OutputPosition>,
    next: Option<String>,
    is_partial: bool,
    metrics: &'m Metrics,
}

/// The arguments of [`Webhook::open`].
pub(super) struct WebhookOptions<'o> {
    pub(super) name: &'o str,
    pub(super) url: &'o Url,
    pub(super) proxy: Option<&'o Proxy>,
    pub(super) secret: &'o Reloading<Secret>,
    pub(super) position: &'o Path,
    pub(super) show: RelationshipFormat,
    pub(super) settings: String,
}

impl<'m> Webhook<'m> {
    pub(super) fn open(opening: WebhookOptions<'_>, metrics: &'m Metrics) -> Result<Self, ConnectorError> {
        let WebhookOptions { name, url, proxy, secret, position, show, settings } = opening;
        let client = WebhookClient::new(url, proxy).map_err(ConnectorError::Setup)?;
        let (position_file, record) = PositionFile::lock::<Record>(position)?;
        let queue_path = beside(position, ".queue");
        let mut queue =
            Journal::open(&queue_path, OWNER_ONLY, show, MAX_EVENT_UPDATES).map_err(unusable(&queue_path))?;
        // Removes later events: they are received again.
        queue.cut(record.as_ref().map_or(0, |record| record.queue.length)).map_err(unusable(&queue_path))?;
        let reached = record.clone().map(Record::into_position);
        let name = name.to_owned();
        let secret = secret.clone();
        Ok(Self {
            name,
            secret,
            client,
            position_file,
            queue,
            queue_path,
            settings,
            record,
            reached,
            next: None,
            is_partial: false,
            metrics,
        })
    }

    /// The position of the webhook with this file, without locking it.
    pub(super) fn read_position(position: &Path) -> Result<Option<OutputPosition>, ConnectorError> {
        Ok(position_file::read::<Record>(position)?.map(Record::into_position))
    }

    /// Delivers the events in the queue.
    async fn deliver(&mut self, mut record: Record) -> Result<Record, ConnectorError> {
        while record.taken < record.queue.length {
            let to = record.sending.as_ref().map_or(record.queue.length, |sending| sending.end);
            let bytes = if record.sending.is_some() { usize::MAX } else { DELIVERY_BYTES };
            let (events, end) = self.queue.lines(record.taken, to, bytes).map_err(unusable(&self.queue_path))?;
            if events.is_empty() {
                let path = self.queue_path.display();
                return Err(ConnectorError::Setup(format!(
                    "{path} does not have the undelivered changes; remove the position file to start again"
                )));
            }
            let id = match &record.sending {
                Some(sending) => sending.id.clone(),
                None => format!("{:032x}", rand::random::<u128>()),
            };
            record.sending = Some(PendingDelivery { id: id.clone(), end });
            self.position_file.put(&record)?;
            let body = format!("{{\"name\":\"{}\",\"events\":[{}]}}", self.name, events.join(","));
            self.send(&id, body.into()).await?;
            self.metrics.deliveries.inc();
            record.taken = end;
            record.sending = None;
        }
        Ok(record)
    }

    async fn send(&mut self, id: &str, body: Bytes) -> Result<(), ConnectorError> {
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut headers = HeaderMap::new();
        let signature = self.secret.current().sign(id, time, &body);
        for (name, value) in
            [("webhook-id", id), ("webhook-timestamp", &time.to_string()), ("webhook-signature", &signature)]
        {
            let value = HeaderValue::from_str(value).expect("digits and base64 fit into a header");
            headers.insert(HeaderName::from_static(name), value);
        }
        let HttpResponse { status, retry_after, text } = self
            .client
            .post(&headers, &body)
            .await
            .map_err(|why| ConnectorError::Later(format!("the webhook does not respond: {why}")))?;
        if status.is_success() {
            return Ok(());
        }
        if let Some(wait) = retry_after {
            tokio::time::sleep(wait.min(MAX_RETRY_AFTER)).await;
        }
        let text = if text.is_empty() { text } else { format!(": {text}") };
        Err(ConnectorError::Later(format!("the webhook answered {status}{text}")))
    }
}

impl Target for Webhook<'_> {
    fn reached(&self) -> Option<&OutputPosition> {
        self.reached.as_ref()
    }

    async fn receive(&mut self, event: TargetEvent) -> Result<(), ConnectorError> {
        match &event {
            TargetEvent::SnapshotBegin => self.is_partial = true,
            TargetEvent::SnapshotRows(_) => {}
            TargetEvent::SnapshotEnd(zookie) => (self.is_partial, self.next) = (false, Some(zookie.clone())),
            TargetEvent::Changed(transaction) => self.next = Some(transaction.zookie.clone()),
            TargetEvent::Reached(zookie) => self.next = Some(zookie.clone()),
        }
        self.queue.add(event).map_err(unusable(&self.queue_path))
    }

    async fn settle(&mut self, history_hash: &str, age: Option<Duration>) -> Result<(), ConnectorError> {
        if self.is_partial {
            return Ok(());
        }
        let last = self.next.take().or_else(|| self.reached.as_ref().map(|reached| reached.zookie.clone()));
        let Some(zookie) = last else { return Ok(()) };
        let queue = self.queue.sync().map_err(unusable(&self.queue_path))?;
        let settings = self.settings.clone();
        let history_hash = history_hash.to_owned();
        let record = match self.record.take() {
            None => Record { settings, zookie, history_hash, current_at: None, queue, taken: 0, sending: None },
            Some(before) => Record { settings, zookie, history_hash, queue, ..before },
        };
        // After an error, this object is discarded: the next one starts from the stored record.
        let mut record = self.deliver(record).await?;
        record.queue.length = 0;
        record.taken = 0;
        record.current_at = age.map(before).or(record.current_at);
        self.position_file.put(&record)?;
        self.queue.cut(0).map_err(unusable(&self.queue_path))?;
        let Record { settings, zookie, history_hash, .. } = record.clone();
        self.record = Some(record);
        self.reached = Some(OutputPosition { zookie, history_hash, settings, age });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the specification.
    #[test]
    fn a_signature_is_the_one_that_libraries_expect() {
        let secret = Secret::new("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("long enough");
        let signature = secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        assert!(Secret::new("short").is_none() && Secret::new("whsec_!").is_none());
    }
}
