//! Does what the kubelet does with the rendered StatefulSet: volumes, environment and probes.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use rollcall_tests::http;
use serde_json::Value;

use super::chart::{Release, items, named};
use super::containers::Containers;

/// The name of the pod with this ordinal.
pub(super) fn pod_name(ordinal: usize) -> String {
    format!("prod-rollcall-{ordinal}")
}

/// The name that the headless Service gives to a pod.
pub(super) fn dns_name(release: &Release, pod: &str) -> String {
    let set = release.get("StatefulSet");
    let service = text(&set["spec"]["serviceName"]);
    let namespace = text(&set["metadata"]["namespace"]);
    format!("{pod}.{service}.{namespace}.svc.cluster.local")
}

/// Starts a pod on a Kubernetes node of this zone, or on one without a zone.
pub(super) fn start_pod(
    containers: &mut Containers,
    release: &Release,
    pod: &str,
    zone: Option<&str>,
) {
    let spec = &release.pod()["spec"];
    let container = &spec["containers"][0];
    let mut flags = security_flags(&spec["securityContext"], &container["securityContext"]);
    for (name, value) in environment(container, pod, zone) {
        flags.push(format!("--env {name}={value}"));
    }
    for mount in items(&container["volumeMounts"]) {
        let folder = volume(containers.folder(), release, pod, &mount["name"]);
        let access = if mount["readOnly"] == true { "ro" } else { "rw" };
        let path = text(&mount["mountPath"]);
        flags.push(format!("--volume {}:{path}:{access}", folder.display()));
    }
    let args: Vec<_> = items(&container["args"]).iter().map(text).collect();
    containers.start(pod, &dns_name(release, pod), &flags, &args);
}

/// Runs a probe once, such as `readinessProbe`.
pub(super) fn probe(containers: &Containers, release: &Release, pod: &str, kind: &str) -> bool {
    let container = &release.pod()["spec"]["containers"][0];
    let request = &container[kind]["httpGet"];
    let port = &named(&container["ports"], &request["port"])["containerPort"];
    let address: SocketAddr = containers.address(pod, number(port));
    let path = text(&request["path"]);
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    std::net::TcpStream::connect(address).is_ok()
        && http::try_exchange(address, &request).is_some_and(|reply| reply.status == 200)
}

/// A value in the data of a Secret.
pub(super) fn decode_secret(value: &Value) -> String {
    String::from_utf8(BASE64_STANDARD.decode(text(value)).unwrap()).unwrap()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn number<T: TryFrom<u64>>(value: &Value) -> T {
    let number = value.as_u64().and_then(|it| T::try_from(it).ok());
    number.expect("a small number")
}

/// Without a flag for seccomp, the engine applies its default profile.
fn security_flags(pod: &Value, container: &Value) -> Vec<String> {
    assert_eq!(pod["seccompProfile"]["type"], "RuntimeDefault");
    assert_ne!(pod["runAsUser"], 0);
    let privileges = container["allowPrivilegeEscalation"] == false;
    vec![
        format!("--user {}:{}", pod["runAsUser"], pod["runAsGroup"]),
        format!("--group-add {}", pod["fsGroup"]),
        format!("--read-only={}", container["readOnlyRootFilesystem"]),
        format!("--cap-drop {}", text(&container["capabilities"]["drop"][0])),
        format!("--security-opt no-new-privileges={privileges}"),
    ]
}

/// The variables, with field references and `$(NAME)` resolved.
fn environment(container: &Value, pod: &str, zone: Option<&str>) -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> = Vec::new();
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            Some("metadata.name") => pod.to_owned(),
            Some("metadata.labels['topology.kubernetes.io/zone']") => zone.unwrap_or("").to_owned(),
            Some(other) => panic!("unknown field {other}"),
            None => variables.iter().fold(text(&variable["value"]), |text, (name, value)| {
                text.replace(&format!("$({name})"), value)
            }),
        };
        variables.push((text(&variable["name"]), value));
    }
    variables
}

/// Prepares a volume of a pod, and returns its folder.
fn volume(root: &Path, release: &Release, pod: &str, name: &Value) -> PathBuf {
    let set = &release.get("StatefulSet")["spec"];
    let spec = &release.pod()["spec"];
    let group = number(&spec["securityContext"]["fsGroup"]);
    let folder = root.join(format!("{}-{pod}", text(name)));
    if set["volumeClaimTemplates"][0]["metadata"]["name"] == *name {
        fs::create_dir_all(folder.join("lost+found")).unwrap();
        give_to_group(&folder, group, 0o2775);
        return folder;
    }
    let source = named(&spec["volumes"], name);
    let (object, mode) = match &source["secret"] {
        Value::Null => (release.find("ConfigMap", &text(&source["configMap"]["name"])), 0o644),
        secret => {
            (release.find("Secret", &text(&secret["secretName"])), number(&secret["defaultMode"]))
        }
    };
    let object = object.expect("the source of a volume");
    // Each file is a symbolic link into a folder that is replaced as a whole.
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(folder.join("..current")).unwrap();
    symlink("..current", folder.join("..data")).unwrap();
    for (key, value) in object["data"].as_object().unwrap() {
        let content = match object["kind"] == "Secret" {
            true => decode_secret(value),
            false => text(value),
        };
        let file = folder.join("..current").join(key);
        fs::write(&file, content).unwrap();
        give_to_group(&file, group, mode);
        symlink(format!("..data/{key}"), folder.join(key)).unwrap();
    }
    folder
}

fn give_to_group(path: &Path, group: u32, mode: u32) {
    chown(path, Some(0), Some(group)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}
