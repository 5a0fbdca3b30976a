//! Lists the names of the cluster's services, in order.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::query::names::{ByName, NameQuery, ServiceContent};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::{Instance, ServiceSettings, Visibility};
use rollcall_protocol::refusal::Refusal;

use super::budget::Pacer;
use super::directory::{self, FirstNames};
use super::services::ServiceScan;
use crate::node::AdminNode;
use crate::peer_query::ScanFilter;

/// What a service must have to be listed.
#[derive(Clone, Copy, Default)]
pub(crate) enum ServiceKind {
    /// A publisher, or stored settings.
    #[default]
    PublishedOrCreated,
    Published,
    /// An instance that Nacos clients see. A publisher is no instance if it has no address, or if
    /// its protocol is kept apart.
    WithInstance(Visibility),
}

/// Selects services. `None` matches everything.
#[derive(Default)]
pub(crate) struct NameScan<'a> {
    pub instance_id: Option<&'a str>,
    pub group: Option<&'a str>,
    pub kind: ServiceKind,
    pub(crate) is_wanted: Option<&'a dyn Fn(&DataInfoId) -> bool>,
    /// Services of other data centers, which are listed like created ones.
    pub remote: Option<&'a BTreeSet<DataInfoId>>,
    /// The number of names that are enough. Later services are counted without asking `is_wanted`.
    pub(crate) needed: Option<usize>,
}

impl NameScan<'_> {
    pub(crate) async fn run(&self, pacer: &Pacer<'_>) -> Result<FirstNames, Refusal> {
        match self.read_directories(pacer).await? {
            Some(found) => Ok(found),
            None => self.read_slots(pacer).await,
        }
    }

    /// Like [`Self::run`], but returns `None` instead of passing over all services.
    pub(crate) async fn read_directories(
        &self,
        pacer: &Pacer<'_>,
    ) -> Result<Option<FirstNames>, Refusal> {
        let Some(instance_id) = self.instance_id else {
            return Ok(None);
        };
        let query = NameQuery {
            content: match self.kind {
                ServiceKind::PublishedOrCreated | ServiceKind::Published => {
                    ServiceContent::Publisher
                }
                ServiceKind::WithInstance(it) if it.is_isolated => ServiceContent::NacosInstance,
                ServiceKind::WithInstance(_) => ServiceContent::Instance,
            },
            names_max: self.needed.unwrap_or(usize::MAX),
            ..NameQuery::new(instance_id, self.group)
        };
        let mut found = directory::first_names(pacer.node, query, self.created(pacer.node)).await;
        if let (Some(found), Some(is_wanted)) = (&mut found, self.is_wanted) {
            for (name, is_published) in std::mem::take(&mut found.names) {
                if is_wanted(&name.0) {
                    found.names.insert(name, is_published);
                } else {
                    found.count = found.count.saturating_sub(1);
                }
                pacer.pace().await?;
            }
        }
        Ok(found)
    }

    async fn read_slots(&self, pacer: &Pacer<'_>) -> Result<FirstNames, Refusal> {
        let visibility = match self.kind {
            ServiceKind::PublishedOrCreated | ServiceKind::Published => None,
            ServiceKind::WithInstance(visibility) => Some(visibility),
        };
        let scan = ServiceScan {
            pacer,
            filter: ScanFilter { instance_id: self.instance_id.map(str::to_owned), data_id: None },
            is_wanted: &|id| self.matches(id),
            instances: visibility,
            reduce: async |_: &DataInfoId, instances: Vec<Instance>| {
                Ok::<_, Refusal>(visibility.is_none() || !instances.is_empty())
            },
        };
        let mut names: BTreeMap<ByName, bool> = scan.run().await?;
        names.retain(|_, is_listed| *is_listed);
        for id in self.created(pacer.node) {
            if self.matches(&id) {
                names.entry(ByName(id)).or_insert(false);
            }
            pacer.pace().await?;
        }
        Ok(FirstNames { count: names.len(), names })
    }

    fn matches(&self, id: &DataInfoId) -> bool {
        self.instance_id.is_none_or(|it| it == id.instance_id())
            && self.group.is_none_or(|it| it == id.group())
            && self.is_wanted.is_none_or(|is_wanted| is_wanted(id))
    }

    fn created(&self, node: &dyn AdminNode) -> Vec<DataInfoId> {
        let mut ids = match self.kind {
            ServiceKind::PublishedOrCreated => created(node),
            ServiceKind::Published | ServiceKind::WithInstance(_) => Vec::new(),
        };
        if let Some(remote) = self.remote {
            ids.retain(|it| !remote.contains(it));
            ids.extend(remote.iter().cloned());
        }
        ids
    }
}

/// The services that have stored settings.
pub(super) fn created(node: &dyn AdminNode) -> Vec<DataInfoId> {
    let settings = node.meta();
    let stored = settings.values_in(ServiceSettings::STORAGE_GROUP);
    let services = stored.filter_map(|(id, _)| ServiceSettings::service(id));
    services.collect()
}
