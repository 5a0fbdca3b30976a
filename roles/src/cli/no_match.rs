//! Finds near matches for a command that matched nothing.
//!
//! The candidates come from ordinary listings with the command's own credentials, so a hint shows
//! only what its reader may list. A listing that fails gives no hint, and never fails the command.

mod scoped_name;

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_base::admin_api::config_store::EntryPage;
use rollcall_base::admin_api::services::{RegistrationList, ServiceList};
use rollcall_base::text::near_matches::{Likeness, among, hint};
use rollcall_protocol::model::names::DataInfoId;
use serde::de::DeserializeOwned;

use crate::cli::admin_commands::escaped;
use crate::cli::client::CommandClient;

pub(super) use scoped_name::ScopedName;

/// How long a listing may delay the command.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);
/// How many pages of config entries are compared.
const ENTRY_PAGES_MAX: usize = 20;

/// Each `near_` method returns the end of a message, which is empty if nothing is near.
impl CommandClient {
    /// The services with providers that resemble `wanted`.
    pub(super) fn near_services(&self, wanted: &ScopedName) -> String {
        wanted.hint(self.provided_at("").unwrap_or_else(|| self.visible_around(wanted)))
    }

    /// The other services that have a provider at `address`.
    pub(super) fn near_services_at(&self, wanted: &ScopedName, address: &str) -> String {
        let known = self.provided_at(address).unwrap_or_default();
        let ranked = known.iter().map(|it| (wanted.likeness(it), wanted.arguments_for(it)));
        hint(ranked.filter(|(rank, _)| *rank != [Likeness::Equal; 3])).into()
    }

    /// The addresses of providers and clients on the same host, or in the same network.
    pub(super) fn near_addresses(&self, wanted: &str) -> String {
        let prefix = match (wanted.rfind('.'), wanted.rsplit_once(':')) {
            (Some(dot), _) => &wanted[..=dot],
            (None, Some((host, _))) => host,
            (None, None) => return String::new(),
        };
        let path = format!("/api/registrations?address={}", escaped(prefix));
        let list = self.listing::<RegistrationList>(&path);
        let rows = list.iter().flat_map(|it| &it.registrations);
        let addresses = rows.flat_map(|row| {
            let published = row.values.iter().filter_map(|value| {
                let rest = value.split_once("://").map_or(value.as_str(), |(_, rest)| rest);
                rest.split(['/', '?']).next()
            });
            published.chain(row.client.rsplit_once(':').map(|(host, _)| host))
        });
        among(wanted, addresses.filter(|it| it.starts_with(prefix))).into()
    }

    /// The config entries that resemble `wanted`.
    pub(super) fn near_entries(&self, wanted: &ScopedName) -> String {
        let mut known = self.entries_named(&wanted.name);
        if known.is_empty() && !wanted.name.is_empty() {
            known = self.entries_named("");
        }
        wanted.hint(known)
    }

    fn entries_named(&self, part: &str) -> Vec<ScopedName> {
        let page = |after: &str| {
            let [part, after] = [part, after].map(escaped);
            self.listing::<EntryPage>(&format!("/api/configs?named={part}&after={after}"))
        };
        let pages = std::iter::successors(page(""), |previous| page(previous.next.as_deref()?));
        let entries = pages.take(ENTRY_PAGES_MAX).flat_map(|it| it.configs);
        entries.map(|it| ScopedName::entry(&it.data_id, &it.namespace, &it.group)).collect()
    }

    /// The services with a provider at `address`, or anywhere if it is empty.
    fn provided_at(&self, address: &str) -> Option<Vec<ScopedName>> {
        let list: ServiceList =
            self.listing(&format!("/api/services?address={}", escaped(address)))?;
        let provided = list.services.iter().filter(|it| it.publishers > 0);
        Some(
            provided
                .map(|it| ScopedName::service(&it.service, &it.instance_id, &it.group))
                .collect(),
        )
    }

    /// The services that `/v1` lists in the wanted and the default namespace and group.
    fn visible_around(&self, wanted: &ScopedName) -> Vec<ScopedName> {
        let own = wanted.listed_scope();
        let scopes = [own.instance_id(), ""]
            .map(|it| [own.group(), ""].map(|group| DataInfoId::new("", it, group)));
        let mut known = Vec::new();
        for scope in BTreeSet::from_iter(scopes.as_flattened()) {
            let names = self.for_hints().services(scope).unwrap_or_default();
            known.extend(
                names.iter().map(|it| ScopedName::service(it, scope.instance_id(), scope.group())),
            );
        }
        known
    }

    fn listing<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        self.for_hints().request_json("GET", path, "").ok()
    }

    fn for_hints(&self) -> Self {
        let mut client = self.clone();
        client.timeout = Some(LISTING_TIMEOUT);
        client
    }
}

/// The first hint that is not empty.
pub(super) fn first_hint(searches: &[&dyn Fn() -> String]) -> String {
    let mut hints = searches.iter().map(|search| search());
    hints.find(|it| !it.is_empty()).unwrap_or_default()
}
