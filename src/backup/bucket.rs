//! Builds the object storage client for a backup bucket, from the cloud's usual environment variables. The client
//! library signs requests, follows the pages of lists, and retries requests that were throttled or have failed.

use std::env;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::{
    DnsFuture, DnsResolver, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpService, ReqwestConnector,
};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Certificate, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};
use parking_lot::Mutex;
use quorate_io::{Authorities, Reloading, Resolver};
use rand::seq::SliceRandom as _;

use crate::BackupError;
use crate::address::{Bucket, Cloud};
use crate::credentials::unsupported_by_google;

/// The time limit of a request, which carries one part of a file at most.
const TIMEOUT: &str = "120s";
const RETRIES: usize = 10;
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// No request is repeated after this long. Its signature lasts five minutes at least.
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);

impl Bucket {
    /// The server or account that the environment names, unless the name of the bucket is unique without it.
    pub(crate) fn server(&self) -> Option<String> {
        let (endpoint, account) = match self.cloud {
            Cloud::Amazon => (amazon_endpoint(&AmazonS3Builder::from_env()), None),
            Cloud::Google => (GoogleCloudStorageBuilder::from_env().get_config_value(&GoogleConfigKey::BaseUrl), None),
            Cloud::Azure => {
                let builder = MicrosoftAzureBuilder::from_env();
                let account =
                    builder.get_config_value(&AzureConfigKey::AccountName).filter(|_| !self.url.contains('@'));
                (builder.get_config_value(&AzureConfigKey::Endpoint), account)
            }
        };
        endpoint.as_deref().and_then(server_of).or(account)
    }
}

/// Host, port and path of an endpoint, without credentials. `None` for the clouds whose buckets have global names.
fn server_of(endpoint: &str) -> Option<String> {
    let url = endpoint.parse::<reqwest::Url>().ok()?;
    let host = url.host_str().filter(|host| !host.ends_with(".amazonaws.com") && !host.ends_with(".googleapis.com"))?;
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    Some(format!("{host}{port}{}", url.path().trim_end_matches('/')))
}

fn amazon_endpoint(builder: &AmazonS3Builder) -> Option<String> {
    let value = |key| builder.get_config_value(&key);
    value(AmazonS3ConfigKey::S3Endpoint).or_else(|| value(AmazonS3ConfigKey::Endpoint))
}

/// The file of CAs that the environment names, if any.
fn authorities(cloud: Cloud) -> Result<Option<Reloading<Authorities>>, String> {
    let watch = |name| env::var_os(name).filter(|path| !path.is_empty()).map(|path| Authorities::watch(path.as_ref()));
    match matches!(cloud, Cloud::Amazon).then(|| watch("AWS_CA_BUNDLE")).flatten() {
        Some(bundle) => bundle.map(Some).map_err(|error| format!("AWS_CA_BUNDLE: {error}")),
        // The library reads this file too, and decides whether it can do without.
        None => Ok(watch("SSL_CERT_FILE").and_then(Result::ok)),
    }
}

