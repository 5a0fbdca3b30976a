//! Renders the Helm chart, and checks what its values change.

use std::process::{Command, Output};

use rollcall_tests::drivers::require;
use serde_json::{Value, json};
use yaml_rust2::{Yaml, YamlLoader};

use super::TUNING;

/// The Kubernetes objects of a release.
pub(super) struct Release(Vec<Value>);

impl Release {
    /// Lints the chart with these values, and renders it as the release `prod` in `registry`.
    pub(super) fn render(values: &Value) -> Self {
        let linted = helm(&["lint", "--strict"], values);
        assert!(linted.status.success(), "{linted:?}");
        let rendered = helm(&["template", "prod"], values);
        assert!(rendered.status.success(), "{rendered:?}");
        let objects = YamlLoader::load_from_str(&String::from_utf8(rendered.stdout).unwrap());
        Self(objects.unwrap().iter().map(to_json).collect())
    }

    /// The object of this kind and name, if there is one.
    pub(super) fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        let mut objects = self.0.iter();
        objects.find(|it| it["kind"] == kind && it["metadata"]["name"] == name)
    }

    /// The object of this kind that is named after the release.
    pub(super) fn get(&self, kind: &str) -> &Value {
        self.find(kind, "prod-rollcall").expect(kind)
    }

    /// The template of the pods.
    pub(super) fn pod(&self) -> &Value {
        &self.get("StatefulSet")["spec"]["template"]
    }
}

fn helm(args: &[&str], values: &Value) -> Output {
    require("the Helm chart", &["helm"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), values.to_string()).unwrap();
    let mut helm = Command::new("helm");
    helm.args(args).arg(format!("{TUNING}/helm/rollcall"));
    helm.args(["--namespace", "registry", "--values"]);
    helm.arg(file.path()).output().unwrap()
}

fn to_json(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::Hash(map) => {
            let entry =
                |(key, value): (&Yaml, _)| (key.as_str().unwrap().to_owned(), to_json(value));
            Value::Object(map.iter().map(entry).collect())
        }
        Yaml::Array(items) => items.iter().map(to_json).collect(),
        Yaml::String(text) | Yaml::Real(text) => json!(text),
        Yaml::Integer(number) => json!(number),
        Yaml::Boolean(flag) => json!(flag),
        _ => Value::Null,
    }
}

/// The items of a list. A missing list is empty.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The item of a list that has this name.
pub(super) fn named<'a>(list: &'a Value, name: &Value) -> &'a Value {
    let item = items(list).iter().find(|it| it["name"] == *name);
    item.unwrap_or_else(|| panic!("no {name} in {list}"))
}

fn selects(selector: &Value, object: &Value) -> bool {
    let mut labels = selector.as_object().unwrap().iter();
    labels.all(|(key, value)| object["metadata"]["labels"][key] == *value)
}

#[test]
fn the_objects_of_the_chart_refer_to_each_other() {
    let release = Release::render(&json!({ "serviceMonitor": { "enabled": true } }));
    let (set, pod) = (&release.get("StatefulSet")["spec"], release.pod());
    let headless = release.find("Service", set["serviceName"].as_str().unwrap());
    let headless = headless.expect("the Service of the StatefulSet");

    assert_eq!(set["podManagementPolicy"], "Parallel");
    assert_eq!(headless["spec"]["clusterIP"], "None");
    for service in [headless, release.get("Service")] {
        assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
        assert!(selects(&service["spec"]["selector"], pod));
        for port in items(&service["spec"]["ports"]) {
            let target = named(&pod["spec"]["containers"][0]["ports"], &port["targetPort"]);
            assert_eq!(target["containerPort"], port["port"]);
        }
    }
    let budget = &release.get("PodDisruptionBudget")["spec"];
    assert_eq!(budget["maxUnavailable"], 1);
    let zones = &pod["spec"]["topologySpreadConstraints"][0];
    assert_eq!(zones["topologyKey"], "topology.kubernetes.io/zone");
    for selector in [&set["selector"], &budget["selector"], &zones["labelSelector"]] {
        assert!(selects(&selector["matchLabels"], pod));
    }

    // Each pod is scraped once, under the job name that the alerts expect.
    let monitor = &release.get("ServiceMonitor")["spec"];
    let selector = &monitor["selector"]["matchLabels"];
    assert!(selects(selector, headless) && !selects(selector, release.get("Service")));
    named(&headless["spec"]["ports"], &monitor["endpoints"][0]["port"]);
    let job_label = monitor["jobLabel"].as_str().unwrap();
    assert_eq!(headless["metadata"]["labels"][job_label], "rollcall");
}

