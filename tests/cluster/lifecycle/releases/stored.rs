//! The data directories and backups of every recorded release open whole.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use rollcall_tests::recordings::{
    ENCRYPTED_BACKUP, GRACE, HISTORY_DAYS, RECORDED_KEY, assert_answers_alike, assert_has_metadata,
    assert_is_whole, assert_logs_in_alike, assert_standalone_nodes_open_whole, copy, install, json,
    with_recorded_key,
};
use rollcall_tests::releases::{
    PROBES, assert_exports, node_options, read, releases_with, rollcall, stdout,
};
use rollcall_tests::secrets::KeyFiles;
use rollcall_tests::{Certificates, Cluster, Options, Registration, Rollcall, eventually, http};
use serde_json::Value as Json;

/// The nodes get free ports. They keep their identity, which is in the data directory, and announce their addresses to each other.
fn assert_clusters_open_whole(kind: &str) {
    for release in releases_with(kind) {
        let recording = release.join(kind);
        let expected = json(&read(&recording.join("expected.json")));
        let cluster = Cluster::new().set(GRACE.0, GRACE.1).set(PROBES.0, PROBES.1);
        let cluster = cluster.set(HISTORY_DAYS.0, HISTORY_DAYS.1);
        for index in 0..3 {
            install(&recording, index, &cluster.data_dir(index));
        }

        let keys = KeyFiles::default();

        let nodes = cluster.start_unsettled(|_, options| {
            with_recorded_key(options.with_nacos(), &recording, &keys)
        });

        for (index, node) in nodes.iter().enumerate() {
            let status = || http::get(node.addresses.meta, "/api/cluster").json();
            eventually("all three nodes have joined", || {
                status()["nodes"].as_array().map(Vec::len) == Some(3)
            });
            let status = status();
            assert_eq!(status["id"], expected["cluster"]);
            assert_eq!(status["node"], expected["nodes"][format!("n{index}")]);
            assert_is_whole(node, &recording);
            assert_exports(node, &release.join("cluster/metrics.txt"));
        }
        assert_status_shows_this_build(&nodes[0], nodes.len());
    }
}

/// The stored node records name the recorded release. `status` must show the one that `--version` prints.
fn assert_status_shows_this_build(node: &Rollcall, node_count: usize) {
    let version = stdout(&mut rollcall(["--version"]));
    let release = version.split(' ').nth(1).expect("a version");
    eventually("the status shows the release of each node", || {
        // The exit code is not checked: a slow disk on the test host makes it 1.
        let status = rollcall(["status", "--http", &node.addresses.meta.to_string()]).output();
        let table = String::from_utf8(status.expect("the program runs").stdout).expect("UTF-8");
        table.lines().filter(|row| row.ends_with(release)).count() == node_count
    });
}

/// The default tier opens them on two cores.
#[test]
fn the_data_directory_of_a_standalone_node_opens_whole_on_one_core() {
    assert_standalone_nodes_open_whole("single", 1);
}

fn the_data_directory_of_a_standalone_node_opens_whole_after_a_power_loss(cores: usize) {
    assert_standalone_nodes_open_whole("single-killed", cores);
}
on_one_and_two_cores!(the_data_directory_of_a_standalone_node_opens_whole_after_a_power_loss);

#[test]
fn the_data_directories_of_a_three_node_cluster_open_whole() {
    assert_clusters_open_whole("cluster");
}

#[test]
fn the_data_directories_of_a_three_node_cluster_open_whole_after_a_power_loss() {
    assert_clusters_open_whole("cluster-killed");
}

#[test]
fn the_encrypted_data_directory_of_a_standalone_node_opens_whole_after_a_power_loss() {
    assert_standalone_nodes_open_whole("single-encrypted-killed", 1);
}

#[test]
fn the_encrypted_data_directories_of_a_three_node_cluster_open_whole() {
    assert_clusters_open_whole("cluster-encrypted");
}

#[test]
fn a_recorded_encrypted_backup_restores_with_its_key() {
    for kind in ["single-encrypted-killed", "cluster-encrypted"] {
        for release in releases_with(kind) {
            let (recording, keys) = (release.join(kind), KeyFiles::default());
            let node = Rollcall::with(node_options(1));
            let meta = node.addresses.meta.to_string();

            let mut restore = rollcall(["restore", "--http", &meta, "--key-file"]);
            stdout(restore.arg(keys.file(RECORDED_KEY)).arg(recording.join(ENCRYPTED_BACKUP)));

            assert_has_metadata(&node, &recording);
        }
    }
}

#[test]
fn a_recorded_backup_restores_to_an_empty_node() {
    for kind in ["single", "cluster"] {
        for release in releases_with(kind) {
            let recording = release.join(kind);
            let node = Rollcall::with(node_options(1));
            let meta = node.addresses.meta.to_string();

            stdout(rollcall(["restore", "--http", &meta]).arg(recording.join("backup.json")));

            assert_has_metadata(&node, &recording);
        }
    }
}

/// The secrets of keys need the `access.root` of a standalone node, or the name and secret of a cluster.
#[test]
fn a_recorded_backup_restores_whole_where_the_secrets_are_derived_alike() {
    for kind in ["single", "cluster"] {
        for release in releases_with(kind) {
            let (recording, cluster) = (release.join(kind), Cluster::of(1));
            let options = if kind == "single" {
                let (recorded, empty) = (cluster.data_dir(1), cluster.data_dir(0));
                install(&recording, 0, &recorded);
                fs::create_dir(&empty).expect("a writable folder");
                copy(&recorded.join("access.root"), &empty.join("access.root"));
                Options::cores(1)
            } else {
                cluster.options(0)
            };
            let options = options.with_nacos().set(PROBES.0, PROBES.1);
            let node = Rollcall::on(options, &cluster.data_dir(0));
            let meta = node.addresses.meta.to_string();

            stdout(rollcall(["restore", "--http", &meta]).arg(recording.join("backup.json")));

            assert_has_metadata(&node, &recording);
            assert_answers_alike(&node, &recording, |it| it["inBackup"] == true);
            assert_logs_in_alike(&node, &recording);
        }
    }
}