/// A client whose paths begin at that of `bucket`. Sends nothing yet.
pub(crate) fn connect(bucket: &Bucket) -> Result<Arc<dyn ObjectStore>, BackupError> {
    // The library's HTTP client takes the default of the process. An error says that it has one already.
    let _ = quorate_io::crypto_provider().install_default();
    let backoff = BackoffConfig { max_backoff: MAX_PAUSE, ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT };
    let timeout = |variable| env::var(variable).unwrap_or_else(|_| TIMEOUT.to_owned());
    let failed = |cause: String| BackupError::cannot("use", &bucket.url, cause).hint(bucket.cloud.hint());
    let url = bucket.url.as_str();
    let connector = Connector(authorities(bucket.cloud).map_err(failed)?);
    let client = match bucket.cloud {
        Cloud::Amazon => amazon()
            .map_err(failed)?
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), timeout("AWS_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .with_http_connector(connector)
            .build()
            .map(|client| within(bucket, client)),
        Cloud::Google => GoogleCloudStorageBuilder::from_env()
            .with_config(GoogleConfigKey::Client(ClientConfigKey::Timeout), timeout("GOOGLE_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .with_http_connector(connector)
            .build()
            .map(|client| within(bucket, client)),
        Cloud::Azure => MicrosoftAzureBuilder::from_env()
            .with_config(AzureConfigKey::Client(ClientConfigKey::Timeout), timeout("AZURE_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .with_http_connector(connector)
            .build()
            .map(|client| within(bucket, client)),
    };
    client.map_err(|error| {
        let unsupported = (bucket.cloud == Cloud::Google).then(unsupported_by_google).flatten();
        failed(unsupported.unwrap_or_else(|| error.to_string()))
    })
}

/// Makes the library's HTTP clients, for buckets and for credentials. They trust these CAs beside the system's.
#[derive(Debug)]
struct Connector(Option<Reloading<Authorities>>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let options = options.clone().with_dns_resolver(Arc::new(SharedResolver));
        let Some(authorities) = self.0.clone() else { return ReqwestConnector::default().connect(&options) };
        let client = ReloadingClient { options, authorities, built: Mutex::default() };
        client.current()?;
        Ok(HttpClient::new(client))
    }
}

/// An HTTP client that is built again when its CAs change.
#[derive(Debug)]
struct ReloadingClient {
    options: ClientOptions,
    authorities: Reloading<Authorities>,
    /// The last client, and the text of its CAs.
    built: Mutex<Option<(HttpClient, Vec<u8>)>>,
}

impl ReloadingClient {
    fn current(&self) -> object_store::Result<HttpClient> {
        let (mut built, authorities) = (self.built.lock(), self.authorities.current());
        if let Some((client, _)) = built.as_ref().filter(|(_, pem)| *pem == authorities.pem) {
            return Ok(client.clone());
        }
        let mut options = self.options.clone();
        for authority in &authorities.certificates {
            options = options.with_root_certificate(Certificate::from_der(authority)?);
        }
        let client = ReqwestConnector::default().connect(&options)?;
        *built = Some((client.clone(), authorities.pem.clone()));
        Ok(client)
    }
}

#[async_trait::async_trait]
impl HttpService for ReloadingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.current().map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?.execute(request).await
    }
}

/// Looks up names as all other connections do.
#[derive(Debug)]
struct SharedResolver;

impl DnsResolver for SharedResolver {
    fn resolve(&self, host: &str) -> DnsFuture {
        let host = host.to_owned();
        Box::pin(async move {
            let mut addresses = Resolver::shared().resolve(&host, 0).await?;
            // As the library does: this spreads the load over a cloud's servers.
            addresses.shuffle(&mut rand::rng());
            Ok(addresses.iter().map(SocketAddr::ip).collect())
        })
    }
}

fn within(bucket: &Bucket, client: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(PrefixStore::new(client, bucket.path.clone()))
}

/// The settings for S3, where the library's defaults differ from those of Amazon's own tools.
fn amazon() -> Result<AmazonS3Builder, String> {
    use AmazonS3ConfigKey as Key;
    // Like `from_env`, which cannot leave out a checksum that it does not know.
    let mut builder = AmazonS3Builder::new();
    let mut checksum = None;
    for (name, value) in env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str().filter(|name| name.starts_with("AWS_")), value.to_str()) else {
            continue;
        };
        match name.to_ascii_lowercase().parse() {
            Ok(Key::Checksum) => checksum = Some(value.to_owned()),
            Ok(key) => builder = builder.with_config(key, value),
            Err(_) => {}
        }
    }
    let sources = [
        Key::AccessKeyId,
        Key::WebIdentityTokenFile,
        Key::ContainerCredentialsRelativeUri,
        Key::ContainerCredentialsFullUri,
    ];
    let is_metadata_off = env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    if is_metadata_off && sources.iter().all(|key| builder.get_config_value(key).is_none()) {
        return Err(
            "no credentials are set, and AWS_EC2_METADATA_DISABLED forbids asking the machine for some".to_owned()
        );
    }
    if let Some(endpoint) = amazon_endpoint(&builder) {
        // The library panics at its first request to what is no URL.
        let url = endpoint.parse::<reqwest::Url>().ok().filter(|_| !endpoint.contains(char::is_whitespace));
        match url.as_ref().map(reqwest::Url::scheme) {
            Some("https") => {}
            Some("http") if env::var_os("AWS_ALLOW_HTTP").is_none() => builder = builder.with_allow_http(true),
            Some("http") => {}
            Some(_) | None => return Err("its endpoint must be written as https://HOST or http://HOST:PORT".to_owned()),
        }
    }
    let is_on_request =
        env::var("AWS_REQUEST_CHECKSUM_CALCULATION").is_ok_and(|it| it.eq_ignore_ascii_case("when_required"));
    Ok(match checksum {
        Some(name) if name.is_empty() || name.eq_ignore_ascii_case("none") => builder,
        Some(name) => builder.with_config(Key::Checksum, name),
        None if is_on_request => builder,
        // A bucket with Object Lock refuses uploads without a checksum.
        None => builder.with_checksum_algorithm(Checksum::SHA256),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_one_name_without_credentials() {
        for endpoint in ["https://MinIO.internal", "https://id:secret@minio.internal:443/", "http://minio.internal"] {
            assert_eq!(server_of(endpoint).as_deref(), Some("minio.internal"));
        }
        assert_eq!(server_of("http://127.0.0.1:10000/account/").as_deref(), Some("127.0.0.1:10000/account"));
        assert_eq!(server_of("https://s3.eu-west-1.amazonaws.com"), None);
    }
}
