//! The name of a service or a config entry, as messages and hints write it.

use rollcall_base::text::near_matches::{Likeness, hint};
use rollcall_protocol::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;

/// A name with its namespace and group. In a search, an empty part matches everything.
#[derive(Debug)]
pub(in crate::cli) struct ScopedName {
    pub(super) name: String,
    namespace: String,
    group: String,
    /// Set for the instance id `public`, which is not the namespace of that name.
    is_instance_id: bool,
}

impl From<&DataInfoId> for ScopedName {
    fn from(id: &DataInfoId) -> Self {
        Self::service(id.data_id(), id.instance_id(), id.group())
    }
}

impl ScopedName {
    pub(in crate::cli) fn entry(name: &str, namespace: &str, group: &str) -> Self {
        let [name, namespace, group] = [name, namespace, group].map(str::to_owned);
        Self { name, namespace, group, is_instance_id: false }
    }

    pub(in crate::cli) fn service(name: &str, instance_id: &str, group: &str) -> Self {
        let namespace = match instance_id {
            DEFAULT_INSTANCE_ID => PUBLIC_NAMESPACE,
            other => other,
        };
        Self {
            is_instance_id: instance_id == PUBLIC_NAMESPACE,
            ..Self::entry(name, namespace, group)
        }
    }

    /// The namespace and the group, as `/v1` lists them.
    pub(super) fn listed_scope(&self) -> DataInfoId {
        let namespace = Some(&*self.namespace).filter(|it| *it != PUBLIC_NAMESPACE);
        DataInfoId::new("", namespace.unwrap_or_default(), &self.group)
    }

    /// The words ` in group G of namespace N`, as far as those are given.
    pub(in crate::cli) fn scope(&self) -> String {
        let kind = if self.is_instance_id { "instance id" } else { "namespace" };
        match (&*self.group, &*self.namespace) {
            ("", "") => String::new(),
            ("", namespace) => format!(" in {kind} {namespace}"),
            (group, "") => format!(" in group {group}"),
            (group, namespace) => format!(" in group {group} of {kind} {namespace}"),
        }
    }

    /// The hint with the names that resemble this search. It is empty if the search matches one of
    /// them, because the mistake is then elsewhere.
    pub(in crate::cli) fn hint(&self, known: impl IntoIterator<Item = Self>) -> String {
        let mut near = Vec::new();
        for other in known {
            match self.likeness(&other) {
                [Likeness::Equal, Likeness::Equal, Likeness::Equal] => return String::new(),
                [Likeness::Unrelated, ..] => {}
                rank => near.push((rank, self.arguments_for(&other))),
            }
        }
        // The right name in another namespace or group is a better guess than any other name.
        if near.iter().any(|(rank, _)| rank[0] == Likeness::Equal) {
            near.retain(|(rank, _)| rank[0] == Likeness::Equal);
        }
        hint(near).into()
    }

    pub(super) fn likeness(&self, other: &Self) -> [Likeness; 3] {
        let of = |wanted: &str, name: &str| match wanted {
            "" => Likeness::Equal,
            _ => Likeness::of(wanted, name),
        };
        let mut namespace = of(&self.namespace, &other.namespace);
        if !self.namespace.is_empty() && self.is_instance_id != other.is_instance_id {
            namespace = namespace.max(Likeness::Variant);
        }
        [of(&self.name, &other.name), namespace, of(&self.group, &other.group)]
    }

    /// The arguments that select `other`. A default is written only if this search differs from it.
    pub(super) fn arguments_for(&self, other: &Self) -> String {
        let [_, namespace, group] = self.likeness(other);
        let mut words = Vec::from_iter((!self.name.is_empty()).then_some(&*other.name));
        if other.is_instance_id {
            words.extend(["--instance-id", &other.namespace]);
        } else if namespace != Likeness::Equal || other.namespace != PUBLIC_NAMESPACE {
            words.extend(["--namespace", &other.namespace]);
        }
        if group != Likeness::Equal || other.group != DEFAULT_GROUP {
            words.extend(["--group", &other.group]);
        }
        words.join(" ")
    }
}
