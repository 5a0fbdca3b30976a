//! MCP servers: their entries, and the detail that clients get.

use std::sync::Arc;

use md5::{Digest, Md5};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::nacos::service_info::NacosHost;
use rollcall_protocol::nacos::{Instance, NacosService};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::release::Description;
use super::{
    AiError, AiIndex, AiKind, AiView, Endpoint, Release, ReleaseMode, content_of, instance_at,
    malformed, object_in, parse, required, text, without_nulls,
};
use crate::limits;

const KIND: AiKind = AiKind::Server;
const SERVER_GROUP: &str = "mcp-server";
const ENDPOINT_GROUP: &str = "mcp-endpoints";
const REMOTE: &str = "remoteServerConfig";
const DERIVED_FIELDS: [&str; 4] =
    ["namespaceId", "allVersions", "backendEndpoints", "frontendEndpoints"];

const SUMMARY_FIELDS: [&str; 8] = [
    "name",
    "protocol",
    "frontProtocol",
    "description",
    "repository",
    "enabled",
    "status",
    "capabilities",
];

/// A further entry of a version.
struct Attachment {
    /// It also ends the dataId.
    group: &'static str,
    /// The server's field with that dataId.
    reference: &'static str,
    capability: &'static str,
    /// The detail's field with the content.
    field: &'static str,
}

const ATTACHMENTS: [Attachment; 2] = [
    Attachment {
        group: "mcp-tools",
        reference: "toolsDescriptionRef",
        capability: "TOOL",
        field: "toolSpec",
    },
    Attachment {
        group: "mcp-resources",
        reference: "resourceDescriptionRef",
        capability: "RESOURCE",
        field: "resourceSpec",
    },
];

/// The specifications in a request.
pub struct ServerParts {
    pub server: Object,
    pub tools: Option<Object>,
    pub resources: Option<Object>,
    pub endpoint: Option<Object>,
}

struct NewServer {
    server: Object,
    /// In the order of [`ATTACHMENTS`].
    attachments: [Option<Object>; 2],
}

