//! Service names.

use rollcall_client_core::limits::NAME_BYTES_MAX;
use rollcall_protocol::model::names::DataInfoId;

use crate::Error;

/// Identifies a service by its name (`dataId`), group and instance id. A string converts to a service with the default group and instance
/// id.
///
/// ```
/// use rollcall_client::Service;
///
/// let echo = Service::from("com.example.Echo");
/// let of_tests = Service::from("com.example.Echo").group("TESTS");
/// assert_ne!(echo, of_tests);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    data_id: String,
    group: String,
    instance_id: String,
}

impl From<&str> for Service {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl From<String> for Service {
    fn from(name: String) -> Self {
        Self { data_id: name, group: String::new(), instance_id: String::new() }
    }
}

impl From<&Self> for Service {
    fn from(service: &Self) -> Self {
        service.clone()
    }
}

impl Service {
    /// Sets the group. The default is `DEFAULT_GROUP`.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Self {
        self.group = group.into();
        self
    }

    /// Sets the instance id, which identifies the tenant. The default is `DEFAULT_INSTANCE_ID`.
    #[must_use]
    pub fn instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.instance_id = instance_id.into();
        self
    }

    /// The service's id on the wire, if its names are valid.
    pub(crate) fn id(&self) -> Result<DataInfoId, Error> {
        if self.data_id.trim().is_empty() {
            return Err(Error::Unfit("the service name is empty".to_owned()));
        }
        for (part, what) in
            [(&self.data_id, "name"), (&self.group, "group"), (&self.instance_id, "instance id")]
        {
            if part.len() > NAME_BYTES_MAX {
                let size = part.len();
                let text = format!("{what} of {size} bytes: limit is {NAME_BYTES_MAX}");
                return Err(Error::Unfit(text));
            }
        }
        Ok(DataInfoId::new(&self.data_id, &self.instance_id, &self.group))
    }
}
