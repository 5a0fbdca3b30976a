//! The arguments that select services.

use clap::Args;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools;

/// The arguments that identify a service.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// Service name (dataId), such as com.example.Echo
    #[arg(value_name = "SERVICE")]
    pub service: String,
    /// Namespace id [default: public]
    #[arg(long, value_name = "ID", conflicts_with = "instance_id")]
    pub namespace: Option<String>,
    /// Service group [default: DEFAULT_GROUP]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub group: String,
    /// The namespace as SOFARegistry names it: DEFAULT_INSTANCE_ID instead of public
    #[arg(long, value_name = "ID")]
    pub instance_id: Option<String>,
}

impl ServiceName {
    /// The selected instance id, or an empty text if there is none.
    pub fn instance_id(&self) -> &str {
        selected(self.namespace.as_deref(), self.instance_id.as_deref())
    }

    /// The id of the service, with defaults for the omitted parts.
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, self.instance_id(), &self.group)
    }
}

/// The arguments that narrow a search to a namespace or a group.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ScopeArgs {
    /// Only this namespace, such as public
    #[arg(long, value_name = "ID", conflicts_with = "instance_id")]
    namespace: Option<String>,
    /// Only this group
    #[arg(long, default_value = "", hide_default_value = true)]
    pub group: String,
    /// The namespace as SOFARegistry names it: DEFAULT_INSTANCE_ID instead of public
    #[arg(long, value_name = "ID")]
    instance_id: Option<String>,
}

impl ScopeArgs {
    /// The selected instance id, or an empty text for all.
    pub fn instance_id(&self) -> &str {
        selected(self.namespace.as_deref(), self.instance_id.as_deref())
    }

    /// Whether the search includes a service.
    pub fn includes(&self, id: &DataInfoId) -> bool {
        ["", id.instance_id()].contains(&self.instance_id())
            && ["", id.group()].contains(&&*self.group)
    }
}

fn selected<'a>(namespace: Option<&'a str>, instance_id: Option<&'a str>) -> &'a str {
    namespace.map(tools::instance_id).or(instance_id).unwrap_or_default()
}

/// The arguments of `rollcall list`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ServiceListArgs {
    /// The namespace and the group
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Only services whose names contain TEXT
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub named: String,
    /// Only services with a provider at HOST or HOST:PORT
    #[arg(long, default_value = "", hide_default_value = true)]
    pub address: String,
    /// Print the services as JSON, with their counts
    #[arg(long)]
    pub json: bool,
}