#[test]
fn values_select_the_seccomp_profile_and_the_secret() {
    let seccomp = |it: &Release| it.pod()["spec"]["securityContext"]["seccompProfile"].clone();
    let defaults = Release::render(&json!({}));
    assert_eq!(seccomp(&defaults), json!({ "type": "RuntimeDefault" }));
    assert!(defaults.find("ServiceMonitor", "prod-rollcall").is_none());

    let values = json!({ "ioUring": { "enabled": true }, "existingSecret": "ours" });
    let release = Release::render(&values);
    let profile = json!({ "type": "Localhost", "localhostProfile": "profiles/rollcall.json" });
    assert_eq!(seccomp(&release), profile);
    assert!(release.find("Secret", "prod-rollcall").is_none());
    let volume = named(&release.pod()["spec"]["volumes"], &json!("secrets"));
    assert_eq!(volume["secret"]["secretName"], "ours");
}

#[test]
fn a_new_configuration_restarts_the_pods_and_scaling_does_not() {
    let pod = |values| Release::render(&values).pod().clone();
    let defaults = pod(json!({}));

    assert_eq!(pod(json!({ "replicas": 7 })), defaults);
    assert_ne!(pod(json!({ "config": "[cluster]\ncopies = 2" })), defaults);
    let pod = pod(json!({ "env": { "LARGE": 10_000_000 } }));
    let variable = named(&pod["spec"]["containers"][0]["env"], &json!("LARGE"));
    assert_eq!(variable["value"], "10000000");
}

#[test]
fn invalid_values_are_refused() {
    for (values, reason) in [
        (json!({ "replicas": 2 }), "at least metaNodes"),
        (json!({ "replicas": 4, "metaNodes": 4 }), "1, 3, 5, 7 or 9"),
        (json!({ "replicaCount": 5 }), "replicaCount"),
        (json!({ "replicas": "three" }), "replicas"),
        (json!({ "persistence": { "size": "10GB" } }), "size"),
        (json!({ "spread": { "hosts": "Always" } }), "hosts"),
    ] {
        let rendered = helm(&["template", "prod"], &values);
        assert!(!rendered.status.success());
        assert!(String::from_utf8_lossy(&rendered.stderr).contains(reason));
    }
}

#[test]
fn pods_avoid_each_other_in_addition_to_the_given_affinity() {
    let key = "preferredDuringSchedulingIgnoredDuringExecution";
    let given = json!({ "weight": 1, "podAffinityTerm": { "topologyKey": "rack" } });
    let release = Release::render(&json!({ "affinity": { "podAntiAffinity": { key: [given] } } }));

    let terms = &release.pod()["spec"]["affinity"]["podAntiAffinity"][key];
    let own = &terms[1]["podAffinityTerm"];
    assert_eq!(terms[0], given);
    assert_eq!(own["topologyKey"], "kubernetes.io/hostname");
    assert!(selects(&own["labelSelector"]["matchLabels"], release.pod()));
}

/// Renders the chart as if `live` were installed. `pods` has `+` for each ready pod and `-` for
/// each other. A copy of the chart looks these objects up in its values, not at an API server.
fn upgrade(live: &Release, pods: &str, value: &str) -> Output {
    let mut objects = json!({ "prod-rollcall": live.get("StatefulSet") });
    for (ordinal, state) in pods.char_indices() {
        let ready =
            json!({ "type": "Ready", "status": if state == '+' { "True" } else { "False" } });
        objects[format!("prod-rollcall-{ordinal}")] =
            json!({ "metadata": {}, "status": { "conditions": [ready] } });
    }
    let script = r#"cp -r "$0/helm/rollcall" chart
        sed -Ei 's/lookup .* [$]namespace/get $.root.Values.global/' chart/templates/_update.tpl
        helm template prod chart --namespace registry --set-json "global=$1" --set "$2""#;
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, TUNING, &objects.to_string(), value]);
    shell.current_dir(&directory).output().unwrap()
}

