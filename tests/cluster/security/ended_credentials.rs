//! Every way to end a credential, against every kind of holder to which it applies.
//!
//! One node takes the change, the holders use a second, and a third shows their providers. The holders of the
//! ended credential must end. Those of a bystander and of the key's current credential must get a later change.

mod holders;
mod scene;
mod site;

use std::time::{Duration, Instant};

use rollcall_tests::access::Key;

use holders::Access;
use scene::Scene;
use site::Site;

/// Long enough for three clients to present the next secret.
const OVERLAP: Duration = Duration::from_secs(5);
const NEXT_PASSWORD: &str = "the-next-password";
/// The imported user, whose hash libxcrypt has made.
const NACOS_USER: &str = "shop";
const NACOS_PASSWORD: &str = "Old@pass 1";
const NACOS_HASH: &str = "$2a$04$abcdefghijklmnopqrstuuRCbdbuszg4YM67xsflzenRy8d.UQYNq";
const NACOS_SIGNING_KEY: &str = "dGhlIHNpZ25pbmcga2V5IG9mIHRoZSBOYWNvcyBpbiB0aGVzZSB0ZXN0cw==";
/// For that user, until 2100.
const NACOS_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.3EJiiyaLWJSOd2myxyMt3LWF0Yertb3dJvTLS9tSmGw";

/// The name also names the key, the services and the config entry of the row.
type Way = (&'static str, fn(&mut Scene<'_>));

const WAYS: [Way; 13] = [
    ("reset-password", |scene| replace_password(scene, "reset-password")),
    ("add-key", |scene| replace_password(scene, &format!("add-key {}", site::EVERYTHING))),
    ("rotate-password", |scene| replace_password(scene, "rotate-key --overlap 0")),
    ("own-password", change_own_password),
    ("rotate-secret", rotate_without_overlap),
    ("overlap", outlast_an_overlap),
    ("remove-key", |scene| remove(scene, "remove-key", scene.site.add_key(scene.name))),
    ("remove-user", |scene| remove(scene, "remove-user", scene.site.add_user(scene.name))),
    ("create-again", create_again),
    ("refuse-nacos-tokens", refuse_nacos_tokens),
    ("nacos-period", outlast_the_period_of_nacos_tokens),
    ("tls-revoke", revoke_a_certificate),
    ("sign-out", sign_out),
];

#[test]
fn every_way_to_end_a_credential_ends_all_its_holders_and_no_others() {
    let site = Site::start();
    let bystander = site.access_of(&site.add_key("bystander"));
    let mut failures = Vec::new();

    for (name, way) in WAYS {
        let mut scene = Scene::new(&site, name);
        scene.hold_unaffected("a bystander", &bystander);
        way(&mut scene);
        failures.extend(scene.finish());
    }

    assert!(failures.is_empty(), "{failures:#?}");
}

fn replace_password(scene: &mut Scene<'_>, command: &str) {
    let (site, name) = (scene.site, scene.name);
    scene.hold_ending(site.access_of(&site.add_user(name)));

    scene.end_after_dry_run(&format!(
        "{command} {name} --password-file {}",
        site.file(NEXT_PASSWORD)
    ));

    scene.hold_unaffected("the next password", &site.access_of(&key(name, NEXT_PASSWORD)));
}

fn change_own_password(scene: &mut Scene<'_>) {
    let (site, user) = (scene.site, scene.site.add_user(scene.name));
    scene.hold_ending(site.access_of(&user));
    let (cookie, current) = (site.sign_in(&user), &user.secret);
    let form = format!(
        "currentPassword={current}&password={NEXT_PASSWORD}&repeatedPassword={NEXT_PASSWORD}"
    );

    scene.end(|| drop(site.submit("password", &cookie, &form)));

    scene.hold_unaffected("the next password", &site.access_of(&key(&user.name, NEXT_PASSWORD)));
}

