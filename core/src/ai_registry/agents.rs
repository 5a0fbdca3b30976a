//! A2A agents: their cards, and the endpoints that a card lists.

use rollcall_meta_core::auth::{Permission, encode_agent_name};
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::nacos::service_info::NacosHost;
use rollcall_protocol::nacos::{Instance, NacosService};
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use super::release::Description;
use super::{
    AiError, AiIndex, AiKind, AiView, Release, ReleaseMode, instance_at, malformed, parse,
    required, text, without_nulls,
};

const KIND: AiKind = AiKind::Agent;
const CARD_GROUP: &str = "agent-version";
const ENDPOINT_GROUP: &str = "agent-endpoints";
const REGISTRATION: &str = "registrationType";
/// The fields of an endpoint that its instance has as metadata.
const ENDPOINT_FIELDS: [&str; 7] =
    ["path", "transport", "supportTls", "protocol", "query", "protocolVersion", "tenant"];

/// One version of an agent, without its endpoints.
pub struct AgentCard {
    fields: Object,
    /// The service of its endpoints, unless its card has a fixed URL.
    pub service: Option<NacosService>,
}

struct NewCard(Object);

fn metadata_key(field: &str) -> String {
    format!("__nacos.agent.endpoint.{field}__")
}

fn is_service(registration: &str) -> Result<bool, Refusal> {
    match registration.to_ascii_uppercase().as_str() {
        "SERVICE" | "" => Ok(true),
        "URL" => Ok(false),
        _ => Err(malformed("registrationType must be SERVICE or URL")),
    }
}

/// The instances for the endpoints of one version of an agent, and their service.
pub fn agent_endpoints(
    namespace: &str,
    name: &str,
    endpoints: &[Object],
) -> Result<(NacosService, Vec<Instance>), Refusal> {
    let version =
        required(endpoints.first().map_or("", |it| text(it, "version")), "endpoint.version")?;
    let instances = endpoints.iter().map(|endpoint| {
        if text(endpoint, "version") != version {
            return Err(malformed("all endpoints of a batch must have the same version"));
        }
        let port = endpoint.get("port").and_then(|it| it.as_u64()?.try_into().ok());
        let metadata = ENDPOINT_FIELDS.into_iter().filter_map(|field| {
            let value = endpoint.get(field).filter(|it| !it.is_null())?;
            Some((
                metadata_key(field),
                value.as_str().map_or_else(|| value.to_string(), str::to_owned),
            ))
        });
        Ok(Instance {
            metadata: metadata.collect(),
            ..instance_at(text(endpoint, "address"), port)?
        })
    });
    let name = format!("{}::{version}", encode_agent_name(required(name, "agentName")?));
    let service = NacosService { namespace: namespace.into(), group: ENDPOINT_GROUP.into(), name };
    Ok((service, instances.collect::<Result<_, _>>()?))
}

impl Release {
    pub fn of_agent(card: Object, registration: &str, is_latest: bool) -> Result<Self, Refusal> {
        let mut card = without_nulls(card);
        let name = required(text(&card, "name"), "agentCard.name")?.to_owned();
        let version = required(text(&card, "version"), "agentCard.version")?.to_owned();
        card.insert(
            REGISTRATION.into(),
            if is_service(registration)? { "SERVICE" } else { "URL" }.into(),
        );
        let description = Box::new(NewCard(card));
        Ok(Self {
            kind: KIND,
            name,
            version,
            mode: ReleaseMode::Add,
            is_latest,
            accepts_equal: false,
            description,
        })
    }
}

impl Description for NewCard {
    fn locate(&self, view: &AiView<'_>) -> Result<(String, Option<AiIndex>), AiError> {
        let id = encode_agent_name(text(&self.0, "name"));
        let index = view.index_with_id(KIND, &id)?;
        Ok((id, index))
    }

    fn entries(&self, id: &str) -> Vec<(&'static str, String, Object)> {
        vec![(CARD_GROUP, format!("{id}-{}", text(&self.0, "version")), self.0.clone())]
    }

    fn summary(&self, _: &str) -> Object {
        let copied = [
            "protocolVersion",
            "name",
            "description",
            "version",
            "iconUrl",
            "capabilities",
            "skills",
            REGISTRATION,
        ];
        copied.into_iter().filter_map(|it| Some((it.into(), self.0.get(it)?.clone()))).collect()
    }

