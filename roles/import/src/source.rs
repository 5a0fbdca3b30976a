//! Reads a Nacos of any version through the API that it serves. No request changes anything in Nacos.

mod ciphertext;
mod grpc;
mod tagged;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_protocol::http::parameters::decode_segment;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::lock::locked;
use super::response::decode;
use super::response::nacos::{EntryVersion, NacosServerState, NamespaceRow, UsedNamespaces};
use super::routes::{NacosRoute, SourceApi, is_partial};
use super::target::query;
use super::{Fallible, ImportOptions, StatusError};
use transport::SourceTransport;

pub(super) use ciphertext::stored_content;

/// How long all tasks share one list of namespaces.
const NAMESPACES_AGE_MAX: Duration = Duration::from_secs(5);

pub(super) struct NacosSource {
    transport: SourceTransport,
    facts: Mutex<SourceFacts>,
}

/// What earlier responses have shown.
#[derive(Default)]
struct SourceFacts {
    major_version: Option<u32>,
    has_gray_history: bool,
    lacks_udp: bool,
    leads_to_rollcall: bool,
    /// The API that last served each route.
    apis: BTreeMap<NacosRoute, SourceApi>,
    namespaces: Option<(NacosNamespaces, Instant)>,
    /// Every namespace seen so far. Deleting one in Nacos removes neither its instances nor its entries.
    namespace_ids: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct NacosLogin {
    pub(super) token: String,
    pub(super) ttl: Duration,
}

/// The namespaces that Nacos reveals.
#[derive(Clone)]
pub(super) struct NacosNamespaces {
    /// The rows of the created ones.
    pub(super) created: Vec<NamespaceRow>,
    /// Their ids, `public`, those that only services use, and the added ones.
    pub(super) ids: BTreeSet<String>,
    /// Whether Nacos lists those that only services use. Nacos 3 does not.
    pub(super) has_all_used: bool,
}

impl NacosSource {
    pub(super) fn new(args: &ImportOptions) -> Result<Self, String> {
        let source = Self { transport: SourceTransport::new(args)?, facts: Mutex::default() };
        for id in &args.extra_namespaces {
            source.add_namespace(id);
        }
        Ok(source)
    }

    pub(super) fn url(&self) -> &str {
        self.transport.url()
    }

    /// The state of the server. Callers check it after they read, so that nothing counts that came from Rollcall itself.
    pub(super) fn check(&self) -> Fallible<NacosServerState> {
        let state: NacosServerState = self.get(NacosRoute::State, &[])?;
        let mut facts = locked(&self.facts);
        facts.leads_to_rollcall = state.rollcall_version.0.is_some();
        let why = if facts.leads_to_rollcall {
            "leads to Rollcall, not to Nacos"
        } else if state.version.0.is_none() {
            "is not a Nacos server"
        } else {
            facts.major_version = Some(major_version(&state, facts.apis.get(&NacosRoute::State)));
            facts.has_gray_history = has_gray_history(state.release());
            facts.lacks_udp = lacks_udp(state.release());
            return Ok(state);
        };
        facts.namespaces = None;
        Err(StatusError::Unavailable(format!("{} {why}", self.url())))
    }

    /// The version at the last successful check.
    pub(super) fn major_version(&self) -> Fallible<u32> {
        let known = || locked(&self.facts).major_version;
        if known().is_none() {
            self.check()?;
        }
        Ok(known().unwrap_or_default())
    }

    /// Whether the history of an entry records its gray versions. Nothing else reveals their tags.
    pub(super) fn has_gray_history(&self) -> Fallible<bool> {
        self.major_version()?;
        Ok(locked(&self.facts).has_gray_history)
    }

    /// Whether the release at the last successful check cannot push by UDP.
    pub(super) fn lacks_udp(&self) -> bool {
        locked(&self.facts).lacks_udp
    }

    /// Whether the last response to a check came from Rollcall.
    pub(super) fn leads_to_rollcall(&self) -> bool {
        locked(&self.facts).leads_to_rollcall
    }