fn rotate_without_overlap(scene: &mut Scene<'_>) {
    let (site, name) = (scene.site, scene.name);
    scene.hold_ending(site.access_of(&site.add_key(name)));

    let output = scene.end_after_dry_run(&format!("rotate-key {name} --overlap 0"));

    scene.hold_unaffected("the next secret", &site.access_of(&site::printed_key(name, &output)));
}

fn outlast_an_overlap(scene: &mut Scene<'_>) {
    let (site, name) = (scene.site, scene.name);
    let previous = site.access_of(&site.add_key(name));
    let moving = scene.hold_moving(&previous);
    scene.hold_ending(previous);

    let began = Instant::now();
    let output = site.access(&format!("rotate-key {name} --overlap {}s", OVERLAP.as_secs()));
    let due = began + OVERLAP..Instant::now() + OVERLAP;
    let next = site.access_of(&site::printed_key(name, &output));
    scene.move_to(moving, &next);
    scene.hold_unaffected("the next secret", &next);

    scene.await_ends(due);
}

fn remove(scene: &mut Scene<'_>, command: &str, key: Key) {
    scene.hold_ending(scene.site.access_of(&key));

    scene.end_after_dry_run(&format!("{command} {}", key.name));
}

fn create_again(scene: &mut Scene<'_>) {
    let (site, name) = (scene.site, scene.name);
    let user = site.add_user(name);
    // A client that repeats the password itself holds the next key too.
    scene.hold_ending(Access { key: None, ..site.access_of(&user) });

    scene.end(|| {
        site.access(&format!("remove-key {name}"));
        site.add_user(name);
    });

    scene.hold_unaffected("the next key", &site.access_of(&user));
    scene.check_refusals();
}

fn refuse_nacos_tokens(scene: &mut Scene<'_>) {
    hold_a_nacos_token(scene);

    scene.end_after_dry_run("refuse-nacos-tokens");
}

fn outlast_the_period_of_nacos_tokens(scene: &mut Scene<'_>) {
    const PERIOD: Duration = Duration::from_secs(2);
    hold_a_nacos_token(scene);

    let began = Instant::now();
    accept_nacos_tokens(scene.site, PERIOD);

    scene.await_ends(began + PERIOD..Instant::now() + PERIOD);
}

fn hold_a_nacos_token(scene: &mut Scene<'_>) {
    let site = scene.site;
    site.import(NACOS_USER, NACOS_HASH);
    accept_nacos_tokens(site, Duration::from_secs(3_600));
    let user = site.access_of(&key(NACOS_USER, NACOS_PASSWORD));
    scene.hold_unaffected("the user's password", &user);
    scene.hold_ending(Access { token: Some(NACOS_TOKEN.to_owned()), ..site.no_access() });
}

fn accept_nacos_tokens(site: &Site, period: Duration) {
    let (file, seconds) = (site.file(NACOS_SIGNING_KEY), period.as_secs());
    site.access(&format!("accept-nacos-tokens --key-file {file} --until {seconds}s"));
}

fn revoke_a_certificate(scene: &mut Scene<'_>) {
    let (site, name) = (scene.site, scene.name);
    let key = site.add_key(name);
    scene.hold_unaffected("the key's secret", &site.access_of(&key));
    site.add_key("certified");
    scene.hold_unaffected("another certificate", &site.certify("certified"));
    scene.hold_ending(site.certify(name));

    scene.end(|| site.certificates.run_tls("revoke", &[name]));

    scene.hold_unaffected("the next certificate", &site.certify(name));
}

fn sign_out(scene: &mut Scene<'_>) {
    let (site, user) = (scene.site, scene.site.add_user(scene.name));
    scene.hold_unaffected("the same user", &site.access_of(&user));
    let cookie = site.sign_in(&user);
    scene.hold_ending(Access { cookie: Some(cookie.clone()), ..site.no_access() });

    scene.end(|| drop(site.submit("sign-out", &cookie, "")));
}

fn key(name: &str, secret: &str) -> Key {
    Key { name: name.to_owned(), secret: secret.to_owned() }
}