/// One version of a server, without its endpoints.
pub struct ServerDetail {
    fields: Object,
    attachments: Vec<(&'static str, Arc<ConfigEntry>)>,
    namespace: String,
}

fn data_id(id: &str, version: &str, group: &str) -> String {
    format!("{id}-{version}-{group}.json")
}

/// Replicas that create a server at once must choose the same id.
fn derived_id(namespace: &str, name: &str, attempt: usize) -> String {
    let mut digest: [u8; 16] = Md5::digest(format!("{namespace}/{name}/{attempt}")).into();
    (digest[6], digest[8]) = (digest[6] & 0x0f | 0x30, digest[8] & 0x3f | 0x80);
    let hex = format!("{:032x}", u128::from_be_bytes(digest));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn is_uuid(id: &str) -> bool {
    id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && id.bytes().all(|it| it == b'-' || it.is_ascii_hexdigit())
}

fn is_remote(server: &Object) -> bool {
    !text(server, "protocol").eq_ignore_ascii_case("stdio")
}

/// The instance for the endpoint of a running server.
pub fn server_endpoint(
    address: &str,
    port: Option<u16>,
    version: &str,
) -> Result<Instance, Refusal> {
    let metadata = [("_mcp_server_version", version)].into_iter().filter(|_| !version.is_empty());
    Ok(Instance { metadata: metadata.collect(), ..instance_at(address, port)? })
}

impl ServerParts {
    pub fn lacks_endpoint(&self) -> bool {
        is_remote(&self.server) && self.endpoint.is_none()
    }

    /// The release, and the persistent instance of a `DIRECT` endpoint. `is_latest` overrides the specification.
    pub fn release(
        self,
        namespace: &str,
        mode: ReleaseMode,
        is_latest: Option<bool>,
    ) -> Result<(Release, Option<Endpoint>), Refusal> {
        let mut server = without_nulls(self.server);
        // A client may send back the detail that it has got.
        server.retain(|field, _| !DERIVED_FIELDS.contains(&field.as_str()));
        let name = required(text(&server, "name"), "serverSpecification.name")?.to_owned();
        if name.trim() != name {
            return Err(malformed("serverSpecification.name begins or ends with a space"));
        }
        let detail = server.shift_remove("versionDetail").unwrap_or_default();
        let version = detail["version"].as_str().unwrap_or(text(&server, "version"));
        let version = required(version, "serverSpecification.versionDetail.version")?.to_owned();
        // A date would make the entries of equal replicas differ, so only the index has one.
        server.insert("versionDetail".into(), json!({"version": version}));
        server.insert("version".into(), version.clone().into());
        server.entry("enabled").or_insert(true.into());
        let mut direct = None;
        if is_remote(&server) {
            let own = own_service(namespace, &name, &version);
            let endpoint = self.endpoint.unwrap_or_default();
            let (reference, instance) = reference_of(&endpoint, own.clone())?;
            object_in(&mut server, REMOTE).insert("serviceRef".into(), reference);
            direct = instance.map(|it| (own, it));
        }
        let attachments = [self.tools, self.resources]
            .map(|it| it.map(without_nulls).filter(|it| !it.is_empty()));
        let is_latest = is_latest.unwrap_or(detail["is_latest"] == true);
        let description = Box::new(NewServer { server, attachments });
        Ok((
            Release {
                kind: KIND,
                name,
                version,
                mode,
                is_latest,
                accepts_equal: false,
                description,
            },
            direct,
        ))
    }
}

/// The service of a version that names no other.
pub fn own_service(namespace: &str, name: &str, version: &str) -> NacosService {
    NacosService {
        namespace: namespace.into(),
        group: ENDPOINT_GROUP.into(),
        name: format!("{name}::{version}"),
    }
}

/// The `serviceRef` for an endpoint specification, and the instance of a direct one.
fn reference_of(
    endpoint: &Object,
    mut service: NacosService,
) -> Result<(Value, Option<Instance>), Refusal> {
    let data = endpoint.get("data").and_then(Value::as_object).cloned().unwrap_or_default();
    let field = |name| required(text(&data, name), &format!("endpointSpecification.data.{name}"));
    let mut instance = None;
    match text(endpoint, "type").to_ascii_uppercase().as_str() {
        "" if data.is_empty() => {}
        "REF" => {
            (service.group, service.name) =
                (field("groupName")?.into(), field("serviceName")?.into())
        }
        "DIRECT" => {
            let port =
                data.get("port").and_then(|it| it.to_string().trim_matches('"').parse().ok());
            instance = Some(Instance { ephemeral: false, ..instance_at(field("address")?, port)? });
        }
        _ => return Err(malformed("endpointSpecification.type must be REF or DIRECT")),
    }
    let mut reference = json!({"namespaceId": service.namespace, "groupName": service.group, "serviceName": service.name});
    if let Some(protocol) = data.get("transportProtocol").filter(|it| it.is_string()) {
        reference["transportProtocol"] = protocol.clone();
    }
    Ok((reference, instance))
}

impl NewServer {
    fn present(&self) -> impl Iterator<Item = (&'static Attachment, &Object)> {
        ATTACHMENTS
            .iter()
            .zip(&self.attachments)
            .filter_map(|(kind, content)| Some((kind, content.as_ref()?)))
    }

    fn capabilities(&self) -> Value {
        self.present().map(|(it, _)| it.capability).collect()
    }
}

/// What an index copies from its latest version.
fn summary_of(server: &Object) -> impl Iterator<Item = (String, Value)> {
    SUMMARY_FIELDS.into_iter().filter_map(|it| Some((it.into(), server.get(it)?.clone())))
}

impl Description for NewServer {
    fn locate(&self, view: &AiView<'_>) -> Result<(String, Option<AiIndex>), AiError> {
        let (name, given) = (text(&self.server, "name"), text(&self.server, "id"));
        match view.server_named(name)? {
            Some(index) if given.is_empty() || given == index.id() => {
                Ok((index.id().to_owned(), Some(index)))
            }
            Some(_) => Err(AiError::Exists(format!("{} with another id", KIND.describe(name)))),
            None if given.is_empty() => {
                // A server that was renamed keeps the id of its first name.
                let mut ids = (0..).map(|attempt| derived_id(view.namespace, name, attempt));
                let free = ids.find(|id| matches!(view.index_with_id(KIND, id), Ok(None)));
                Ok((free.expect("the ids do not end"), None))
            }
            None if is_uuid(given) => Ok((given.to_owned(), view.index_with_id(KIND, given)?)),
            None => Err(malformed("serverSpecification.id must be a UUID").into()),
        }
    }

    fn entries(&self, id: &str) -> Vec<(&'static str, String, Object)> {
        let (mut server, version) = (self.server.clone(), text(&self.server, "version"));
        server.extend([("id".into(), id.into()), ("capabilities".into(), self.capabilities())]);
        server.retain(|field, _| {
            ATTACHMENTS.iter().all(|it| field != it.reference && field != it.field)
        });
        let mut entries = Vec::new();
        for (attachment, content) in self.present() {
            let data_id = data_id(id, version, attachment.group);
            server.insert(attachment.reference.into(), data_id.clone().into());
            entries.push((attachment.group, data_id, content.clone()));
        }
        entries.insert(0, (SERVER_GROUP, data_id(id, version, SERVER_GROUP), server));
        entries
    }

    fn summary(&self, id: &str) -> Object {
        let own = [("id".into(), id.into()), ("capabilities".into(), self.capabilities())];
        summary_of(&self.server).chain(own).collect()
    }

    fn item(&self, date: &str) -> Value {
        json!({"version": self.server["version"], "release_date": date})
    }
}

impl AiView<'_> {
    fn server_named(&self, name: &str) -> Result<Option<AiIndex>, Refusal> {
        match self.index_with_id(KIND, &derived_id(self.namespace, name, 0))? {
            Some(index) if index.name() == name => Ok(Some(index)),
            _ => self.search_index(KIND, name),
        }
    }

    /// The index with this id, or without one, with this name.
    pub(super) fn server_index(
        &self,
        permission: Permission,
        name: &str,
        id: &str,
    ) -> Result<AiIndex, AiError> {
        let found = if id.is_empty() {
            self.check(permission, KIND.index_group(), required(name, "mcpName")?)?;
            self.server_named(name)?
        } else {
            let found = self.index_with_id(KIND, id)?;
            found.filter(|it| self.allows(permission, KIND.index_group(), it.name()))
        };
        found.ok_or_else(|| AiError::NoItem(KIND.describe(if id.is_empty() { name } else { id })))
    }

    /// Makes the fields of an index describe another version. Its name stays.
    pub(super) fn summarize(
        &self,
        fields: &mut Object,
        id: &str,
        version: &str,
    ) -> Result<(), Refusal> {
        if let Some(entry) = self.entry(SERVER_GROUP, &data_id(id, version, SERVER_GROUP))? {
            fields.retain(|field, _| field == "name" || !SUMMARY_FIELDS.contains(&field.as_str()));
            fields.extend(summary_of(&parse(&entry)?).filter(|(field, _)| field != "name"));
        }
        Ok(())
    }

    /// The stored entries of a version.
    pub(super) fn server_keys(&self, id: &str, version: &str) -> Vec<ConfigKey> {
        let groups = ATTACHMENTS.iter().map(|it| it.group).chain([SERVER_GROUP]);
        let entries = groups.filter_map(|it| self.entry(it, &data_id(id, version, it)).ok()?);
        entries.map(|it| it.key().clone()).collect()
    }

    /// A version of the server with this id or name. An empty version means the latest.
    pub fn server(&self, name: &str, id: &str, version: &str) -> Result<ServerDetail, AiError> {
        self.detail(&self.server_index(Permission::ReadConfig, name, id)?, version)
    }

    fn detail(&self, index: &AiIndex, version: &str) -> Result<ServerDetail, AiError> {
        let (id, version) = (index.id(), index.select(version)?);
        let entry = self.entry(SERVER_GROUP, &data_id(id, version, SERVER_GROUP))?;
        let mut fields: Object = parse(&*entry.ok_or_else(|| index.no_version(version))?)?;
        let mut attachments = Vec::new();
        for Attachment { group, reference, field, .. } in ATTACHMENTS {
            fields.shift_remove(field);
            // Following the reference itself would let one server show the tools of another.
            if fields.shift_remove(reference).is_some_and(|it| !it.is_null()) {
                let entry = self.entry(group, &data_id(id, version, group))?;
                attachments.push((field, entry.ok_or_else(|| index.no_version(version))?));
            }
        }
        let all = index.marked_versions();
        let own = all.iter().find(|it| it["version"] == version).cloned().unwrap_or_default();
        let added = [
            ("id", id.into()),
            ("name", index.name().into()),
            ("namespaceId", self.namespace.into()),
            ("version", version.into()),
            ("versionDetail", own),
            ("allVersions", all.into()),
        ];
        fields.extend(added.map(|(field, value)| (field.to_owned(), value)));
        Ok(ServerDetail { fields, attachments, namespace: self.namespace.to_owned() })
    }

    /// The service in which the endpoints of a version register, and those of the other versions.
    pub fn endpoint_services(
        &self,
        name: &str,
        version: &str,
    ) -> Result<(NacosService, Vec<NacosService>), AiError> {
        let may_read = self.allows(Permission::ReadConfig, KIND.index_group(), name);
        let permission = if may_read { Permission::ReadConfig } else { Permission::WriteConfig };
        let index = self.server_index(permission, name, "")?;
        let service = self.detail(&index, version)?.own_endpoints();
        let service = service.ok_or_else(|| {
            AiError::NoItem(format!("the service of the {}", KIND.describe(name)))
        })?;
        let others = index.versions().filter(|_| version.is_empty());
        Ok((
            service,
            others.filter_map(|it| self.detail(&index, it).ok()?.own_endpoints()).collect(),
        ))
    }
}

impl AiIndex {
    /// A server as an item of a list.
    pub fn list_item(&self) -> Object {
        let (mut item, all) = (self.fields.clone(), self.marked_versions());
        let latest =
            all.iter().find(|it| it["version"] == self.latest()).cloned().unwrap_or_default();
        let added = [
            ("version", self.latest().into()),
            ("versionDetail", latest),
            ("versionDetails", all.into()),
        ];
        item.extend(added.map(|(field, value)| (field.to_owned(), value)));
        item
    }
}

impl ServerDetail {
    pub fn name(&self) -> &str {
        text(&self.fields, "name")
    }

