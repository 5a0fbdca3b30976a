//! Sends requests to Nacos, and logs in when Nacos demands it.

use std::io::Read;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_protocol::encoding::{pem, saved_text};
use ureq::http::{Response, Uri};
use ureq::tls::{PemItem, TlsConfig, parse_pem};
use ureq::{Agent, Body, RequestBuilder};

use super::NacosLogin;
use crate::lock::locked;
use crate::response::nacos::LoginToken;
use crate::response::parse;
use crate::routes::is_unknown_path;
use crate::{Fallible, ImportOptions, StatusError};

const LISTENER_PATH: &str = "v1/cs/configs/listener";
/// Nacos takes a client's address from this header. No beta lists this one, whereas one may list the address of this host.
pub(super) const OUTSIDE_BETA: (&str, &str) = ("X-Forwarded-For", "0.0.0.0");
/// The minimum time between two logins, each of which costs Nacos a bcrypt hash.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The lifetime of a token with the default settings of Nacos.
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(18_000);
const PASSWORD_VARIABLE: &str = "NACOS_PASSWORD";
const SYSTEM_AUTHORITIES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

pub(super) struct SourceTransport {
    agent: Agent,
    url: String,
    username: String,
    password: Option<String>,
    /// The last login or the reason for its refusal, and when that was.
    login: Mutex<Option<(Result<NacosLogin, String>, Instant)>>,
}

impl SourceTransport {
    pub(super) fn new(args: &ImportOptions) -> Result<Self, String> {
        let url = base_url(&args.url)?;
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .user_agent("rollcall-import-nacos")
            .max_idle_connections(2 * limits::IMPORT_REQUESTS_MAX)
            .max_idle_connections_per_host(2 * limits::IMPORT_REQUESTS_MAX)
            .timeout_connect(Some(limits::IMPORT_SHORT_TIMEOUT))
            .timeout_recv_response(Some(limits::IMPORT_LONG_TIMEOUT))
            .timeout_per_read(Some(limits::IMPORT_LONG_TIMEOUT));
        if url.starts_with("https:") {
            config = config.tls_config(tls(args.nacos_ca.as_deref())?);
        }
        let password = match &args.password_file {
            Some(path) => {
                let text = saved_text::decode(read_file(path)?);
                let text = text.map_err(|why| format!("{} {why}", path.display()))?;
                Some(text.trim_end_matches(['\r', '\n']).to_owned())
            }
            None => std::env::var(PASSWORD_VARIABLE).ok(),
        };
        Ok(Self {
            agent: config.build().new_agent(),
            url,
            username: args.username.clone(),
            password,
            login: Mutex::default(),
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// The status and the body of the response. `target` is relative to the context path.
    pub(super) fn get(&self, target: &str) -> Fallible<(u16, Vec<u8>)> {
        let url = format!("{}/{target}", self.url);
        self.send_with_login(|token| with_token(self.agent.get(&url), token).call())
            .map(status_and_body)
    }

    /// Like [`Self::get`], for a path of the client API, on which a beta would take precedence.
    pub(super) fn get_outside_beta(&self, target: &str) -> Fallible<Response<Vec<u8>>> {
        let url = format!("{}/{target}", self.url);
        self.send_with_login(|token| outside_beta(with_token(self.agent.get(&url), token)).call())
    }

    /// The status that a client without a token gets.
    pub(super) fn anonymous_status(&self, target: &str) -> Fallible<u16> {
        let url = format!("{}/{target}", self.url);
        Ok(self.send(|| self.agent.get(&url).call())?.status().as_u16())
    }

    /// Polls the config listener, which responds at once and compares the ordinary content.
    pub(super) fn listen(&self, probes: &str) -> Fallible<(u16, Vec<u8>)> {
        let url = format!("{}/{LISTENER_PATH}", self.url);
        self.send_with_login(|token| {
            outside_beta(with_token(self.agent.post(&url), token))
                // Without a timeout, Nacos leaves the body empty.
                .header("Long-Pulling-Timeout", "10000")
                .header("Long-Pulling-Timeout-No-Hangup", "true")
                .send_form([("Listening-Configs", probes)])
        })
        .map(status_and_body)
    }

    pub(super) fn log_in(&self) -> Fallible<NacosLogin> {
        let mut last = locked(&self.login);
        if let Some((result, at)) = &*last
            && at.elapsed() < LOGIN_INTERVAL_MIN
        {
            return result.clone().map_err(StatusError::Unavailable);
        }
        let (status, body) = self.send_password()?;
        let result = match parse::<LoginToken>(&body) {
            Some(login) => Ok(NacosLogin {
                token: login.access_token,
                ttl: login.token_ttl.0.map_or(DEFAULT_TOKEN_TTL, Duration::from_secs),
            }),
            // Some releases return 500 for a wrong name or password.
            None => Err(format!(
                "Nacos refused the login of {:?} (HTTP {status}); check the user name and the password, in which quotes and spaces count",
                self.username
            )),
        };
        *last = Some((result.clone(), Instant::now()));
        result.map_err(StatusError::Unavailable)
    }

    fn send_password(&self) -> Fallible<(u16, Vec<u8>)> {
        let Some(password) = &self.password else {
            return Err(StatusError::Unavailable(format!(
                "Nacos requires a login; set {PASSWORD_VARIABLE} or use --password-file"
            )));
        };
        let form = [("username", &self.username), ("password", password)];
        let post = |path: &str| {
            self.send(|| self.agent.post(format!("{}/{path}", self.url)).send_form(form))
                .map(status_and_body)
        };
        match post("v1/auth/login")? {
            (status, _) if is_unknown_path(status) => post("v3/auth/user/login"),
            response => Ok(response),
        }
    }

    /// The token of the last login.
    pub(super) fn token(&self) -> Option<String> {
        match &*locked(&self.login) {
            Some((Ok(login), _)) => Some(login.token.clone()),
            _ => None,
        }
    }

    fn send_with_login(
        &self,
        attempt: impl Fn(Option<&str>) -> Result<Response<Body>, ureq::Error>,
    ) -> Fallible<Response<Vec<u8>>> {
        let token = self.token();
        match self.send(|| attempt(token.as_deref()))? {
            response if matches!(response.status().as_u16(), 401 | 403) => {
                let login = self.log_in()?;
                self.send(|| attempt(Some(&login.token)))
            }
            response => Ok(response),
        }
    }

    fn send(
        &self,
        attempt: impl Fn() -> Result<Response<Body>, ureq::Error>,
    ) -> Fallible<Response<Vec<u8>>> {
        let response = self.receive(match attempt() {
            // The server may have closed an idle connection.
            Err(ureq::Error::Io(_)) => attempt(),
            result => result,
        })?;
        let status = response.status().as_u16();
        if matches!(status, 429 | 502..=504) {
            return Err(StatusError::Unavailable(format!(
                "{} returned HTTP {status}: Nacos is unavailable",
                self.url
            )));
        }
        Ok(response)
    }

    fn receive(
        &self,
        response: Result<Response<Body>, ureq::Error>,
    ) -> Fallible<Response<Vec<u8>>> {
        let read = response.and_then(|mut it| {
            let body = it
                .body_mut()
                .with_config()
                .limit(limits::IMPORT_RESPONSE_BYTES_MAX)
                .read_to_vec()?;
            Ok(it.map(|_| body))
        });
        read.map_err(|error| {
            StatusError::Unavailable(format!(
                "cannot read Nacos at {}: {error}{}",
                self.url,
                url_hint(&error)
            ))
        })
    }
}

fn status_and_body(response: Response<Vec<u8>>) -> (u16, Vec<u8>) {
    (response.status().as_u16(), response.into_body())
}

/// Advice for a port that speaks another protocol, such as gRPC.
fn url_hint(error: &ureq::Error) -> &'static str {
    match error {
        ureq::Error::Protocol(_) => {
            "; check that the URL has the HTTP port of Nacos, 8848 by default"
        }
        ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            "; check that this port serves https, and that --nacos-ca has its certificate authority"
        }
        _ => "",
    }
}

/// Nacos 1.4 reads only the first of these headers.
fn with_token<B>(request: RequestBuilder<B>, token: Option<&str>) -> RequestBuilder<B> {
    match token {
        Some(token) => request
            .header("Authorization", format!("Bearer {token}").as_bytes())
            .header("accessToken", token.as_bytes()),
        None => request,
    }
}

fn outside_beta<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    let (name, address) = OUTSIDE_BETA;
    request.header(name, address)
}

