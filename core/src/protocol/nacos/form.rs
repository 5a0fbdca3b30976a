//! The parameters of Nacos HTTP requests. They carry the fields that gRPC clients send as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::request::{Fields, Misunderstood, Page};
use super::{Instance, Service};

/// The decoded parameters of a request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Form(BTreeMap<String, String>);

impl Form {
    /// Collects parameters. If a name repeats, the first value wins.
    pub fn new<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut form = BTreeMap::new();
        for (name, value) in pairs {
            form.entry(name.to_owned())
                .or_insert_with(|| value.to_owned());
        }
        Self(form)
    }

    /// Sets a parameter, replacing any previous value.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.0.insert(name.to_owned(), value.to_owned());
        self
    }

    /// The value of a parameter, unless it is missing or empty. Python clients send `None` for a
    /// missing value.
    pub fn value(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name)?.as_str();
        (!value.is_empty() && value != "None").then_some(value)
    }
}

impl Service {
    /// The service that a form names.
    pub fn of_form(form: &Form) -> Result<Self, Misunderstood> {
        fields(form).service()
    }

    /// The namespace and group that a form names, for listing services.
    pub fn group_of_form(form: &Form) -> Result<Self, Misunderstood> {
        fields(form).group()
    }
}

impl Page {
    /// The page that a form requests.
    pub fn of_form(form: &Form) -> Self {
        fields(form).page()
    }
}

fn fields(form: &Form) -> Fields {
    let text = |name| form.value(name).map(str::to_owned);
    let number = |name| form.value(name).and_then(|it| it.parse().ok());
    Fields {
        namespace: text("namespaceId"),
        group_name: text("groupName"),
        service_name: text("serviceName"),
        page_no: number("pageNo"),
        page_size: number("pageSize"),
        ..Fields::default()
    }
}

/// The heartbeat of an instance.
#[derive(Debug, PartialEq)]
pub struct Beat {
    /// The instance that is alive.
    pub instance: Instance,
    /// The heartbeat describes the whole instance, not only its address.
    pub is_whole: bool,
}

impl Beat {
    /// Parses a heartbeat from the parameters of a request.
    pub fn of_form(form: &Form) -> Result<Self, String> {
        let Some(json) = form.value("beat") else {
            let instance = Instance::of_form(form)?;
            return Ok(Self {
                instance,
                is_whole: false,
            });
        };
        let instance = serde_json::from_str(json);
        let instance = instance.map_err(|error| format!("invalid beat parameter: {error}"))?;
        Ok(Self {
            instance,
            is_whole: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(pairs: &[(&str, &str)]) -> Form {
        Form::new(pairs.iter().copied())
    }

    #[test]
    fn a_service_is_known_by_either_spelling() {
        let grouped = form(&[("serviceName", "G@@shop"), ("groupName", "other")]);
        let plain = form(&[("serviceName", "shop"), ("groupName", "G")]);

        let service = Service::of_form(&grouped).expect("a service");
        assert_eq!((&*service.group, &*service.name), ("G", "shop"));
        assert_eq!(Service::of_form(&plain), Ok(service));
        assert!(Service::of_form(&form(&[("serviceName", "None")])).is_err());
    }

    #[test]
    fn a_beat_tells_all_or_the_address() {
        let beat =
            r#"{"serviceName":"G@@shop","ip":"a","port":1,"cluster":"EAST","scheduled":false}"#;
        let whole = form(&[("beat", beat)]);
        let light = form(&[("ip", "a"), ("port", "1"), ("clusterName", "EAST")]);

        let [whole, light] = [whole, light].map(|form| Beat::of_form(&form).expect("a beat"));
        assert_eq!(whole.instance, light.instance);
        assert_eq!([whole.is_whole, light.is_whole], [true, false]);
        assert!(Beat::of_form(&form(&[("beat", "{}")])).is_err());
    }
}