    /// The names of its tools.
    pub fn tools(&self) -> Vec<String> {
        let entry = self.attachments.iter().find(|(field, _)| *field == ATTACHMENTS[0].field);
        let content: Value = entry.and_then(|(_, it)| parse(it).ok()).unwrap_or_default();
        let tools = content["tools"].as_array().into_iter().flatten();
        tools.filter_map(|it| it["name"].as_str().map(str::to_owned)).collect()
    }

    fn remote(&self) -> &Value {
        self.fields.get(REMOTE).filter(|_| is_remote(&self.fields)).unwrap_or(&Value::Null)
    }

    fn frontends(&self) -> impl Iterator<Item = &Value> {
        self.remote()["frontEndpointConfigList"].as_array().into_iter().flatten()
    }

    fn service_in(&self, reference: &Value) -> Option<NacosService> {
        let namespace = reference["namespaceId"].as_str().filter(|it| !it.is_empty());
        Some(NacosService {
            namespace: namespace.unwrap_or(&self.namespace).into(),
            group: reference["groupName"].as_str().unwrap_or_default().into(),
            name: reference["serviceName"].as_str()?.into(),
        })
    }

    /// The service of the servers themselves.
    pub fn backend(&self) -> Option<NacosService> {
        self.service_in(&self.remote()["serviceRef"])
    }