/// Completes a URL. Without a scheme the port defaults to 8848, and without a path the context path to `/nacos`.
fn base_url(given: &str) -> Result<String, String> {
    if given.contains(['@', '?']) {
        return Err(format!(
            "the URL must not have credentials or parameters; use --username and {PASSWORD_VARIABLE}"
        ));
    }
    let (scheme, rest) = given.split_once("://").unwrap_or(("http", given));
    let uri = format!("{scheme}://{rest}")
        .parse::<Uri>()
        .ok()
        .filter(|_| ["http", "https"].contains(&scheme));
    let Some((uri, authority)) = uri.as_ref().and_then(|it| Some((it, it.authority()?))) else {
        return Err(format!(
            "invalid URL {given:?}: expected one such as http://10.9.0.1:8848/nacos"
        ));
    };
    let port = if rest == given && authority.port().is_none() { ":8848" } else { "" };
    let path = if rest.contains('/') { uri.path().trim_end_matches('/') } else { "/nacos" };
    Ok(format!("{scheme}://{authority}{port}{path}"))
}

fn tls(authorities: Option<&Path>) -> Result<TlsConfig, String> {
    let system = || SYSTEM_AUTHORITIES.into_iter().map(Path::new).find(|it| it.exists());
    let path = authorities
        .or_else(system)
        .ok_or("this system has no certificate authorities; use --nacos-ca")?;
    let in_file = |why: String| format!("{}: {why}", path.display());
    let text = pem::text(&read_file(path)?).map_err(in_file)?;
    let mut certificates = Vec::new();
    for item in parse_pem(text.as_bytes()) {
        if let PemItem::Certificate(it) = item.map_err(|error| in_file(error.to_string()))? {
            certificates.push(it);
        }
    }
    if certificates.is_empty() {
        return Err(in_file(pem::NO_CERTIFICATE.to_owned()));
    }
    let config =
        TlsConfig::builder().unversioned_rustls_crypto_provider(rollcall_io::tls::provider());
    Ok(config.root_certs(certificates.into()).build())
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let (mut bytes, most) = (Vec::new(), limits::HTTP_BODY_BYTES_MAX as u64);
    let read = match path == Path::new("-") {
        true => std::io::stdin().take(most).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|it| it.take(most).read_to_end(&mut bytes)),
    };
    read.map(|_| bytes).map_err(|error| format!("cannot read {}: {error}", path.display()))
}
