//! Reads the settings of a Nacos service from the replicated state.

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::ServiceSettings;

use super::state::MetaState;

impl MetaState {
    /// The stored settings of `service`, or the defaults if there are none.
    pub fn service_settings(&self, service: &DataInfoId) -> ServiceSettings {
        let stored = self.provided(&ServiceSettings::id(service));
        let stored = stored.and_then(|stored| stored.value.as_deref());
        let settings = stored.and_then(|stored| serde_json::from_str(stored).ok());
        settings.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::MetaCommand;
    use rollcall_protocol::nacos::settings::InstanceCheck;

    #[test]
    fn settings_round_trip_and_their_id_names_the_service() {
        let service = DataInfoId::new("a@@b", "dev", "G");
        let settings = ServiceSettings {
            protect_threshold: 0.5,
            metadata: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
            checks: BTreeMap::from([(
                "EAST".to_owned(),
                InstanceCheck::Http { path: "/health".to_owned(), port: None },
            )]),
        };
        let mut operators = MetaState::default();
        assert_eq!(operators.service_settings(&service), ServiceSettings::default());

        let put = MetaCommand::Put {
            data_info_id: ServiceSettings::id(&service),
            version: 1,
            value: settings.value(),
        };
        operators.apply(put).expect("there is room");

        assert_eq!(operators.service_settings(&service), settings);
        let id = ServiceSettings::id(&service);
        assert_eq!(ServiceSettings::service(&id), Some(service.clone()));
        assert_eq!(ServiceSettings::service(&service), None);
    }
}
