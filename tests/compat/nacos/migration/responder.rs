//! The responses in which Nacos differs from a Rollcall node.
//!
//! They follow recordings of Nacos 2.5.1 and 3.0.3 on MariaDB with logins, and the source code of 1.4.8 and 3.2. Fields that Nacos leaves
//! empty are emptied here too, so that the command cannot rely on them.

use std::net::SocketAddr;

use rollcall_tests::{Rollcall, http};
use serde_json::{Value, json};

use super::stand_in::{PASSWORD_HASH, TOKEN, USER};

/// Each client language, its switch before and in Nacos 3, and its default lowest version for UDP pushes.
const PUSH_SWITCHES: [[&str; 4]; 5] = [
    ["java", "pushJavaVersion", "pushVersionOfJava", "0.1.0"],
    ["go", "pushGoVersion", "pushVersionOfGo", "0.1.0"],
    ["python", "pushPythonVersion", "pushVersionOfPython", "0.4.3"],
    ["c", "pushCVersion", "pushVersionOfC", "1.0.12"],
    ["csharp", "pushCSharpVersion", "pushVersionOfCsharp", "0.9.0"],
];
const LISTENER: &str = "v1/cs/configs/listener";
const GRAY: &str = "v3/admin/cs/config/gray";

/// A status and a body.
type NacosAnswer = (u16, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NacosRelease {
    V1,
    V2,
    V3,
    /// Nacos 3.2, whose only `v1` paths are the logins.
    V32,
}

pub(super) struct NacosResponder {
    release: NacosRelease,
    nacos_port: SocketAddr,
    admin_port: SocketAddr,
    /// In the order of [`PUSH_SWITCHES`].
    push_versions: [String; 5],
    /// A part of a request target, and the body that such requests get.
    garbled: Option<(&'static str, &'static str)>,
    /// The only role of the only user, and the resource that it may read and write.
    role: (&'static str, Option<&'static str>),
}

impl NacosResponder {
    pub(super) fn new(release: NacosRelease, node: &Rollcall) -> Self {
        let is_nacos_3 = matches!(release, NacosRelease::V3 | NacosRelease::V32);
        Self {
            release,
            nacos_port: node.nacos(),
            admin_port: node.addresses.session,
            push_versions: PUSH_SWITCHES.map(|[.., default]| default.to_owned()),
            garbled: None,
            role: ("apps", Some(if is_nacos_3 { "public:*:*" } else { ":*:*" })),
        }
    }

    pub(super) fn set_role(&mut self, name: &'static str, resource: Option<&'static str>) {
        self.role = (name, resource);
    }

    pub(super) fn stop_udp_pushes(&mut self) {
        self.push_versions.fill("99.0.0".to_owned());
    }

    pub(super) fn has_default_push_versions(&self) -> bool {
        self.push_versions == PUSH_SWITCHES.map(|[.., default]| default)
    }

    /// Answers the requests whose target contains `part` with status 200 and this body.
    pub(super) fn garble(&mut self, part: &'static str, body: &'static str) {
        self.garbled = Some((part, body));
    }

    /// Returns `None` if the node answers the request as Nacos does.
    pub(super) fn answer(&mut self, request: &str) -> Option<NacosAnswer> {
        let mut words = request.split(' ');
        let (method, target) = (words.next()?, words.next()?);
        let path = target.strip_prefix("/nacos/")?.split('?').next()?;
        if let Some(status) = self.status_of_missing(path, target) {
            return Some(error_page(status));
        }
        if let Some((_, body)) = self.garbled.filter(|(part, _)| target.contains(part)) {
            return Some((200, body.to_owned()));
        }
        let is_command = request.contains("rollcall-import-nacos");
        match path {
            "v1/auth/login" | "v1/auth/users/login" | "v3/auth/user/login" => {
                Some((200, json!({"accessToken": TOKEN, "tokenTtl": 18_000}).to_string()))
            }
            "v1/console/server/state" | "v3/admin/core/state" => Some(self.success(self.state())),
            _ if !is_command && !request.contains("curl/") => None,
            _ if !request.contains(TOKEN) => Some(error_page(403)),
            _ if method == "GET" => self.read(path, target),
            // The command must never write.
            _ if is_command && path != LISTENER => Some(error_page(403)),
            "v1/ns/operator/switches" | "v3/admin/ns/ops/switches" => self.set_push_version(target),
            _ => None,
        }
    }

    /// The status of a path that this release does not serve by default.
    fn status_of_missing(&self, path: &str, target: &str) -> Option<u16> {
        let is_for_clients =
            path.ends_with("/login") || path == LISTENER || target.contains("&tag=");
        match self.release {
            NacosRelease::V1 if !path.starts_with("v1/") || path == "v1/cs/history/configs" => {
                Some(404)
            }
            NacosRelease::V2 if path.starts_with("v3/") => Some(404),
            NacosRelease::V3 if !path.starts_with("v3/") && !is_for_clients => Some(410),
            NacosRelease::V3 if path == GRAY => Some(404),
            NacosRelease::V32 if path.starts_with("v1/ns/") => Some(501),
            NacosRelease::V32 if !path.starts_with("v3/") && !path.ends_with("/login") => Some(404),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        match self.release {
            NacosRelease::V1 => json!({"version": "1.4.8"}),
            NacosRelease::V2 => json!({"version": "2.5.1", "auth_enabled": "true"}),
            NacosRelease::V3 => json!({"version": "3.0.3", "auth_enabled": "true"}),
            NacosRelease::V32 => json!({"version": "3.2", "auth_enabled": "true"}),
        }
    }

    fn read(&self, path: &str, target: &str) -> Option<NacosAnswer> {
        let is_search = target.contains("search=");
        let data = match path {
            "v1/auth/users" | "v3/auth/user/list" => {
                page(&[json!({"username": USER, "password": PASSWORD_HASH})])
            }
            "v1/auth/roles" | "v3/auth/role/list" => {
                page(&[json!({"username": USER, "role": self.role.0})])
            }
            "v1/auth/permissions" | "v3/auth/permission/list" => {
                let row = |it| json!({"role": self.role.0, "resource": it, "action": "rw"});
                page(self.role.1.map(row).as_slice())
            }
            "v1/ns/operator/switches" | "v3/admin/ns/ops/switches" => self.switches(),
            "v3/admin/core/loader/current" => json!({}),
            GRAY => return self.version_by_tag(target),
            "v1/cs/history" if self.release == NacosRelease::V1 => page(&[]),
            "v1/cs/history" => return Some(self.without(target, &[])),
            "v3/admin/cs/history/list" => {
                return Some(self.without(target, &["grayName", "extInfo"]));
            }
            // Before Nacos 3, this tenant is not the default one.
            "v1/cs/configs" if is_search && target.contains("tenant=public") => page(&[]),
            "v1/cs/configs" if is_search => return Some(self.without(target, &["md5"])),
            "v3/admin/cs/config/list" => return Some(self.without(target, &["content"])),
            "v1/cs/history/configs" | "v3/admin/cs/history/configs" => {
                return Some(self.without(target, &["md5", "content"]));
            }
            "v1/ns/catalog/services" | "v3/admin/ns/service/list" => {
                return Some(
                    self.without(target, &["protectThreshold", "selector", "healthChecker"]),
                );
            }
            // As with an encryption plugin. Only the client API keeps the ciphertext.
            "v1/cs/configs" | "v3/admin/cs/config" | "v3/admin/cs/config/beta"
                if target.contains("dataId=cipher-") && !target.contains("tag=") =>
            {
                let reply = http::get(self.nacos_port, target);
                return Some((reply.status, reply.body.replace("sealed-", "plain-")));
            }
            _ if path.contains("/ns/client/") => {
                let reply = http::get(self.admin_port, target);
                return Some((reply.status, reply.body));
            }
            _ => return None,
        };
        Some(self.success(data))
    }

    fn version_by_tag(&self, target: &str) -> Option<NacosAnswer> {
        let (_, query) = target.split_once('?')?;
        let query = query.replace("Name=", "=").replace("namespaceId=", "namespace=");
        let reply = http::get(self.admin_port, &format!("/api/config?{query}"));
        if reply.status == 404 {
            return Some((404, json!({"code": 20_004}).to_string()));
        }
        let version = reply.json();
        Some(self.success(json!({
            "content": version["content"],
            "md5": version["md5"],
            "grayName": version["gray"],
            "grayRule": json!({"type": "tag", "expr": version["grayTag"]}).to_string(),
        })))
    }

    /// A list from the node, without the values of these fields and of those that no list of Nacos has.
    fn without(&self, target: &str, fields: &[&str]) -> NacosAnswer {
        let never_listed = ["lastModified", "modifyTime", "createTime", "desc", "configTags"];
        let reply = http::get(self.nacos_port, target);
        if reply.status != 200 {
            return (reply.status, reply.body);
        }
        let mut body = reply.json();
        clear_fields(&mut body, &[fields, &never_listed].concat());
        (200, body.to_string())
    }

    fn switches(&self) -> Value {
        let mut switches = json!({"pushEnabled": true});
        for ([language, name, v3_name, default], version) in
            PUSH_SWITCHES.into_iter().zip(&self.push_versions)
        {
            match self.release {
                // Nacos 1.4 cannot change this one.
                NacosRelease::V1 if language == "csharp" => switches[name] = json!(default),
                NacosRelease::V1 | NacosRelease::V2 => switches[name] = json!(version),
                NacosRelease::V3 | NacosRelease::V32 => switches[v3_name] = json!(version),
            }
        }
        switches
    }

    fn set_push_version(&mut self, target: &str) -> Option<NacosAnswer> {
        let (_, rest) = target.split_once("entry=pushVersion&value=")?;
        let (language, version) = rest.split('&').next()?.split_once(':')?;
        let index = PUSH_SWITCHES.iter().position(|[it, ..]| *it == language)?;
        version.clone_into(&mut self.push_versions[index]);
        Some(match self.release {
            NacosRelease::V1 | NacosRelease::V2 => (200, "ok".to_owned()),
            NacosRelease::V3 | NacosRelease::V32 => self.success(json!("ok")),
        })
    }

    fn success(&self, data: Value) -> NacosAnswer {
        let body = match self.release {
            NacosRelease::V1 | NacosRelease::V2 => data,
            NacosRelease::V3 | NacosRelease::V32 => {
                json!({"code": 0, "message": "success", "data": data})
            }
        };
        (200, body.to_string())
    }
}

/// An error from the web framework of Nacos, which has no `code`.
fn error_page(status: u16) -> NacosAnswer {
    (status, json!({"status": status, "message": "No message available"}).to_string())
}

fn page(rows: &[Value]) -> Value {
    json!({"totalCount": rows.len(), "pageNumber": 1, "pagesAvailable": 1, "pageItems": rows})
}

/// Sets these fields to zero or null, at any depth.
fn clear_fields(value: &mut Value, fields: &[&str]) {
    match value {
        Value::Array(rows) => rows.iter_mut().for_each(|it| clear_fields(it, fields)),
        Value::Object(members) => {
            for (name, member) in members {
                match fields.contains(&name.as_str()) {
                    true if member.is_number() => *member = json!(0),
                    true => *member = Value::Null,
                    false => clear_fields(member, fields),
                }
            }
        }
        _ => (),
    }
}
