//! Finds an installed gateway, such as nginx, and runs it for a test on its own ports, with the configuration from the
//! documentation.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::backends::Backends;

/// The longest time for a gateway to start, or to respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The directory of the published configurations.
pub(super) const DOCUMENTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/examples/gateways");

/// The text of a published file.
pub(super) fn documented(name: &str) -> String {
    fs::read_to_string(Path::new(DOCUMENTED).join(name)).expect(name)
}

/// Who connects to the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peer {
    Client,
    /// A load balancer that the gateway trusts. It adds the client's address to `X-Forwarded-For`, and passes other headers on.
    Balancer,
}

impl Peer {
    /// The address that the edge and the application must get.
    pub(super) fn client_address(self) -> &'static str {
        match self {
            Self::Client => "127.0.0.1",
            Self::Balancer => "203.0.113.9",
        }
    }

    /// The headers that a gateway of this kind gets, if the client sends `headers`.
    fn forwarded<'a>(self, kind: Kind, headers: &[(&'a str, &str)]) -> Vec<(&'a str, String)> {
        let mut headers: Vec<_> = headers.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        if self == Self::Client {
            return headers;
        }
        let address = self.client_address();
        match headers.iter_mut().rfind(|(name, _)| *name == "X-Forwarded-For") {
            Some((_, addresses)) => *addresses = format!("{addresses}, {address}"),
            None => headers.push(("X-Forwarded-For", address.to_owned())),
        }
        // The documentation demands this of a balancer in front of Traefik.
        if kind == Kind::Traefik {
            headers.retain(|(name, _)| *name != "X-Real-IP");
            headers.push(("X-Real-IP", address.to_owned()));
        }
        headers
    }
}

impl Kind {
    /// Writes the configuration into `home`, and returns the program's arguments.
    fn configure(self, home: &Path, listen: SocketAddr, sites: &Backends, peer: Peer) -> Vec<String> {
        let aimed = |text: &str| {
            let mut text = text.to_owned();
            for (port, address) in [(8080, listen), (8081, sites.application), (50201, sites.decider)] {
                text = text.replace(&format!(":{port}"), &format!(":{}", address.port()));
                text = text.replace(&format!(": {port} "), &format!(": {} ", address.port()));
            }
            text
        };
        let mut text = aimed(&documented(self.files()[0]));
        if peer == Peer::Balancer {
            text = text.replace("## ", "").replace("192.0.2.1", "127.0.0.1");
        }
        let file = |name: &str, text: &str| {
            let path = home.join(name);
            fs::write(&path, text).expect("the directory is writable");
            path.display().to_string()
        };
        let directory = home.display().to_string();
        match self {
            Self::Nginx => {
                let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                    .map(|name| format!("{name}_temp_path {directory}/{name};"));
                let text = text.replace("auth_request /quorate;", "auth_request /quorate; client_max_body_size 10m;");
                let http = format!("access_log off; {}\n{text}", paths.concat());
                // A single process, so that killing it leaves none behind.
                let alone = format!("daemon off; master_process off; pid {directory}/pid; error_log stderr;");
                let whole = format!("{alone} events {{}}\nhttp {{ {http} }}");
                vec![
                    "-e".to_owned(),
                    "stderr".to_owned(),
                    "-p".to_owned(),
                    directory,
                    "-c".to_owned(),
                    file("nginx.conf", &whole),
                ]
            }
            Self::Caddy => {
                if peer == Peer::Balancer {
                    assert!(text.contains("uri /auth\n"), "{text}");
                    text = text.replace("uri /auth\n", "uri /auth\ntrusted_proxies 127.0.0.1\n");
                }
                let whole = format!("{{\n\tadmin off\n\tauto_https off\n}}\n{text}");
                ["run", "--adapter", "caddyfile", "--config", &file("Caddyfile", &whole)].map(str::to_owned).to_vec()
            }
            Self::Traefik => {
                let rules = file("rules.yaml", &text);
                let mut arguments =
                    vec![format!("--entryPoints.web.address={listen}"), format!("--providers.file.filename={rules}")];
                arguments.push("--global.checkNewVersion=false".to_owned());
                if peer == Peer::Balancer {
                    assert!(text.contains("trustForwardHeader: true"), "{text}");
                    arguments.push("--entryPoints.web.forwardedHeaders.trustedIPs=127.0.0.1/32".to_owned());
                }
                arguments
            }
            Self::Envoy => {
                let config = file("envoy.yaml", &text);
                ["-c", &config, "--concurrency", "1", "--disable-hot-restart", "-l", "warn"].map(str::to_owned).to_vec()
            }
            Self::Haproxy => {
                file("haproxy.lua", &aimed(&documented("haproxy.lua")));
                let config = file("haproxy.cfg", &text.replace("/etc/haproxy", &directory));
                ["-db", "-f", &config].map(str::to_owned).to_vec()
            }
            Self::Httpd => {
                file("httpd.lua", &aimed(&documented("httpd.lua")));
                let modules = ["mpm_event", "authz_core", "lua", "proxy", "proxy_http", "remoteip"]
                    .map(|name| format!("LoadModule {name}_module ${{HTTPD_MODULES}}/mod_{name}.so\n"));
                let files =
                    format!("ServerName gate\nPidFile {directory}/pid\nErrorLog {directory}/log\nMutex posixsem\n");
                let whole = format!("{files}{}{}", modules.concat(), text.replace("/etc/apache2", &directory));
                // A single process, so that killing it leaves none behind.
                ["-X", "-d", &directory, "-f", &file("httpd.conf", &whole)].map(str::to_owned).to_vec()
            }
        }
    }
}