    fn frontend_services(&self) -> impl Iterator<Item = NacosService> {
        let references = self.frontends().filter(|it| it["endpointType"] == "REF");
        references.filter_map(|it| self.service_in(&it["endpointData"]))
    }

    /// A plain HTTP service speaks MCP only through a gateway, so the gateways register.
    fn own_endpoints(&self) -> Option<NacosService> {
        match text(&self.fields, "protocol") {
            "http" => self.frontend_services().next(),
            _ => self.backend(),
        }
    }

    /// The services whose instances [`Self::encode`] needs.
    pub fn services(&self) -> Vec<NacosService> {
        self.backend().into_iter().chain(self.frontend_services()).collect()
    }

    /// The JSON for a client. `lists` has the instances of each of [`Self::services`].
    pub fn encode(
        mut self,
        lists: &[(NacosService, Vec<NacosHost<'_>>)],
    ) -> Result<String, Refusal> {
        let endpoints = |service: Option<NacosService>, shared: Value| {
            let hosts = lists
                .iter()
                .find(|it| Some(&it.0) == service.as_ref())
                .into_iter()
                .flat_map(|it| &it.1);
            Vec::from_iter(hosts.map(|it| endpoint(&it.ip, it.port, &shared)))
        };
        let remote = self.remote();
        let instances = lists.iter().map(|it| it.1.len()).max().unwrap_or_default();
        let endpoints_max = instances.saturating_mul(self.frontends().count() + 1);
        if endpoints_max.saturating_mul(remote.to_string().len()) > limits::AI_ENDPOINT_BYTES_MAX {
            let why = "the server has too many endpoints; shorten its frontEndpointConfigList";
            return Err(Refusal::new(RefusalKind::TooLarge, why));
        }
        let shared = json!({"protocol": remote["serviceRef"]["transportProtocol"], "path": remote["exportPath"]});
        let backends = endpoints(self.backend(), shared);
        let frontends = self.frontends().flat_map(|it| match it["endpointType"].as_str() {
            Some("REF") => endpoints(self.service_in(&it["endpointData"]), it.clone()),
            Some("DIRECT") => Vec::from_iter(direct_frontend(it)),
            _ => backends.clone(),
        });
        let frontends = Vec::from_iter(frontends);
        self.fields.insert("backendEndpoints".into(), backends.into());
        self.fields.insert("frontendEndpoints".into(), frontends.into());
        // `nacos-mcp-router` fails for all servers if one lacks these.
        for field in [REMOTE, "description", "protocol"] {
            self.fields.entry(field).or_insert(if field == REMOTE {
                Value::Null
            } else {
                "".into()
            });
        }
        let mut json = Value::from(self.fields).to_string();
        // The tools are most of the text, so they are only checked and copied.
        for (field, entry) in &self.attachments {
            parse::<IgnoredAny>(entry)?;
            json.pop();
            json.extend([",\"", field, "\":", content_of(entry), "}"]);
        }
        Ok(json)
    }
}

fn endpoint(address: &str, port: u16, shared: &Value) -> Value {
    let mut endpoint = json!({"address": address, "port": port});
    for field in ["protocol", "path", "headers"].into_iter().filter(|it| !shared[it].is_null()) {
        endpoint[field] = shared[field].clone();
    }
    endpoint
}

fn direct_frontend(frontend: &Value) -> Option<Value> {
    let address = frontend["endpointData"].as_str()?;
    let with_port =
        address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) =
        with_port.unwrap_or((address, if frontend["protocol"] == "http" { 80 } else { 443 }));
    Some(endpoint(host, port, frontend))
}
