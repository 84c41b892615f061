//! A small client of the Kubernetes API for `quorate cluster replace-pods`. It uses the service account of this pod.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use quorate_cli_common::failure::Failure;
use quorate_io::HttpClient;
use quorate_io::client_config;
use rustls::ClientConfig;
use serde_json::{Value, json};

use super::order::{Health, Membership, PodState, read_metrics};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The name of the node's container.
const CONTAINER: &str = "quorate";
const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ANSWER_BYTES: usize = 16 << 20;
/// No cluster has more members.
const MAX_PODS: u64 = 1_000;

pub(super) enum ApiError {
    /// It may work in a moment.
    Transient(String),
    /// Somebody has to change something.
    Refused(String),
}

pub(super) struct Kubernetes {
    server: SocketAddr,
    tls: ClientConfig,
    namespace: String,
}

pub(super) struct StatefulSet {
    name: String,
    replicas: u64,
    /// The label of pods with the current template.
    revision: String,
}

impl StatefulSet {
    pub(super) fn pod_names(&self) -> impl Iterator<Item = String> {
        (0..self.replicas).map(|ordinal| format!("{}-{ordinal}", self.name))
    }
}

impl Kubernetes {
    pub(super) fn of_this_pod() -> Result<Self, Failure> {
        let variable = |name| std::env::var(name).unwrap_or_default();
        let server =
            variable("KUBERNETES_SERVICE_HOST").parse().ok().zip(variable("KUBERNETES_SERVICE_PORT").parse().ok());
        let namespace = std::fs::read_to_string(Path::new(ACCOUNT).join("namespace"));
        let (Some((host, port)), Ok(namespace)) = (server, namespace) else {
            let failure = Failure::usage("this is no pod with a service account");
            return Err(failure.hint("run the command as a job: see docs/operate/kubernetes.md"));
        };
        let tls = client_config(Some(&Path::new(ACCOUNT).join("ca.crt")), None, "");
        let tls = tls.map_err(|error| Failure::new(error.to_string()))?;
        Ok(Self { server: SocketAddr::new(host, port), tls, namespace: namespace.trim().to_owned() })
    }

    pub(super) async fn stateful_set(&self, name: &str) -> Result<StatefulSet, ApiError> {
        let Some(set) = self.call(Method::GET, "apis/apps/v1", &format!("statefulsets/{name}"), None).await? else {
            return Err(ApiError::Refused(format!("the namespace {} has no StatefulSet {name}", self.namespace)));
        };
        if set["spec"]["updateStrategy"]["type"] != "OnDelete" {
            let why = format!("Kubernetes replaces the pods of {name} by itself: set its updateStrategy to OnDelete");
            return Err(ApiError::Refused(why));
        }
        let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        let Some(revision) = set["status"]["updateRevision"].as_str().filter(|_| is_observed) else {
            return Err(ApiError::Transient(format!("Kubernetes has not yet looked at the change of {name}")));
        };
        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(1).min(MAX_PODS);
        Ok(StatefulSet { name: name.to_owned(), replicas, revision: revision.to_owned() })
    }

