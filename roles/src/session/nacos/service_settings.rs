//! Service settings: protection threshold, metadata and health checks.
//!
//! They are stored in the replicated meta state. A change causes the service's list to be pushed
//! again.

use std::collections::BTreeMap;
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::instance::{DEFAULT_CLUSTER, parse_metadata};
use rollcall_core::protocol::nacos::settings::InstanceCheck;
use rollcall_core::protocol::nacos::{Form, NacosService, PersistentInstance, ServiceSettings};
use rollcall_io::executor::rt;
use serde::Deserialize;

use super::Nacos;

impl Nacos {
    /// The settings of a service, or `None` if none are stored.
    pub(super) fn settings_of(&self, service: &NacosService) -> Option<ServiceSettings> {
        let service = service.data_info_id(&mut self.gateway.names.borrow_mut());
        self.settings.borrow().get(&service).cloned()
    }

    /// The health check for a persistent instance.
    pub(super) fn health_check_of(&self, persistent: &PersistentInstance) -> InstanceCheck {
        let settings = self.settings_of(&persistent.service);
        let checks = settings.map_or_else(BTreeMap::new, |settings| settings.checks);
        let check = checks.get(&persistent.instance.cluster);
        check.cloned().unwrap_or_default()
    }

    /// Reloads the settings of a service.
    pub(super) fn reload_settings(&self, service: DataInfoId, stored: &MetaState) {
        let entry = stored.provided(&ServiceSettings::id(&service));
        let mut all = self.settings.borrow_mut();
        match entry.and_then(|entry| entry.value.as_ref()) {
            Some(_) => drop(all.insert(service.clone(), ServiceSettings::load(&service, stored))),
            None => drop(all.remove(&service)),
        }
    }

    /// Schedules a new push of a service's list, after a delay in which all nodes learn its
    /// settings.
    pub(crate) fn schedule_refresh(self: &Rc<Self>, service: DataInfoId) {
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            rt::sleep(limits::NACOS_SETTINGS_PUSH_DELAY).await;
            // Bounded by the stored settings, which are limited.
            nacos.pending_refreshes.borrow_mut().push(service);
            nacos.gateway.wake_handle.wake_if_asleep();
        });
    }

    /// Whether some lists must be pushed again.
    pub(crate) fn has_refreshes(&self) -> bool {
        !self.pending_refreshes.borrow().is_empty()
    }

    /// Takes the services whose lists must be pushed again.
    pub(crate) fn take_refreshes(&self) -> Vec<DataInfoId> {
        self.pending_refreshes.take()
    }
}

/// Applies the form's changes to `settings`.
pub(super) fn apply_form(
    mut settings: ServiceSettings,
    form: &Form,
) -> Result<ServiceSettings, String> {
    if let Some(threshold) = form.value("protectThreshold") {
        let number = threshold.parse().ok();
        let number = number.filter(|number| (0.0..=1.0).contains(number));
        settings.protect_threshold = number.ok_or_else(|| {
            format!("invalid protectThreshold {threshold:?}: expected a number from 0 to 1")
        })?;
    }
    if let Some(metadata) = form.value("metadata") {
        settings.metadata = parse_metadata(metadata)?.into_iter().collect();
    }
    if let Some(checker) = form.value("healthChecker") {
        let cluster = form.value("clusterName").unwrap_or(DEFAULT_CLUSTER);
        settings
            .checks
            .insert(cluster.to_owned(), parse_health_check(checker)?);
    }
    Ok(settings)
}

/// Parses a `healthChecker` parameter, such as `{"type":"HTTP","path":"/health"}`.
fn parse_health_check(text: &str) -> Result<InstanceCheck, String> {
    #[derive(Deserialize)]
    struct Checker {
        r#type: String,
        #[serde(default)]
        path: String,
    }
    let checker: Checker =
        serde_json::from_str(text).map_err(|error| format!("invalid healthChecker: {error}"))?;
    let is_path =
        checker.path.starts_with('/') && checker.path.bytes().all(|it| it.is_ascii_graphic());
    match checker.r#type.to_ascii_uppercase().as_str() {
        "TCP" => Ok(InstanceCheck::Tcp),
        "NONE" => Ok(InstanceCheck::None),
        "HTTP" if is_path => Ok(InstanceCheck::Http { path: checker.path }),
        "HTTP" => Err(format!(
            "invalid healthChecker path {:?}: expected a path that starts with / and has only visible ASCII characters",
            checker.path
        )),
        other => Err(format!(
            "unsupported healthChecker type {other:?}: expected TCP, HTTP or NONE"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(pairs: &[(&str, &str)]) -> Result<ServiceSettings, String> {
        apply_form(
            ServiceSettings::default(),
            &Form::new(pairs.iter().copied()),
        )
    }

    #[test]
    fn parameters_change_the_settings() {
        let checker = r#"{"type":"Http","path":"/health?a=b","headers":""}"#;
        let settings = set(&[
            ("protectThreshold", "0.5"),
            ("metadata", "a=b"),
            ("clusterName", "EAST"),
            ("healthChecker", checker),
        ]);

        let settings = settings.expect("it is understood");

        assert_eq!(settings.protect_threshold, 0.5);
        assert_eq!(settings.metadata["a"], "b");
        let path = "/health?a=b".to_owned();
        assert_eq!(settings.checks["EAST"], InstanceCheck::Http { path });
        for wrong in [
            ("protectThreshold", "2"),
            ("protectThreshold", "NaN"),
            ("metadata", "{"),
            ("healthChecker", r#"{"type":"MYSQL"}"#),
            // This path would inject a header line.
            (
                "healthChecker",
                r#"{"type":"HTTP","path":"/ HTTP/1.0\r\nX: y"}"#,
            ),
            ("healthChecker", r#"{"type":"HTTP"}"#),
        ] {
            assert!(set(&[wrong]).is_err(), "{wrong:?}");
        }
    }
}
