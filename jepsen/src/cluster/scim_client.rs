//! Sends SCIM requests to a connector (the process that turns them into relationships), as an identity provider does.

use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::formation::Cluster;

pub(super) const TOKEN: &str = "the-token-of-the-identity-provider";
/// Longer than a connector waits for a silent edge, or for another connector to take over.
const TIMEOUT: Duration = Duration::from_secs(8);

impl Cluster {
    /// Sends `METHOD /path` to a connector. Returns the status and the body; `None` if the outcome is unknown.
    pub async fn provision(&self, connector: usize, line: &str, body: &Value) -> Option<(u16, Value)> {
        let line = line.replacen(' ', " /scim/v2", 1);
        let body = body.to_string();
        // In this version, a response ends with its connection, and is not in chunks.
        let request =
            format!("{line} HTTP/1.0\r\nauthorization: Bearer {TOKEN}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut response = String::new();
        let exchange = async {
            let mut stream = TcpStream::connect(&self.addresses()[connector - 1]).await?;
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut response).await
        };
        tokio::time::timeout(TIMEOUT, exchange).await.ok()?.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
    }
}
