//! The commands for the config client. Its cache directory starts empty, so every value comes from a server.

use std::sync::Arc;

use nacos_sdk::api::config::{
    ConfigChangeListener, ConfigResponse, ConfigService, ConfigServiceBuilder,
};
use nacos_sdk::api::error::Error;
use serde_json::json;

use crate::{Command, Failure, GROUP, props, say};

#[derive(Default)]
pub(crate) struct ConfigCommands {
    client: Option<ConfigService>,
}

struct Listener;

impl ConfigChangeListener for Listener {
    fn notify(&self, entry: ConfigResponse) {
        say(json!({"event": "config", "name": entry.data_id(), "value": entry.content()}));
    }
}

impl ConfigCommands {
    pub(crate) async fn perform(&mut self, command: &Command) -> Result<(), Failure> {
        if command.r#do == "connect_config" {
            self.client = Some(connect(command).await?);
            return Ok(());
        }
        let client = self.client.as_ref().ok_or("not connected")?;
        let (data_id, group) = (command.data_id.clone(), GROUP.to_owned());
        let value = command.value.clone();
        // A refusal is an error, so the results carry no information.
        match (command.r#do.as_str(), command.cas_md5.clone()) {
            ("get_config", _) => {
                let value = match client.get_config(data_id, group).await {
                    Err(Error::ConfigNotFound(_)) => None,
                    found => Some(found?.content().clone()),
                };
                say(json!({"event": "entry", "name": command.data_id, "value": value}));
            }
            ("publish_config", None) => {
                client.publish_config(data_id, group, value, None).await?;
            }
            ("publish_config", Some(md5)) => {
                let published = client.publish_config_cas(data_id, group, value, None, md5);
                published.await?;
            }
            ("remove_config", _) => {
                client.remove_config(data_id, group).await?;
            }
            ("listen_config", _) => {
                let added = client.add_listener(data_id, group, Arc::new(Listener));
                added.await?;
            }
            (unknown, _) => return Err(format!("unknown command {unknown}").into()),
        }
        Ok(())
    }
}

async fn connect(command: &Command) -> Result<ConfigService, Failure> {
    let builder = match (&command.user, &command.password) {
        (Some(user), Some(password)) => {
            let props = props(command)?.auth_username(user).auth_password(password);
            ConfigServiceBuilder::new(props).enable_auth_plugin_http()
        }
        _ => ConfigServiceBuilder::new(props(command)?),
    };
    Ok(builder.build().await?)
}
