//! An instance as clients send it, in JSON or as parameters.

use serde::Deserialize;

use crate::limits;

use super::instance::{DEFAULT_CLUSTER, WEIGHT_MAX, is_host, without_brackets};
use super::metadata::JsonMetadata;
use super::scalar::Scalar;
use super::{Form, Instance};

/// Every field may be missing or null.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RawInstance {
    instance_id: Option<Scalar>,
    ip: Option<String>,
    port: Option<Scalar>,
    weight: Option<Scalar>,
    healthy: Option<Scalar>,
    enabled: Option<Scalar>,
    ephemeral: Option<Scalar>,
    cluster_name: Option<Scalar>,
    /// The name of the field in heartbeats.
    cluster: Option<Scalar>,
    metadata: Option<JsonMetadata>,
}

impl RawInstance {
    /// Takes the host, the port and the cluster from the parameters where this lacks them.
    pub(super) fn at_address_in(self, form: &Form) -> Result<Self, String> {
        let given = |it: Option<Scalar>| it.and_then(Scalar::text).map(Scalar::Text);
        let port = match given(self.port) {
            Some(port) => port,
            None => {
                let port = form.number::<u16>("port")?;
                Scalar::Integer(port.ok_or("parameter port is missing")?.into())
            }
        };
        let cluster = given(self.cluster_name).or(given(self.cluster));
        Ok(Self {
            // Nacos generates the id of an instance that is registered over HTTP.
            instance_id: None,
            ip: self.ip.or_else(|| form.value("ip").map(str::to_owned)),
            port: Some(port),
            cluster_name: cluster
                .or_else(|| Some(Scalar::Text(Instance::cluster_in(form)?.to_owned()))),
            cluster: None,
            ..self
        })
    }
}

impl Instance {
    /// A healthy, ephemeral instance without metadata, unless the host is invalid.
    pub fn at(host: &str, port: u16) -> Result<Self, String> {
        let raw = RawInstance { ip: Some(host.to_owned()), ..RawInstance::default() };
        Ok(Self { port, ..Self::try_from(raw)? })
    }
}

impl TryFrom<RawInstance> for Instance {
    type Error = String;

    fn try_from(raw: RawInstance) -> Result<Self, String> {
        let sent = raw.ip.unwrap_or_default();
        let ip = without_brackets(&sent);
        if !is_host(ip) {
            let start = &sent[..sent.floor_char_boundary(limits::NAME_BYTES_MAX)];
            return Err(format!("invalid ip {start:?}: expected an IP address or host name"));
        }
        let flag = |value: Option<Scalar>, field| -> Result<bool, String> {
            let value = value.map_or(Ok(None), |it| it.boolean(field))?;
            Ok(value.unwrap_or(true))
        };
        let weight = raw.weight.map_or(Ok(None), |it| it.number("weight"))?;
        let cluster =
            raw.cluster_name.and_then(Scalar::text).or(raw.cluster.and_then(Scalar::text));
        Ok(Self {
            id: raw.instance_id.and_then(Scalar::text),
            has_brackets: ip.len() < sent.len(),
            ip: if ip.len() < sent.len() { ip.to_owned() } else { sent },
            port: raw.port.map_or(Ok(None), Scalar::port)?.unwrap_or_default(),
            weight: weight.unwrap_or(1.0).clamp(0.0, WEIGHT_MAX),
            healthy: flag(raw.healthy, "healthy")?,
            enabled: flag(raw.enabled, "enabled")?,
            ephemeral: flag(raw.ephemeral, "ephemeral")?,
            cluster: cluster.unwrap_or_else(|| DEFAULT_CLUSTER.to_owned()),
            metadata: raw.metadata.unwrap_or_default().0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<Instance, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn a_scalar_may_have_any_json_type() {
        let typed = r#"{"ip":"a","port":80,"weight":2,"enabled":false,"clusterName":"7"}"#;
        for other in [
            r#"{"ip":"a","port":"80","weight":"2","enabled":"false","cluster":7}"#,
            r#"{"ip":"a","port":80.0,"weight":" 2.0","enabled":0,"healthy":"","cluster":"7","clusterName":null}"#,
        ] {
            assert_eq!(parse(other).expect(other), parse(typed).expect(typed));
        }
        for wrong in [r#""port":"x""#, r#""port":1.5"#, r#""weight":"NaN""#] {
            assert!(parse(&format!(r#"{{"ip":"a",{wrong}}}"#)).is_err());
        }
    }

    #[test]
    fn the_id_and_the_spelling_of_an_address_survive_publishing() {
        for ip in ["[fe80::1]", "fe80::1", "FE80:0:0:0:0:0:0:1"] {
            let sent = parse(&format!(r#"{{"ip":"{ip}","instanceId":"a#b&c"}}"#)).expect(ip);

            let published = Instance::parse(&sent.to_string()).expect(ip);

            assert_eq!(published.ip_as_sent(), ip);
            assert_eq!(published.id_in("G@@shop"), "a#b&c");
            assert!(published.metadata.is_empty());
        }
        assert!(parse(r#"{"ip":"[host]"}"#).is_err());
    }
}
