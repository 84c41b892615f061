//! Extracts the JWT claims from an HTTP request that a gateway (a reverse proxy such as nginx) wants authorized. The
//! token comes from a header or a cookie, and its signature is verified here or by the gateway.

use std::path::Path;
use std::sync::Arc;

use http::header::{AUTHORIZATION, COOKIE, ORIGIN, UPGRADE};
use http::{HeaderMap, HeaderName};
use quorate_tokens::{IssuerAddress, IssuerKeys, JwtSettings, Keys, TokenFault, UnverifiedToken, now_s};
use serde_json::{Map, Value};

use crate::gate_decision::OriginalRequest;
use crate::rules::{MappingError, Rules, single};

/// Who verifies the signatures of tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trust {
    /// This gate, with the keys from the mapping file.
    Verify,
    /// The gateway, before it asks: every token is trusted. Only safe if nobody else can reach the listener.
    Gateway,
}

/// Finds the claims of a request's token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tokens {
    settings: JwtSettings,
    source: Source,
}

/// Why claims are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// One of these keys has signed them.
    Keys(Keys),
    /// One of the keys that this issuer publishes has signed them.
    Issuer(Arc<IssuerKeys>),
    /// The gateway has verified the token.
    Gateway,
    /// The claims were given without a token.
    Given(Map<String, Value>),
}

impl Tokens {
    /// Loads the keys that the file of `rules` names. Without keys, rules that need a token are an error, unless the
    /// gateway is trusted.
    pub fn load(rules: &Rules, trust: Trust) -> Result<Self, MappingError> {
        let settings = rules.jwt().clone();
        let wrong = |line: Option<usize>, message: String| {
            let position = line.map(|line| (line, 1));
            MappingError { file: rules.file().to_owned(), position, message }
        };
        let source = match (trust, &settings.keys) {
            (Trust::Gateway, _) => Source::Gateway,
            (Trust::Verify, _) if settings.discovery => {
                let address = IssuerAddress::new(settings.issuer.as_deref().unwrap_or_default(), None);
                let address = address.map_err(|error| wrong(None, error.to_string()))?;
                Source::Issuer(IssuerKeys::new(address.with_proxy(rules.discovery_proxy().cloned())))
            }
            (Trust::Verify, Some(keys)) if keys.to_string_lossy().contains("://") => {
                let message = format!(
                    "the keys {} are an address, but must be a file: write `discovery = true` in their place, or \
                     download them, again whenever they change; the file is reloaded automatically",
                    keys.display()
                );
                return Err(wrong(None, message));
            }
            (Trust::Verify, Some(keys)) => {
                let path = Path::new(rules.file()).parent().unwrap_or(Path::new("")).join(keys);
                let read = Keys::read_file(&path);
                Source::Keys(read.map_err(|error| wrong(None, format!("the keys {}: {error}", path.display())))?)
            }
            (Trust::Verify, None) if rules.first_claim().is_some() => {
                const MESSAGE: &str = "this rule needs the claims of a token, but there are no keys to verify one: \
                                       name them with `keys` or `discovery` in [jwt], or use --gateway-verifies if the gateway \
                                       verifies tokens";
                return Err(wrong(rules.first_claim(), MESSAGE.to_owned()));
            }
            (Trust::Verify, None) => Source::Keys(Keys::default()),
        };
        Ok(Self { settings, source })
    }

    /// The public parts of the keys that tokens are verified with now.
    pub(crate) fn key_material(&self) -> Option<Vec<u8>> {
        match &self.source {
            Source::Keys(keys) => Some(keys.material()),
            Source::Issuer(issuer) => issuer.current(now_s()).map(|keys| keys.material()),
            Source::Gateway | Source::Given(_) => None,
        }
    }

    /// Uses these claims for every request, to try out rules.
    pub fn given(claims: Map<String, Value>) -> Self {
        Self { settings: JwtSettings::default(), source: Source::Given(claims) }
    }