#[test]
fn an_upgrade_stops_no_ready_pod_while_another_is_down() {
    let live = Release::render(&json!({ "replicas": 4 }));
    for (pods, value, is_allowed) in [
        ("++++", "image.tag=next", true),
        ("-+++", "image.tag=next", false),
        ("+-+-", "image.tag=next", false),
        ("+++-", "image.tag=next", true),
        ("----", "image.tag=next", true),
        ("-+++", "image.tag=next,updateStrategy=OnDelete", true),
        ("-+++", "replicas=5", true),
        ("-+++", "replicas=3", false),
        ("-+++", "replicas=0", true),
    ] {
        let output = upgrade(&live, pods, &format!("replicas=4,{value}"));

        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_allowed, "{pods} {value} {error}");
        assert_eq!(error.contains("would stop"), !is_allowed, "{error}");
    }
}

#[test]
fn an_upgrade_from_an_older_protocol_replaces_all_pods_together() {
    let mut older = Release::render(&json!({}));
    for object in &mut older.0 {
        object["metadata"]["labels"]["app.kubernetes.io/version"] = json!("0.14.0");
    }

    let refused = upgrade(&older, "+++", "image.tag=next");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("updateStrategy=OnDelete"), "{error}");
    let (_, selector) = error.split_once("kubectl -n registry delete pod -l ").expect(&error);
    for label in selector.split('`').next().unwrap().split(',') {
        let (key, value) = label.split_once('=').unwrap();
        assert_eq!(older.pod()["metadata"]["labels"][key], value);
    }
    assert!(upgrade(&older, "---", "image.tag=next").status.success());

    assert!(upgrade(&older, "+++", "image.tag=next,updateStrategy=OnDelete").status.success());
    let installed =
        Release::render(&json!({ "image": { "tag": "next" }, "updateStrategy": "OnDelete" }));
    assert_eq!(installed.get("StatefulSet")["spec"]["updateStrategy"]["type"], "OnDelete");

    // The last step restarts no pod.
    assert!(upgrade(&installed, "+++", "image.tag=next").status.success());
    assert_eq!(Release::render(&json!({ "image": { "tag": "next" } })).pod(), installed.pod());
}

/// Renders the chart with these flags, as if the API server had the `objects`, which are keyed by
/// their kind. Returns the value of `[access] open`, and whether there is a first password.
fn access(objects: &Value, flags: &str) -> Result<(String, bool), String> {
    let script = r#"cp -r "$0/helm/rollcall" chart
        sed -Ei 's/lookup "[^"]*" ("[^"]*") [$]namespace .*[)]/dig \1 dict $.Values.global)/' chart/templates/_access.tpl
        helm template prod chart --namespace registry --set-json "global=$1" $2"#;
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, TUNING, &objects.to_string(), flags]);
    let output = shell.current_dir(&directory).output().unwrap();
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    let objects = YamlLoader::load_from_str(&String::from_utf8(output.stdout).unwrap());
    let release = Release(objects.unwrap().iter().map(to_json).collect());
    let variables = &release.pod()["spec"]["containers"][0]["env"];
    let open = named(variables, &json!("ROLLCALL__ACCESS__OPEN"))["value"].as_str().unwrap();
    Ok((open.to_owned(), variables.to_string().contains("secrets/first-password")))
}

#[test]
fn only_a_new_installation_gets_a_first_password() {
    let [new, open, closed] =
        [json!({}), json!({ "open": ["bolt", "nacos"] }), json!({ "open": [] })]
            .map(|it| Release::render(&it));
    let kept = |it: &Release| json!({ "Secret": it.get("Secret") });
    let live =
        |it: &Release| json!({ "Secret": it.get("Secret"), "StatefulSet": it.get("StatefulSet") });
    let (logins, everybody, keys) = (("", true), ("bolt,nacos", false), ("", false));
    for (objects, flags, (ports, has_password)) in [
        (json!({}), "", logins),
        (json!({}), "--set existingSecret=ours", logins),
        (json!({}), "--set open={bolt,nacos}", everybody),
        (json!({}), "--set env.ROLLCALL__ACCESS__FIRST_PASSWORD=ours", keys),
        (json!({}), "--is-upgrade", everybody),
        (live(&new), "--is-upgrade", logins),
        (live(&open), "--is-upgrade", everybody),
        (live(&open), "--is-upgrade --set existingSecret=ours", everybody),
        (live(&closed), "--is-upgrade", keys),
        (kept(&new), "", logins),
        (kept(&open), "", everybody),
    ] {
        assert_eq!(
            access(&objects, flags),
            Ok((ports.to_owned(), has_password)),
            "{flags} {objects}"
        );
    }
    let refused = access(&kept(&open), "--set existingSecret=ours");
    assert!(refused.unwrap_err().contains("no key first-password"));
}
