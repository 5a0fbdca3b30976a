//! Instances with their overrides applied, for operators and for APIs that show one instance.

use std::collections::BTreeMap;

use crate::MetaState;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::service_info::ListPlace;
use rollcall_protocol::nacos::{Instance, Visibility};

use super::record::{Entry, Override, Scope};

/// One published value that has an address, as consumers see it.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveInstance {
    pub address: InstanceAddress,
    /// The fields and metadata with the override applied. The protect threshold is not applied.
    pub instance: Instance,
    /// The text with the override applied.
    pub value: String,
    /// The text as it was published.
    pub published: String,
    /// The id of the registration. It must not be shown, because it can be enough to remove it.
    pub register_id: RegisterId,
    /// The publisher's zone.
    pub zone: Name,
    /// The publisher's application.
    pub app: Name,
    /// When it was registered, in Unix milliseconds.
    pub registered_ms: u64,
    /// The entry of the override that applies to it.
    pub entry: Option<Entry>,
    /// Whether there is such an entry.
    pub is_overridden: bool,
    /// Whether an operator has pinned the override of the address.
    pub is_pinned: bool,
}

/// Iterates over the instances of a publisher, including the disabled ones.
pub fn effective_instances<'a>(
    settings: &'a MetaState,
    service: &'a DataInfoId,
    publisher: &'a Publisher,
) -> impl Iterator<Item = EffectiveInstance> {
    let has_overrides = settings.count_in(super::STORE_GROUP) > 0;
    publisher.boxes.texts().flatten().filter_map(move |text| {
        let published = text.to_string_lossy().into_owned();
        let address = InstanceAddress::of_text(&published)?;
        let load = || Override::load(settings, &super::id(service, &address));
        let stored = if has_overrides { load() } else { Override::default() };
        let entry = stored.applying_to(Scope::of_publisher(publisher));
        let edited = entry.and_then(|it| it.edits.apply(&text.utf16().collect::<Vec<_>>(), true));
        let value = edited.map_or_else(|| published.clone(), |it| String::from_utf16_lossy(&it));
        Some(EffectiveInstance {
            address,
            instance: Instance::parse(&value)?,
            value,
            published,
            register_id: publisher.register_id.clone(),
            zone: Name::clone(&publisher.zone),
            app: Name::clone(&publisher.app),
            registered_ms: publisher.registered.wall_ms(),
            entry: entry.cloned(),
            is_overridden: entry.is_some(),
            is_pinned: stored.is_pinned(),
        })
    })
}

/// The instances that Nacos clients see, in the order of their lists, and the disabled ones. Of
/// several registrations of one instance, that is the newest.
pub fn listed_instances(mut instances: Vec<EffectiveInstance>) -> Vec<EffectiveInstance> {
    instances.sort_by_key(|it| it.registered_ms);
    let mut by_place = BTreeMap::new();
    for it in instances {
        let Instance { ip, port, cluster, .. } = &it.instance;
        by_place.insert(ListPlace::new(ip, *port, cluster, &it.register_id), it);
    }
    let (places, instances): (Vec<_>, Vec<_>) = by_place.into_iter().unzip();
    let mut listed = Vec::from_iter(places.iter().zip(instances));
    ListPlace::drop_replaced(&mut listed, |it| it.0);
    listed.into_iter().map(|(_, it)| it).collect()
}

impl EffectiveInstance {
    /// The instance as a Nacos client, or a client of another protocol, sees it.
    pub fn seen_by(mut self, visibility: Visibility, is_nacos: bool) -> Option<Self> {
        let cluster = visibility.cluster_of(&self.register_id, &self.zone);
        if let Some(cluster) = cluster.filter(|_| is_nacos) {
            self.instance.cluster = cluster;
        }
        let is_visible = visibility.is_visible(&self.register_id, is_nacos);
        is_visible.then_some(self)
    }
}