    /// The claims of the request's token, or why there are none that can be trusted.
    pub(crate) fn claims(&self, original: &OriginalRequest<'_>) -> Result<Map<String, Value>, String> {
        const NO_KEYS: &str = "the issuer of tokens has not been reached within a day; the log says why";
        let now = now_s();
        let published;
        let keys = match &self.source {
            Source::Given(claims) => return Ok(claims.clone()),
            Source::Keys(keys) => Some(keys),
            Source::Issuer(issuer) => {
                published = issuer.current(now).ok_or(NO_KEYS)?;
                Some(published.as_ref())
            }
            Source::Gateway => None,
        };
        let claims = quorate_tokens::claims(self.token(original)?, keys, &self.settings, now);
        // A new key may have the id of the old one. Nothing waits for it, or each token would be verified twice.
        if let (Err(TokenFault::Signature), Some(issuer)) = (&claims, self.issuer()) {
            drop(issuer.fetch_for_new_key());
        }
        claims.map_err(|fault| fault.to_string())
    }

    fn token<'h>(&self, original: &OriginalRequest<'h>) -> Result<&'h str, String> {
        let JwtSettings { header, cookie, .. } = &self.settings;
        let headers = original.headers;
        let cookie = cookie.as_deref().filter(|_| !headers.contains_key(header));
        let token = match cookie {
            Some(cookie) => token_from_cookie(cookie, original)?,
            None => token_from_header(header, headers)?,
        };
        if self.source == Source::Gateway {
            check_token_characters(token)?;
            match cookie {
                Some(cookie) => check_cookie_spelling(cookie, token, headers)?,
                None => check_header_spelling(header, token, headers)?,
            }
        }
        Ok(token)
    }

    /// The keys of the issuer, if they are discovered.
    pub(crate) fn issuer(&self) -> Option<&Arc<IssuerKeys>> {
        match &self.source {
            Source::Issuer(keys) => Some(keys),
            Source::Keys(_) | Source::Gateway | Source::Given(_) => None,
        }
    }

    /// Continues with the keys that `before` has fetched, if it has the same issuer.
    pub(crate) fn continuing(self, before: &Self) -> Self {
        if self.source == before.source { Self { source: before.source.clone(), ..self } } else { self }
    }

    /// Whether no token can be verified, because the issuer does not answer.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.issuer().is_some_and(|keys| keys.current(now_s()).is_none())
    }

    /// What to wait for before a request is decided: the fetch of the issuer's keys, if its token names a new one.
    pub fn pending(&self, original: &OriginalRequest<'_>) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.issuer()?.fetch_for(&UnverifiedToken::read(self.token(original).ok()?)?)
    }
}

fn token_from_header<'h>(name: &HeaderName, headers: &'h HeaderMap) -> Result<&'h str, String> {
    let text = single(headers, name)?;
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token.trim()),
        Some(_) => Err(format!("the header {name} has no Bearer token")),
        None => Ok(text),
    }
}

// A token that only the gateway verifies. Gateways pass on a token that they do not recognize, as Envoy does after `bearer`. So
// such a token counts only in the spelling that every gateway recognizes.

/// RFC 6750, section 2.1.
fn check_token_characters(token: &str) -> Result<(), String> {
    let is_valid = token.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~+/=".contains(&b));
    if is_valid { Ok(()) } else { Err("the token has invalid characters".to_owned()) }
}

fn check_header_spelling(name: &HeaderName, token: &str, headers: &HeaderMap) -> Result<(), String> {
    let value = single(headers, name)?;
    if value.strip_prefix("Bearer ") == Some(token) || (*name != AUTHORIZATION && value == token) {
        return Ok(());
    }
    Err(format!("the header {name} is not exactly `Bearer TOKEN`, so the gateway may not have verified the token"))
}

