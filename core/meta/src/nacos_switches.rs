//! The positions of the Nacos switches that can be changed, stored in the admin settings.

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::switches::NacosSwitch;

use super::{MetaCommand, MetaState, Switch};

/// The group of those that no other protocol shares.
const STORE_GROUP: &str = "NACOS_SWITCH";

fn id(switch: NacosSwitch) -> DataInfoId {
    DataInfoId::new(switch.name(), "", STORE_GROUP)
}

/// Returns whether a switch is on.
pub fn is_on(settings: &MetaState, switch: NacosSwitch) -> bool {
    match switch {
        NacosSwitch::Push => !settings.is_push_stopped(),
        NacosSwitch::LightBeat => settings.value(&id(switch)) != Some("false"),
        NacosSwitch::AutoChangeHealthCheck => settings.value(&id(switch)) == Some("true"),
    }
}

/// Returns the command that sets a switch.
pub fn set_command(
    settings: &MetaState,
    switch: NacosSwitch,
    on: bool,
    now_ms: u64,
) -> MetaCommand {
    if switch == NacosSwitch::Push {
        return MetaCommand::SetSwitch {
            switch: Switch::StopPush,
            on: !on,
            version: i64::try_from(now_ms).unwrap_or(i64::MAX),
        };
    }
    let data_info_id = id(switch);
    let version = settings.provided(&data_info_id).map_or(0, |it| it.version);
    MetaCommand::Put {
        data_info_id,
        version: version.saturating_add(1),
        value: on.to_string().into(),
    }
}