    pub(super) async fn pod(&self, name: String, set: &StatefulSet) -> Result<PodState, ApiError> {
        let pod = self.call(Method::GET, "api/v1", &format!("pods/{name}"), None).await?;
        let Some(pod) = pod.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()) else {
            let health = Health::Unhealthy("is being replaced");
            return Ok(PodState { name, outdated: None, health, membership: Membership::default() });
        };
        let is_old = pod["metadata"]["labels"]["controller-revision-hash"] != set.revision;
        let outdated = pod["metadata"]["uid"].as_str().filter(|_| is_old).map(str::to_owned);
        let (health, membership) = inspect(&pod).await;
        Ok(PodState { name, outdated, health, membership })
    }

    /// Evicts a pod, which Kubernetes refuses while a drain has used up the disruption budget. Pods that crash use up the
    /// budget too, so an inactive pod is then deleted.
    pub(super) async fn stop(&self, name: &str, uid: &str, is_inactive: bool) -> Result<(), ApiError> {
        let options = json!({ "preconditions": { "uid": uid } });
        let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name }, "deleteOptions": options });
        match self.call(Method::POST, "api/v1", &format!("pods/{name}/eviction"), Some(eviction)).await {
            Err(ApiError::Transient(_)) if is_inactive => {
                self.call(Method::DELETE, "api/v1", &format!("pods/{name}"), Some(options)).await.map(drop)
            }
            evicted => evicted.map(drop),
        }
    }

    /// Writes the value of `cluster.form` that the nodes start with from now on.
    pub(super) async fn record_formed(&self, config_map: &str) -> Result<(), ApiError> {
        let patch = json!({ "data": { "form": "false" } });
        let patched = self.call(Method::PATCH, "api/v1", &format!("configmaps/{config_map}"), Some(patch)).await?;
        let missing = || ApiError::Refused(format!("the namespace {} has no ConfigMap {config_map}", self.namespace));
        patched.map(drop).ok_or_else(missing)
    }

    /// The answer to a request; `None` if the object does not exist.
    async fn call(
        &self,
        method: Method,
        group: &str,
        object: &str,
        body: Option<Value>,
    ) -> Result<Option<Value>, ApiError> {
        // Kubernetes renews the file.
        let token = std::fs::read_to_string(Path::new(ACCOUNT).join("token"))
            .map_err(|error| ApiError::Refused(format!("cannot read {ACCOUNT}/token: {error}")))?;
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .header(AUTHORIZATION, format!("Bearer {}", token.trim()))
            .header(CONTENT_TYPE, kind)
            .body(body.map(|body| body.to_string()).unwrap_or_default())
            .map_err(|_| ApiError::Refused(format!("{ACCOUNT}/token holds no token")))?;
        let url = format!("https://{}/{group}/namespaces/{}/{object}", self.server, self.namespace);
        let answer = exchange(&url, Some(self.tls.clone()), request).await;
        let (status, text) = answer.map_err(|why| ApiError::Transient(format!("Kubernetes does not answer: {why}")))?;
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        let why =
            format!("Kubernetes answers {status} for {object}: {}", answer["message"].as_str().unwrap_or_default());
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::CONFLICT => Err(ApiError::Transient(why)),
            _ if status.is_client_error() => Err(ApiError::Refused(why)),
            _ if status.is_success() && answer.is_object() => Ok(Some(answer)),
            _ => Err(ApiError::Transient(why)),
        }
    }
}

/// The health of a pod, and the membership that its node reports.
async fn inspect(pod: &Value) -> (Health, Membership) {
    fn each(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let status = &pod["status"];
    let is_stopped = match each(&status["containerStatuses"]).find(|container| container["name"] == CONTAINER) {
        Some(container) => container["state"]["waiting"].is_object() || container["state"]["terminated"].is_object(),
        None => matches!(status["phase"].as_str(), Some("Pending" | "Failed" | "Succeeded")),
    };
    let containers = each(&pod["spec"]["containers"]).filter(|container| container["name"] == CONTAINER);
    let port = containers.flat_map(|container| each(&container["ports"])).find(|port| port["name"] == "metrics");
    let port = port.and_then(|port| u16::try_from(port["containerPort"].as_u64()?).ok());
    let host = status["podIP"].as_str().and_then(|host| host.parse::<IpAddr>().ok());
    let (health, membership) = match (host, port) {
        _ if is_stopped => return (Health::Inactive("is not running"), Membership::default()),
        (_, None) => (Health::Follower, Membership::default()),
        (None, _) => (Health::Unhealthy("has no address"), Membership::default()),
        (Some(host), Some(port)) => {
            match exchange(&format!("http://{}/metrics", SocketAddr::new(host, port)), None, Request::default()).await {
                Ok((StatusCode::OK, text)) => read_metrics(&text),
                _ => (Health::Unhealthy("does not answer at its metrics port"), Membership::default()),
            }
        }
    };
    let is_ready = each(&status["conditions"]).any(|is| is["type"] == "Ready" && is["status"] == "True");
    (if is_ready || health.problem().is_some() { health } else { Health::Unhealthy("is not ready") }, membership)
}

async fn exchange(
    url: &str,
    tls: Option<ClientConfig>,
    request: Request<String>,
) -> Result<(StatusCode, String), String> {
    let client = HttpClient::direct(url.parse().map_err(|error| format!("{error}"))?, tls, TIMEOUT);
    let answer = async {
        let (head, body) = client.send(request.map(Into::into)).await.map_err(|error| error.to_string())?.into_parts();
        let body = Limited::new(body, MAX_ANSWER_BYTES).collect().await.map_err(|error| error.to_string())?;
        Ok((head.status, String::from_utf8_lossy(&body.to_bytes()).into_owned()))
    };
    tokio::time::timeout(TIMEOUT, answer).await.unwrap_or_else(|_| Err("the time limit has passed".to_owned()))
}