    /// Whether clients need a password.
    pub(super) fn requires_login(&self, state: &NacosServerState) -> Fallible<bool> {
        match state.auth_enabled.0.as_deref() {
            // Nacos 3 also reports this if only its admin API needs a login, which is the default.
            Some("true") if self.major_version()? >= 3 => {
                let probe = "v3/client/ns/instance/list?serviceName=rollcall-import-nacos";
                match self.transport.anonymous_status(probe)? {
                    // A guess could import keys that lock all clients out.
                    500 => Err(StatusError::Unavailable(format!(
                        "{}/{probe} returned HTTP 500: check the log of Nacos",
                        self.url()
                    ))),
                    status => Ok(status != 200),
                }
            }
            Some(enabled) => Ok(enabled == "true"),
            // Nacos 1.4 does not report it.
            None => {
                let probe = "v1/auth/users?search=accurate&pageNo=1&pageSize=1";
                Ok(matches!(self.transport.anonymous_status(probe)?, 401 | 403))
            }
        }
    }

    /// A token as a client would get it.
    pub(super) fn log_in(&self) -> Fallible<NacosLogin> {
        self.transport.log_in()
    }

    pub(super) fn namespaces(&self) -> Fallible<NacosNamespaces> {
        let cached = locked(&self.facts).namespaces.clone();
        let mut namespaces = match cached {
            Some((namespaces, at)) if at.elapsed() < NAMESPACES_AGE_MAX => namespaces,
            _ => {
                let namespaces = self.read_namespaces()?;
                locked(&self.facts).namespaces = Some((namespaces.clone(), Instant::now()));
                namespaces
            }
        };
        let mut facts = locked(&self.facts);
        facts.namespace_ids.append(&mut namespaces.ids);
        namespaces.ids.clone_from(&facts.namespace_ids);
        Ok(namespaces)
    }

    /// Includes a namespace that Nacos does not list.
    pub(super) fn add_namespace(&self, id: &str) {
        if !id.is_empty() {
            locked(&self.facts).namespace_ids.insert(id.to_owned());
        }
    }

    fn read_namespaces(&self) -> Fallible<NacosNamespaces> {
        let mut created: Vec<NamespaceRow> = self.get(NacosRoute::Namespaces, &[])?;
        created.retain(|it| !["", PUBLIC_NAMESPACE].contains(&it.namespace.as_str()));
        let names: Option<UsedNamespaces> = self.find(NacosRoute::ServiceNames, &[])?;
        let used = names.and_then(|it| it.relocated.0.or(it.services.0));
        let ids = created
            .iter()
            .map(|it| it.namespace.as_str())
            .chain(used.iter().flatten().map(|(id, _)| id.as_str()))
            .chain([PUBLIC_NAMESPACE])
            .filter(|it| !it.is_empty())
            .map(str::to_owned)
            .collect();
        Ok(NacosNamespaces { created, ids, has_all_used: used.is_some() })
    }

    /// Reads a list as one page. Lists are unsorted, so pages could miss a row.
    pub(super) fn get_all<T: DeserializeOwned>(
        &self,
        route: NacosRoute,
        pairs: &[(&str, &str)],
    ) -> Fallible<T> {
        decode(&self.get_all_json(route, pairs)?)
    }

    fn get_all_json(&self, route: NacosRoute, pairs: &[(&str, &str)]) -> Fallible<Value> {
        let size = limits::IMPORT_ROWS_MAX.to_string();
        let pairs = [pairs, &[("pageNo", "1"), ("pageSize", &size)]].concat();
        // Nacos counts the rows before it reads them, so a deletion can make one page look partial.
        for _ in 0..2 {
            let page = self.get_json(route, &pairs)?;
            if !is_partial(&page) {
                return Ok(page);
            }
        }
        Err(StatusError::Refused(format!("{} returned only a part of a list", self.url())))
    }

    /// The result of a route. `T` is an `Option` if Nacos can confirm that the item is absent.
    pub(super) fn get<T: DeserializeOwned>(
        &self,
        route: NacosRoute,
        pairs: &[(&str, &str)],
    ) -> Fallible<T> {
        decode(&self.get_json(route, pairs)?)
    }

    fn get_json(&self, route: NacosRoute, pairs: &[(&str, &str)]) -> Fallible<Value> {
        if let Some(result) = self.find_json(route, pairs)? {
            return Ok(result);
        }
        let paths = Vec::from_iter(self.apis(route)?.iter().filter_map(|&it| route.path(it)));
        Err(StatusError::Refused(format!(
            "{} does not serve {}; check the URL, its port and its context path",
            self.url(),
            paths.join(" or ")
        )))
    }

