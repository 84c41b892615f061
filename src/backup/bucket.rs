//! The client of a bucket, set up by its cloud's usual variables. The library signs requests, follows the pages of lists, and
//! repeats what was throttled or has failed.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientConfigKey, ObjectStore, RetryConfig};

use crate::ArchiveError;
use crate::address::{Bucket, Cloud};

/// The time limit of a request, which carries one part of a file at most.
const TIMEOUT: &str = "120s";
const RETRIES: usize = 10;
const MAX_PAUSE: Duration = Duration::from_secs(3);
/// No request is repeated after this long. Its signature lasts five minutes at least.
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);

impl Cloud {
    /// What to look at if a request fails.
    pub(crate) fn hint(self) -> &'static str {
        match self {
            Self::Amazon => {
                "the bucket must exist; see AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, for another server than \
                 Amazon's, AWS_ENDPOINT_URL"
            }
            Self::Google => "the bucket must exist; see GOOGLE_APPLICATION_CREDENTIALS",
            Self::Azure => "the container must exist; see AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        }
    }
}

/// A client whose paths begin at that of `bucket`. Sends nothing yet.
pub(crate) fn connect(bucket: &Bucket) -> Result<Arc<dyn ObjectStore>, ArchiveError> {
    // The library's HTTP client takes the default of the process. An error says that it has one already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let backoff = BackoffConfig { max_backoff: MAX_PAUSE, ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT };
    let timeout = |variable| std::env::var(variable).unwrap_or_else(|_| TIMEOUT.to_owned());
    let failed = |cause: String| ArchiveError::cannot("use", &bucket.url, cause).hint(bucket.cloud.hint());
    let url = bucket.url.as_str();
    let client = match bucket.cloud {
        Cloud::Amazon => amazon()
            .map_err(failed)?
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), timeout("AWS_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .build()
            .map(|client| within(bucket, client)),
        Cloud::Google => GoogleCloudStorageBuilder::from_env()
            .with_config(GoogleConfigKey::Client(ClientConfigKey::Timeout), timeout("GOOGLE_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .build()
            .map(|client| within(bucket, client)),
        Cloud::Azure => MicrosoftAzureBuilder::from_env()
            .with_config(AzureConfigKey::Client(ClientConfigKey::Timeout), timeout("AZURE_TIMEOUT"))
            .with_url(url)
            .with_retry(retry)
            .build()
            .map(|client| within(bucket, client)),
    };
    client.map_err(|error| failed(error.to_string()))
}

fn within(bucket: &Bucket, client: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(PrefixStore::new(client, bucket.path.clone()))
}

/// The settings for S3, where the library's defaults differ from those of Amazon's own tools.
fn amazon() -> Result<AmazonS3Builder, String> {
    use AmazonS3ConfigKey as Key;
    let mut builder = AmazonS3Builder::from_env();
    let sources = [
        Key::AccessKeyId,
        Key::WebIdentityTokenFile,
        Key::ContainerCredentialsRelativeUri,
        Key::ContainerCredentialsFullUri,
    ];
    let is_metadata_off =
        std::env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
    if is_metadata_off && sources.iter().all(|key| builder.get_config_value(key).is_none()) {
        return Err(
            "no credentials are set, and AWS_EC2_METADATA_DISABLED forbids asking the machine for some".to_owned()
        );
    }
    if let Some(endpoint) =
        builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint))
    {
        // The library panics at its first request to what is no URL.
        let url = endpoint.parse::<reqwest::Url>().ok().filter(|_| !endpoint.contains(char::is_whitespace));
        match url.as_ref().map(reqwest::Url::scheme) {
            Some("https") => {}
            Some("http") if std::env::var_os("AWS_ALLOW_HTTP").is_none() => builder = builder.with_allow_http(true),
            Some("http") => {}
            Some(_) | None => return Err("its endpoint must be written as https://HOST or http://HOST:PORT".to_owned()),
        }
    }
    // A bucket with Object Lock refuses uploads without a checksum.
    if builder.get_config_value(&Key::Checksum).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(builder)
}