pub(super) struct Gateway {
    process: Child,
    address: SocketAddr,
    kind: Kind,
    pub(super) peer: Peer,
    _home: TempDir,
}

impl Gateway {
    pub(super) async fn start(kind: Kind, program: &Path, sites: &Backends, peer: Peer) -> Self {
        let home = TempDir::new().expect("a directory");
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let address = free.expect("a free port");
        let mut command = Command::new(program);
        command
            .args(kind.configure(home.path(), address, sites, peer))
            .env("HOME", home.path())
            .current_dir(home.path());
        let process = command.stdin(Stdio::null()).spawn().expect("it can be started");
        let mut gateway = Self { process, address, kind, peer, _home: home };
        let begun = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            let ended = gateway.process.try_wait().expect("a child can be asked");
            assert!(ended.is_none() && begun.elapsed() < TIMEOUT, "{kind:?} does not listen: {ended:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // Traefik listens before it has read its configuration.
        while gateway.send("GET /health HTTP/1.1", &[], "").await == 404 && begun.elapsed() < TIMEOUT {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        gateway
    }

    /// Sends a request exactly as given, unlike client libraries, and returns the status. A body is sent in chunks,
    /// unless `headers` has its true length.
    pub(super) async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> u16 {
        let has = |name: &str| headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
        let mut request = format!("{line}\r\n");
        let usual = [("Host", "shop.example.com"), ("Connection", "close")];
        let all: Vec<_> = usual.iter().filter(|(name, _)| !has(name)).chain(headers).copied().collect();
        for (name, value) in self.peer.forwarded(self.kind, &all) {
            request += &format!("{name}: {value}\r\n");
        }
        request += &match body.len() {
            0 if ["PUT", "POST"].iter().any(|method| line.starts_with(method)) => {
                "Content-Length: 0\r\n\r\n".to_owned()
            }
            0 => "\r\n".to_owned(),
            length if headers.iter().any(|(name, value)| *name == "Content-Length" && value.parse() == Ok(length)) => {
                format!("\r\n{body}")
            }
            length => format!("Transfer-Encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n"),
        };
        let exchange = async {
            let mut connection = BufReader::new(TcpStream::connect(self.address).await?);
            connection.write_all(request.as_bytes()).await?;
            let mut status = String::new();
            connection.read_line(&mut status).await?;
            std::io::Result::Ok(status)
        };
        let status = tokio::time::timeout(TIMEOUT, exchange).await.expect("an answer in time").expect("an answer");
        let code = status.split(' ').nth(1).and_then(|code| code.trim().parse().ok());
        code.unwrap_or_else(|| panic!("{line}: no answer of HTTP: {status:?}"))
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        // Both fail only if the process has already ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

// The gateways that are tested, and where each is installed.

/// The tested gateways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Nginx,
    Caddy,
    Traefik,
    Envoy,
    Haproxy,
    Httpd,
}

impl Kind {
    /// The published files: the configuration, and what it needs.
    pub(super) fn files(self) -> &'static [&'static str] {
        match self {
            Self::Nginx => &["nginx.conf"],
            Self::Caddy => &["Caddyfile"],
            Self::Traefik => &["traefik.yaml"],
            Self::Envoy => &["envoy.yaml"],
            Self::Haproxy => &["haproxy.cfg", "haproxy.lua"],
            Self::Httpd => &["httpd.conf", "httpd.lua"],
        }
    }

    /// The path of the program, if it is installed.
    pub(super) fn program(self) -> Option<PathBuf> {
        let name = match self {
            Self::Nginx => "nginx",
            Self::Caddy => "caddy",
            Self::Traefik => "traefik",
            Self::Envoy => "envoy",
            Self::Haproxy => "haproxy",
            // A build with LuaSocket; the usual `httpd` may lack it.
            Self::Httpd => "httpd-lua",
        };
        let path = std::env::var_os("PATH").unwrap_or_default();
        let directories = std::env::var_os("QUORATE_GATEWAYS").map(PathBuf::from).into_iter();
        let directories = directories.chain(std::env::split_paths(&path)).chain([PathBuf::from("/usr/sbin")]);
        directories.map(|directory| directory.join(name)).find(|program| program.is_file())
    }
}
