//! Nacos's naming switches. A few can be changed, some describe what Rollcall always does, and the
//! rest have no counterpart.

use serde_json::{Value, json};

use crate::limits;
use crate::nacos::service_info;

/// A switch that can be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NacosSwitch {
    /// Whether lists are pushed, to clients of any protocol.
    Push,
    /// Whether HTTP clients may leave the instance out of their heartbeats.
    LightBeat,
    /// Has no effect, as in Nacos 2.5.1. Its test suite sets both values.
    AutoChangeHealthCheck,
}

impl NacosSwitch {
    const ALL: [Self; 3] = [Self::Push, Self::LightBeat, Self::AutoChangeHealthCheck];

    /// The name in requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Push => "pushEnabled",
            Self::LightBeat => "lightBeatEnabled",
            Self::AutoChangeHealthCheck => "autoChangeHealthCheckEnabled",
        }
    }
}

/// The switches that cannot be changed: the name in a request, the name in a response, and the value.
fn fixed() -> [(&'static str, &'static str, Value); 10] {
    let beat_ms = limits::LEASE_INTERVAL_DEFAULT.as_millis() as u64;
    let (cache_ms, checks) = (service_info::CACHE_MS, limits::NACOS_HEALTH_CHECK_THRESHOLD);
    let same = |name, value| (name, name, value);
    [
        same("clientBeatInterval", json!(beat_ms)),
        ("pushCacheMillis", "defaultPushCacheMillis", json!(cache_ms)),
        same("defaultCacheMillis", json!(cache_ms)),
        ("check", "healthCheckEnabled", json!(true)),
        ("healthCheckTimes", "checkTimes", json!(checks)),
        same("disableAddIP", json!(false)),
        same("sendBeatOnly", json!(false)),
        same("enableStandalone", json!(true)),
        same("defaultInstanceEphemeral", json!(true)),
        same("overriddenServerStatus", Value::Null),
    ]
}

/// All switches. `is_on` gives the position of those that can be changed.
pub fn listing(is_on: impl Fn(NacosSwitch) -> bool) -> Value {
    let name = ("name", json!("00-00---000-NACOS_SWITCH_DOMAIN-000---00-00"));
    let changeable = NacosSwitch::ALL.map(|it| (it.name(), json!(is_on(it))));
    let fixed = fixed().map(|(_, field, value)| (field, value));
    [name].into_iter().chain(changeable).chain(fixed).collect()
}

/// The change that a request asks for, or `None` if it asks for what Rollcall always does.
pub fn parse_change(entry: &str, value: &str) -> Result<Option<(NacosSwitch, bool)>, String> {
    let value = value.trim().to_ascii_lowercase();
    if let Some(switch) = NacosSwitch::ALL.into_iter().find(|it| it.name() == entry) {
        let is_on = value.parse().map_err(|_| format!("switch {entry} must be true or false"))?;
        return Ok(Some((switch, is_on)));
    }
    // A node reports UP whenever it can serve.
    if (entry, value.as_str()) == ("overriddenServerStatus", "up") {
        return Ok(None);
    }
    let mut fixed = fixed().into_iter();
    match fixed.find(|(name, ..)| *name == entry).map(|it| it.2.to_string()) {
        Some(always) if always == value => Ok(None),
        Some(always) => {
            Err(format!("switch {entry} cannot be changed in Rollcall: it is always {always}"))
        }
        None => Err(format!("switch {entry:?} is not supported by Rollcall")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_has_its_effect_or_needs_none_or_is_refused_by_name() {
        let light_beat = parse_change("lightBeatEnabled", "False");
        assert_eq!(light_beat, Ok(Some((NacosSwitch::LightBeat, false))));
        for (entry, value) in [
            ("overriddenServerStatus", "UP"),
            ("overriddenServerStatus", "null"),
            ("clientBeatInterval", "5000"),
            ("check", "true"),
        ] {
            assert_eq!(parse_change(entry, value), Ok(None), "{entry}");
        }
        for (entry, value) in [
            ("overriddenServerStatus", "DOWN"),
            ("clientBeatInterval", "1000"),
            ("check", "false"),
            ("pushEnabled", "maybe"),
            ("distroThreshold", "0.7"),
        ] {
            assert!(parse_change(entry, value).is_err_and(|it| it.contains(entry)));
        }
    }
}
