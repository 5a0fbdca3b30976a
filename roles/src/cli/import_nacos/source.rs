//! Reads the v1 HTTP API of Nacos. Except for the login, every request is a GET.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use rollcall_base::config::redaction::redact;
use rollcall_core::encoding::saved_text;
use rollcall_core::limits;
use rollcall_core::protocol::nacos::PUBLIC_NAMESPACE;
use serde_json::Value;
use ureq::http::{Response, Uri};
use ureq::tls::{PemItem, TlsConfig, parse_pem};
use ureq::{Agent, Body};

use super::job::{locked, rows, text};
use super::target::query;
use super::{Fallible, ImportNacosArgs, StatusError};

const PASSWORD_VARIABLE: &str = "NACOS_PASSWORD";
const SYSTEM_AUTHORITIES: [&str; 2] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

pub(super) struct NacosSource {
    agent: Agent,
    url: String,
    username: String,
    password: Option<String>,
    /// The token of the last login, and when that was.
    login: Mutex<Option<(String, Instant)>>,
}

/// The namespaces that Nacos reveals.
pub(super) struct NacosNamespaces {
    /// The rows of the created ones.
    pub(super) created: Vec<Value>,
    /// Their ids, `public`, and those that only services use.
    pub(super) ids: BTreeSet<String>,
}