    fn item(&self, date: &str) -> Value {
        json!({"version": self.0["version"], "createdAt": date, "updatedAt": date})
    }
}

impl AiView<'_> {
    /// An empty version means the latest, and an empty registration type that of the card.
    pub fn agent(
        &self,
        name: &str,
        version: &str,
        registration: &str,
    ) -> Result<AgentCard, AiError> {
        self.check(Permission::ReadConfig, KIND.index_group(), required(name, "agentName")?)?;
        let index =
            self.index_with_id(KIND, &encode_agent_name(name))?.filter(|it| it.name() == name);
        let index = index.ok_or_else(|| AiError::NoItem(KIND.describe(name)))?;
        let (id, version) = (index.id(), index.select(version)?);
        let entry = self.entry(CARD_GROUP, &format!("{id}-{version}"))?;
        let card =
            entry.map(|it| parse::<Object>(&it)).transpose()?.filter(|it| text(it, "name") == name);
        let mut fields = without_nulls(card.ok_or_else(|| index.no_version(version))?);
        fields.insert("latestVersion".into(), (index.latest() == version).into());
        // The Python SDK rejects a card without these.
        for list in ["defaultInputModes", "defaultOutputModes", "skills"] {
            fields.entry(list).or_insert(json!([]));
        }
        fields.entry("capabilities").or_insert(json!({}));
        fields.entry("description").or_insert(json!(""));
        let registration =
            if registration.is_empty() { text(&fields, REGISTRATION) } else { registration };
        let service = is_service(registration)?
            .then(|| self.service(ENDPOINT_GROUP, format!("{id}::{version}")));
        Ok(AgentCard { fields, service })
    }
}

impl AgentCard {
    /// The names of its skills.
    pub fn skills(&self) -> Vec<String> {
        let skills = self.fields.get("skills").and_then(Value::as_array).into_iter().flatten();
        skills.filter_map(|it| it["name"].as_str().map(str::to_owned)).collect()
    }

    /// The JSON for a client. `choice` spreads the clients over the endpoints. It must stay the same for
    /// one client, whose subscription would otherwise report a change with every poll.
    pub fn encode(mut self, hosts: &[NacosHost<'_>], choice: usize) -> String {
        let all = Vec::from_iter(
            hosts.iter().map(|it| interface(it, text(&self.fields, "protocolVersion"))),
        );
        let preferred = text(&self.fields, "preferredTransport");
        let is_preferred = |it: &&Value| {
            it["transport"].as_str().is_some_and(|it| it.eq_ignore_ascii_case(preferred))
        };
        let mut offered = Vec::from_iter(all.iter().filter(is_preferred));
        if offered.is_empty() {
            offered.extend(&all);
        }
        if let Some(chosen) = choice.checked_rem(offered.len()).map(|it| offered[it]) {
            self.fields.insert("url".into(), chosen["url"].clone());
            self.fields.insert("preferredTransport".into(), chosen["transport"].clone());
            self.fields.insert("supportedInterfaces".into(), all.clone().into());
            self.fields.insert("additionalInterfaces".into(), all.into());
        }
        Value::from(self.fields).to_string()
    }
}

fn interface(host: &NacosHost<'_>, card_version: &str) -> Value {
    let [path, transport, tls, protocol, query, version, tenant] =
        ENDPOINT_FIELDS.map(|it| host.metadata.get(&metadata_key(it)).filter(|it| !it.is_empty()));
    let scheme = match protocol.filter(|it| !it.eq_ignore_ascii_case("http")) {
        Some(other) => other,
        None if tls == Some("true") => "https",
        None => "http",
    };
    let ip = &host.ip;
    let name =
        if ip.contains(':') && !ip.starts_with('[') { format!("[{ip}]") } else { ip.to_string() };
    let mut url = format!("{scheme}://{name}:{}", host.port);
    url.extend(path.map(|it| format!("/{}", it.strip_prefix('/').unwrap_or(it))));
    url.extend(query.map(|it| format!("?{it}")));
    let transport = transport.unwrap_or("JSONRPC");
    let mut interface = json!({"url": url, "transport": transport, "protocolBinding": transport});
    for (field, value) in [
        ("protocolVersion", version.unwrap_or(card_version)),
        ("tenant", tenant.unwrap_or_default()),
    ] {
        if !value.is_empty() {
            interface[field] = value.into();
        }
    }
    interface
}