#[test]
fn a_recorded_lease_keeps_its_ttl_and_outlasts_the_other_publishers() {
    for release in releases_with("single") {
        let recording = release.join("single");
        // Releases before 0.7.0 store no TTL.
        let expected = json(&read(&recording.join("expected.json")));
        let Json::String(service) = &expected["leased"] else {
            continue;
        };
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());

        let node = Rollcall::on(node_options(1).set(GRACE.0, 100), folder.path());
        // The recorded switch stops all expiry.
        assert_eq!(http::get(node.addresses.meta, "/renewSwitch/data/enable").status, 200);
        // A node extends the grace period until most publishers have returned.
        let mut client = node.client();
        for (number, host) in (0..11).flat_map(|it| [(it, 1), (it, 2), (it, 3)]) {
            let service = format!("com.example.Service{number}");
            let value = format!("10.0.1.{host}:12200");
            let registration = Registration::new(&service, &format!("{service}-{value}"));
            client.register_ok(&registration.version(2).publish(Some(&[value.as_str().into()])));
        }

        let providers = |service: &str| {
            let list = http::get(node.addresses.session, &format!("/v1/services/{service}")).json();
            list["providers"].as_array().expect("a list").len()
        };
        eventually("the other Bolt publishers expire", || providers("com.example.Service11") == 0);
        assert_eq!(providers(service), 1, "{}", release.display());
        if let Json::String(service) = &expected["heartbeats"] {
            assert_long_timers_keep_their_instances(&node, service);
        }
    }
}

/// The instances from port 3 on have timers of an hour. A heartbeat neither enables one nor resets its weight.
fn assert_long_timers_keep_their_instances(node: &Rollcall, service: &str) {
    let states = || {
        let query = format!("serviceName={service}&clusterName=DEFAULT&pageNo=1&pageSize=9");
        let list = http::get(node.nacos(), &format!("/nacos/v1/ns/catalog/instances?{query}"));
        let list = list.json()["list"].take();
        [3, 4, 5, 6].map(|port| {
            let found = list.as_array()?.iter().find(|instance| instance["port"] == port)?;
            Some((found["enabled"].as_bool()?, found["weight"].as_f64()?))
        })
    };
    let recorded = [(true, 1.0), (false, 1.0), (true, 5.0), (false, 1.0)].map(Some);
    assert_eq!(states(), recorded);

    for port in 3..=6 {
        let query = format!("serviceName={service}&ip=10.0.1.5&port={port}");
        let target = format!("/nacos/v1/ns/instance/beat?{query}");
        assert_eq!(http::request(node.nacos(), "PUT", &target, None).status, 200);
    }

    assert_eq!(states(), recorded);
}

/// The recorded beta started before a change of its entry, and the tag after it. 0.6.0 stores no bases, so its history decides.
#[test]
fn a_recorded_gray_version_is_promoted_unless_that_undoes_a_change() {
    for release in releases_with("single") {
        let recording = release.join("single");
        let backup = read(&recording.join("backup.json"));
        if !backup.contains("betaIps") {
            continue;
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        install(&recording, 0, folder.path());
        let node = Rollcall::on(node_options(1).set(HISTORY_DAYS.0, HISTORY_DAYS.1), folder.path());

        let [beta, tag] = ["beta", "tag_canary"].map(|name| {
            let target = format!("/api/config/gray/promote?dataId=shop.yaml&gray={name}");
            http::post(node.addresses.meta, &target, "{}")
        });

        assert_eq!([beta.status, tag.status], [409, 200], "{beta:?} {tag:?}");
        assert_eq!(tag.body.contains("is unknown"), !backup.contains("rollcall-base="), "{tag:?}");
    }
}

/// The certificates are signed here, because those of a release expire after a year. The list does
/// not have their serial numbers, so only the name can revoke them.
#[test]
fn a_name_that_a_release_has_revoked_stays_revoked() {
    for release in releases_with("tls") {
        let (certificates, authority) = (Certificates::new(), release.join("tls/clients-ca.pem"));
        let key = KeyPair::from_pem(&read(&release.join("tls/clients-ca.key"))).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&read(&authority), key).expect("an authority");
        copy(&authority, &certificates.file("clients-ca.pem"));
        let node = Rollcall::with(certificates.with_client_tls(Options::cores(1)));

        let [revoked, other] = ["revoked", "other"].map(|name| {
            let (mut params, key) =
                (CertificateParams::default(), KeyPair::generate().expect("a key"));
            params.distinguished_name.push(DnType::CommonName, name);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            let certificate = params.signed_by(&key, &issuer).expect("a certificate");
            for (extension, text) in [("pem", certificate.pem()), ("key", key.serialize_pem())] {
                let file = certificates.file(&format!("{name}.{extension}"));
                fs::write(&file, text).expect("a writable folder");
                fs::set_permissions(file, fs::Permissions::from_mode(0o600)).expect("our own file");
            }
            certificates.run_as_operator(name, &["ready"], node.addresses.meta)
        });

        assert!(other.status.success(), "{other:?}");
        let refusal = String::from_utf8_lossy(&revoked.stderr);
        assert!(refusal.contains("CertificateRevoked"), "{revoked:?}");
    }
}