impl NacosSource {
    pub(super) fn new(args: &ImportNacosArgs) -> Result<Self, String> {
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
            Some(path) => Some(
                saved_text::decode(read_file(path)?)?
                    .trim_end_matches(['\r', '\n'])
                    .to_owned(),
            ),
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

    /// The state of the server. Callers check it after they read, so that nothing counts that came from Rollcall itself.
    pub(super) fn check(&self) -> Fallible<Value> {
        let state = self.get("console/server/state", &[])?;
        let why = match (state.get("rollcall_version"), state.get("version")) {
            (None, Some(_)) => return Ok(state),
            (None, None) => "is not a Nacos server",
            (Some(_), _) => "leads to Rollcall, not to Nacos",
        };
        Err(StatusError::Unavailable(format!("{} {why}", self.url)))
    }

    /// Whether clients need a password. Older releases do not have that in their `state`.
    pub(super) fn requires_login(&self, state: &Value) -> Fallible<bool> {
        match state["auth_enabled"].as_str() {
            Some(enabled) => Ok(enabled == "true"),
            None => Ok(matches!(
                self.send("auth/users?search=accurate&pageNo=1&pageSize=1", None)?
                    .0,
                401 | 403
            )),
        }
    }

    pub(super) fn namespaces(&self) -> Fallible<NacosNamespaces> {
        let mut created = rows(&self.get("console/namespaces", &[])?["data"])?.clone();
        created.retain(|it| !["", PUBLIC_NAMESPACE].contains(&text(&it["namespace"])));
        let names = self.get("ns/service/names", &[])?;
        let used = ["META-INF/services", "services"]
            .into_iter()
            .filter_map(|it| names[it].as_object());
        let used = used.flat_map(|it| it.keys()).map(String::as_str);
        let ids = created
            .iter()
            .map(|it| text(&it["namespace"]))
            .chain(used)
            .chain([PUBLIC_NAMESPACE]);
        let ids = ids.filter(|it| !it.is_empty()).map(str::to_owned).collect();
        Ok(NacosNamespaces { created, ids })
    }

    /// Reads a list as one page. Lists are unsorted, so pages could miss a row.
    pub(super) fn get_all(&self, path: &str, pairs: &[(&str, &str)]) -> Fallible<Value> {
        let size = limits::IMPORT_ROWS_MAX.to_string();
        self.get(
            path,
            &[pairs, &[("pageNo", "1"), ("pageSize", &size)]].concat(),
        )
    }

    /// The JSON of a response. An empty one is null.
    pub(super) fn get(&self, path: &str, pairs: &[(&str, &str)]) -> Fallible<Value> {
        let target = format!("{path}?{}", query(pairs));
        let token = locked(&self.login).as_ref().map(|(token, _)| token.clone());
        let (mut status, mut body) = self.send(&target, token.as_deref())?;
        if matches!(status, 401 | 403) {
            (status, body) = self.send(&target, Some(&self.log_in()?))?;
        }
        let failure = |why: &str| format!("{}/v1/{path} returned HTTP {status}: {why}", self.url);
        let why = match status {
            200 if body.trim_ascii().is_empty() => return Ok(Value::Null),
            200 => return serde_json::from_slice(&body).map_err(|_| StatusError::Refused(failure("the response is not JSON"))),
            429 | 502..=504 => return Err(StatusError::Unavailable(failure("Nacos is unavailable"))),
            401 | 403 => "permission denied; --username must name an administrator".to_owned(),
            404 | 410 => "check the URL and its context path; Nacos 3 needs its v1 admin and console APIs enabled".to_owned(),
            400 => redact(&String::from_utf8_lossy(&body)).chars().take(200).collect(),
            _ => "check the log of Nacos".to_owned(),
        };
        Err(StatusError::Refused(failure(&why)))
    }

    fn log_in(&self) -> Fallible<String> {
        let mut login = locked(&self.login);
        if let Some((token, _)) = login
            .as_ref()
            .filter(|(_, at)| at.elapsed() < limits::IMPORT_POLL_INTERVAL)
        {
            return Ok(token.clone());
        }
        let Some(password) = &self.password else {
            return Err(StatusError::Unavailable(format!(
                "Nacos requires a login; set {PASSWORD_VARIABLE} or use --password-file"
            )));
        };
        let request = self.agent.post(format!("{}/v1/auth/login", self.url));
        let (status, body) = self
            .receive(request.send_form([("username", &self.username), ("password", password)]))?;
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let Some(token) = response["accessToken"].as_str() else {
            let why = format!(
                "Nacos refused the login of {:?} (HTTP {status}); check the user name and the password",
                self.username
            );
            return Err(StatusError::Unavailable(why));
        };
        *login = Some((token.to_owned(), Instant::now()));
        Ok(token.to_owned())
    }

    fn send(&self, target: &str, token: Option<&str>) -> Fallible<(u16, Vec<u8>)> {
        let attempt = || {
            let mut request =
                self.agent
                    .get(format!("{}/v1/{}", self.url, target.trim_end_matches('?')));
            if let Some(token) = token {
                request = request
                    .header("Authorization", format!("Bearer {token}"))
                    .header("accessToken", token);
            }
            request.call()
        };
        self.receive(match attempt() {
            // The server may have closed an idle connection.
            Err(ureq::Error::Io(_)) => attempt(),
            result => result,
        })
    }

    fn receive(&self, response: Result<Response<Body>, ureq::Error>) -> Fallible<(u16, Vec<u8>)> {
        let read = response.and_then(|mut it| {
            let body = it
                .body_mut()
                .with_config()
                .limit(limits::IMPORT_RESPONSE_BYTES_MAX)
                .read_to_vec()?;
            Ok((it.status().as_u16(), body))
        });
        read.map_err(|error| {
            StatusError::Unavailable(format!("cannot read Nacos at {}: {error}", self.url))
        })
    }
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
    let port = if rest == given && authority.port().is_none() {
        ":8848"
    } else {
        ""
    };
    let path = if rest.contains('/') {
        uri.path().trim_end_matches('/')
    } else {
        "/nacos"
    };
    Ok(format!("{scheme}://{authority}{port}{path}"))
}

fn tls(authorities: Option<&Path>) -> Result<TlsConfig, String> {
    let system = || {
        SYSTEM_AUTHORITIES
            .into_iter()
            .map(Path::new)
            .find(|it| it.exists())
    };
    let path = authorities
        .or_else(system)
        .ok_or("this system has no certificate authorities; use --nacos-ca")?;
    let pem = read_file(path)?;
    let certificates = parse_pem(&pem).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    });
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
    read.map(|_| bytes)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}