fn check_cookie_spelling(name: &str, token: &str, headers: &HeaderMap) -> Result<(), String> {
    let lines: Vec<_> = headers.get_all(COOKIE).iter().map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
    let cookies = lines.join(";");
    // Some gateways ignore the case of a name, or also end a cookie at a comma. They could verify a namesake instead.
    let after_commas = cookies.split(';').flat_map(|cookie| cookie.split(',').skip(1)).filter(|it| it.contains('='));
    let names = cookies.split(';').chain(after_commas).filter_map(|cookie| cookie.split('=').next());
    let namesakes = names.filter(|found| found.trim().eq_ignore_ascii_case(name)).count();
    let exact = [format!("{name}={token}"), format!("{name}=\"{token}\"")];
    let is_exact = cookies.split(';').any(|cookie| exact.iter().any(|it| it == cookie.trim_matches(' ')));
    if namesakes == 1 && is_exact {
        return Ok(());
    }
    Err(format!("the cookie {name} is ambiguous, so the gateway may not have verified its token"))
}

// A token in a cookie. Browsers send cookies also with requests that pages of other sites make, so such a token counts only
// where these can do nothing with it: they cannot read an answer, but they could change something, or open a websocket.

fn token_from_cookie<'h>(name: &str, original: &OriginalRequest<'h>) -> Result<&'h str, String> {
    let all = original.headers.get_all(COOKIE).iter().flat_map(|value| value.as_bytes().split(|b| *b == b';'));
    let mut found = all.filter_map(|cookie| {
        let (found, value) = std::str::from_utf8(cookie).ok()?.split_once('=')?;
        (found.trim() == name).then(|| value.trim().trim_matches('"'))
    });
    let token = found.next().ok_or_else(|| format!("there is neither a header with a token nor a cookie {name}"))?;
    // A neighbouring site can add one for its parent domain.
    if found.next().is_some() {
        return Err(format!("the cookie {name} is there twice"));
    }
    if !is_harmless(original) {
        is_own_page(original).map_err(|why| {
            format!("the token is in a cookie, which counts here only for the site's own pages: {why}")
        })?;
    }
    Ok(token)
}

/// Whether the request only reads. Not every gateway passes on `Upgrade`, but browsers mark websockets in other headers, too.
fn is_harmless(OriginalRequest { method, headers, .. }: &OriginalRequest<'_>) -> bool {
    let is_of_websockets = |name: &HeaderName| *name == UPGRADE || name.as_str().starts_with("sec-websocket-");
    ["GET", "HEAD"].contains(method) && !headers.keys().any(is_of_websockets)
}

/// Checks that a page of the request's own host made it.
fn is_own_page(original: &OriginalRequest<'_>) -> Result<(), String> {
    let origin = single(original.headers, &ORIGIN)?;
    // Under `Referrer-Policy: no-referrer`, browsers hide the origin of a form. No page can set `Sec-Fetch-Site`, which is
    // `same-site` for a sibling domain, and `cross-site` for a sandboxed frame or after a redirect through another site.
    if origin == "null" {
        let site = single(original.headers, &HeaderName::from_static("sec-fetch-site"));
        let is_own = site.is_ok_and(|site| site == "same-origin");
        return if is_own {
            Ok(())
        } else {
            Err("`Origin` is null, and `Sec-Fetch-Site` is not same-origin".to_owned())
        };
    }
    let host = original.host.ok_or("the gateway does not say which host the request is for")?;
    let port = |scheme: &str| match scheme {
        "https" => Some("443"),
        "http" => Some("80"),
        _ => None,
    };
    let (scheme, of_page) = origin.split_once("://").ok_or_else(|| format!("`Origin` is {origin}"))?;
    let default = port(scheme).ok_or_else(|| format!("`Origin` is {origin}"))?;
    let whole = |host: &str| match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => (name.to_ascii_lowercase(), port.to_owned()),
        Some(_) | None => (host.to_ascii_lowercase(), default.to_owned()),
    };
    if whole(of_page) == whole(host) { Ok(()) } else { Err(format!("`Origin` is {origin}, and the host is {host}")) }
}