    /// Like [`Self::get`], for a route that this Nacos may lack. An absent item is `None` too.
    pub(super) fn find<T: DeserializeOwned>(
        &self,
        route: NacosRoute,
        pairs: &[(&str, &str)],
    ) -> Fallible<Option<T>> {
        decode(&self.find_json(route, pairs)?.unwrap_or_default())
    }

    fn find_json(&self, route: NacosRoute, pairs: &[(&str, &str)]) -> Fallible<Option<Value>> {
        for &api in self.apis(route)? {
            let Some(path) = route.path(api) else {
                continue;
            };
            let target = format!("{path}?{}", route.parameters(api, pairs));
            let (status, body) = self.transport.get(target.trim_end_matches('?'))?;
            let refusal = |why| {
                StatusError::Refused(format!("{}/{path} returned HTTP {status}: {why}", self.url()))
            };
            if let Some(result) = route.interpret(api, status, &body).map_err(refusal)? {
                if status == 200 {
                    locked(&self.facts).apis.insert(route, api);
                }
                return Ok(Some(result));
            }
        }
        Ok(None)
    }

    /// The version by tag of the entry that `pairs` names. It is `None` if Nacos confirms that the version is absent.
    pub(super) fn get_tagged(
        &self,
        pairs: &[(&str, &str)],
        tag: &str,
    ) -> Fallible<Option<EntryVersion>> {
        let name = format!("tag_{tag}");
        let named = [pairs, &[("grayName", name.as_str())]].concat();
        if let Some(version) = self.find_json(NacosRoute::Tagged, &named)? {
            return decode(&version);
        }
        let (path, parameters) = (tagged::PATH, query(&[pairs, &[("tag", tag)]].concat()));
        let response = self.transport.get_outside_beta(&format!("{path}?{parameters}"))?;
        tagged::interpret(&response).map_err(|why| {
            let status = response.status().as_u16();
            StatusError::Refused(format!("{}/{path} returned HTTP {status}: {why}", self.url()))
        })
    }

    /// The decoded response of the config listener, or `None` if Nacos refuses the request.
    pub(super) fn listen(&self, probes: &str) -> Fallible<Option<String>> {
        let (200, body) = self.transport.listen(probes)? else {
            return Ok(None);
        };
        Ok(decode_segment(&String::from_utf8_lossy(body.trim_ascii()).replace('+', " ")).ok())
    }

    /// The APIs that may serve a route, the likeliest first.
    fn apis(&self, route: NacosRoute) -> Fallible<&'static [SourceApi]> {
        let first = match route {
            NacosRoute::State => SourceApi::V1,
            _ if self.major_version()? >= 3 => SourceApi::V3,
            _ => return Ok(&[SourceApi::V1]),
        };
        match locked(&self.facts).apis.get(&route).unwrap_or(&first) {
            SourceApi::V1 => Ok(&[SourceApi::V1, SourceApi::V3]),
            SourceApi::V3 => Ok(&[SourceApi::V3, SourceApi::V1]),
        }
    }
}

/// Nacos records gray versions since 2.5. A custom build without a number may do so too.
fn has_gray_history(version: &str) -> bool {
    major_and_minor(version).is_none_or(|it| it >= (2, 5))
}

/// Nacos 3.2 has no UDP pushes, but still reports their switches.
fn lacks_udp(version: &str) -> bool {
    major_and_minor(version).is_some_and(|it| it >= (3, 2))
}

pub(super) fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|it| it.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten())
}

/// A custom build may report no number. The API that has served its state then decides.
fn major_version(state: &NacosServerState, api: Option<&SourceApi>) -> u32 {
    let reported = state.release().split('.').next().and_then(|it| it.parse().ok());
    reported.unwrap_or(if api == Some(&SourceApi::V3) { 3 } else { 2 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_is_read_unless_the_release_is_too_old_to_record_gray_versions() {
        assert_eq!(["1.4.8", "2.4.3"].map(has_gray_history), [false; 2]);
        assert_eq!(["2.5.0", "2.10.1", "3.0.3", "custom"].map(has_gray_history), [true; 4]);
    }

    #[test]
    fn udp_pushes_end_with_nacos_3_2() {
        assert_eq!(["2.5.1", "3.1.1", "custom"].map(lacks_udp), [false; 3]);
        assert_eq!(["3.2.0-BETA", "3.10.1", "4.0.0"].map(lacks_udp), [true; 3]);
    }
}
