//! Tests which values are masked, in each format.

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

fn masked(text: &str) -> String {
    replace(text, |_| "*".to_owned())
}

/// In each sample, `«` and `»` mark what must be masked.
fn assert_masks(samples: &[&str]) {
    for sample in samples {
        let parts = sample.split(['«', '»']).enumerate();
        let expected: String = parts.map(|(at, it)| if at % 2 == 0 { it } else { "*" }).collect();
        for ending in ["\n", "\r\n"] {
            let text = sample.replace(['«', '»'], "").replace('\n', ending);
            assert_eq!(masked(&text), expected.replace('\n', ending), "{text:?}");
        }
    }
}

#[test]
fn properties_and_variables_are_masked() {
    assert_masks(&[
        "spring.datasource.password=«a b;c&d#e»\nuser=sa",
        "\u{feff}DB_PASSWORD = «x»\n# old-password: «y»\nexport API_TOKEN='«z»'",
        "password «hunter2»\nToken is a word in this line",
        "jwt.signing-key=«one\\»\n  «two»\nnext=1",
        "passwords[0]=«x»\npassword.orders=«y»\naccessKeySecret=«z»\n数据库密码=«密»",
        "password=«{cipher}AQB»\nsecret=«${SECRET:default}»\npwd=«[x]y»\ntoken=«=x»",
        "-Ddb.password=«x»",
        "dsn=root:«a:b»@tcp(db:3306)/shop\ndbpass=«x»\nbypass=cache",
        "command=mysql --password «x» --user sa",
    ]);
}

#[test]
fn yaml_is_masked() {
    assert_masks(&[
        "db:\n  password: \"«a\\\"b»\"\n  user: sa\n  secret: '«it''s»' # note",
        "private-key: |\n  «one: 1»\n\n  «two»\nnext: 1",
        "password:\n  «hunter2»\ntoken:\n  ttl: 5\n  secret: «x»",
        "secrets:\n«- a»\n«- b»\nnext: 1",
        "passwords:\n  «orders: x»\n  «billing: y»\nnext: 1",
        "passwords: «# all»\n  «a: x»\n«# next»\n  «b: y»\n# other\nnext: 1",
        "passwords: {«a: ${A}, b: 'it''s}', c: x»}\nnext: 1",
        "- password: «x»\n  user: sa",
        "password: «long»\n  «folded»\nnext: 1",
        "env:\n- name: DB_PASSWORD\n  value: «x»\n- name: PORT\n  value: 80",
        "db: {user: sa, password: «x}»",
    ]);
}

#[test]
fn json_toml_and_xml_are_masked() {
    assert_masks(&[
        r#"{"user":"sa","password":"«a\"b»","pin":«1234»,"credentials":{"token":"«x»"},"n":1}"#,
        "{\n  \"secrets\": [«\"a]\", \"b\"»],\n  \"name\": \"password\", \"value\": \"«x»\"\n}",
        r#"{"passwords":{«"orders":"x\"}y","db":{"u":"a"},"mq":"z"»},"n":1}"#,
        r#"{"nested":"{\"password\":\"«x»\",\"user\":\"sa\"}"}"#,
        "[db]\npassword = \"\"\"\n«one»\n«two»\"\"\"\nuser = \"sa\"",
        "<db password=\"«x»\" user=\"sa\"><password>«y»</password><a:secret t=\"1\">«z»</a:secret></db>",
        "<property name=\"password\" value=\"«x»\"/><property name=\"user\" value=\"sa\"/>",
        "<entry key=\"token\">«x»</entry><pwd><![CDATA[«a<b»]]></pwd>",
        "<name>password</name>\n<value>«x»</value>",
    ]);
}

#[test]
fn urls_and_private_keys_are_masked() {
    assert_masks(&[
        "url=postgres://sa:«p@ss/x»@db:5432/orders\nredis: redis://:«x»@cache",
        "url=jdbc:mysql://db:3306/x?user=sa&password=«x»&ssl=true",
        "url=jdbc:sqlserver://db;user=sa;password=«x»;a=1\nb=jdbc:oracle:thin:sa/«x»@db",
        "a=amqp://u:«x»@one,amqp://u:«y»@two",
        "-----BEGIN RSA PRIVATE KEY-----\n«MIIE»\n«ow==»\n-----END RSA PRIVATE KEY-----\nnext",
    ]);
}

#[test]
fn other_settings_stay_readable() {
    assert_masks(&[
        "user=sa\ntoken.ttl=60\nmax-tokens: 5\nkey: value\nbypass=1\npassword=\nnext=1",
        "password=${DB_PASSWORD}\nsecret.enabled: true\nurl=http://host:8080/users/a@b.c",
    ]);
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::with_cases(2_000) })]

    #[test]
    fn any_text_keeps_its_lines(parts in prop::collection::vec(prop::sample::select(vec![
        "password", "value", "name", "密码", "é", ":", "=", " ", "\n", "\r", "\"", "'", "\\", "<", ">", "/", "[", "]", "{", "}", "|",
        "- ", "a://", "@", "&", "thin", "<![CDATA[", "BEGIN PRIVATE KEY-----", "\u{feff}",
    ]), 0..24)) {
        let text = parts.concat();
        let breaks = |it: &str| it.matches(['\r', '\n']).collect::<String>();
        prop_assert_eq!(breaks(&masked(&text)), breaks(&text));
    }
}
