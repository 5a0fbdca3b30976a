//! What is hidden, and what stays readable.

use super::*;

const SECRET: &str = "q3Zr-8KfLw0_uYhT5nBvXc2JmPaE7sDgR1oWi9NtHyU";

#[test]
fn a_credential_is_hidden_in_every_spelling() {
    // `$` stands for the credential.
    for template in [
        "username=ops&password=$&count=1",
        "PASSWORD=$&password=$",
        "%70ass%77ord=$",
        "password[]=$",
        "a=1;accessToken=$",
        "/path;access_token=$",
        "next=%2Fconsole%3FaccessToken%3D$%26a%3D1",
        "next=%253Fsecret%253D$",
        "Spas-Signature=$&ak=$&secretKey=$",
        "Authorization=bearer  $",
        "authorization: Basic $",
        "header Bearer $ refused",
        r#"{"!Signature": "$","a":1}"#,
        r#"{"p\u0061ssword":"$"}"#,
        r#"asked="{\"db.password\":\"$\",\"a\":1}" b=2"#,
        r#"{"password":"$"#,
        r#"must be a number, not "80?token=$""#,
        "token = '$'",
        "http://$@host:80/a@b",
        "to=http%3A%2F%2F$%40host",
    ] {
        for secret in ["hush", "ops:hu%252526sh", "%zz密", "a=b@c"] {
            let redacted = redact(&template.replace('$', secret));

            assert_eq!(redacted, template.replace('$', MASK), "{secret}");
            assert_eq!(redact(&redacted), redacted);
        }
    }
}

#[test]
fn an_escaped_delimiter_does_not_end_a_value() {
    assert_eq!(redact("password=%22a%22%26b%20c&d"), "password=***&d");
    assert_eq!(redact(r#"{"token":"a\" &b"}"#), r#"{"token":"***"}"#);
}

#[test]
fn a_key_secret_or_a_token_is_hidden_under_any_name() {
    for template in ["$", "username=$", "name=ops%3A$&a", "/a/$/b", r"a\n$"] {
        let redacted = redact_echo(&template.replace('$', SECRET));
        assert_eq!(redacted, template.replace('$', MASK));
    }
    for before in (0..SECRET.len()).map(|count| " ".repeat(count)) {
        assert_eq!(redact_echo(&(before.clone() + SECRET)), before + MASK);
    }
    let truncated = format!("ops:1798000000000:{}", &SECRET[..40]);
    assert_eq!(redact_echo(&truncated), "ops:1798000000000:***");
}

#[test]
fn a_configured_secret_is_hidden_but_a_guess_is_not_confirmed() {
    register_secret("only+this/test-knows");

    assert_eq!(redact("name=only this%2Ftest-knows."), "name=***.");
    assert_eq!(redact_echo("only+this/test-knows"), "only+this/test-knows");
}

#[test]
fn ordinary_text_is_unchanged() {
    for text in [
        "invalid bearer token: send the admin token, or an access key as NAME:SECRET",
        "[cluster] secret_file = /etc/rollcall/secret cannot be read",
        "com.example.ResetPassword:1.0@DEFAULT#@#DEFAULT_INSTANCE_ID#@#SOFA",
        "com.example.OrderPaymentReconciliationQueryFacadeEvents",
        "bolt://10.0.0.1:80?group=a@@b&tokenTtl=5&task=1 right=token 服务 100%",
        "connectionId=1798000000000_127.0.0.1_5000",
    ] {
        assert_eq!(redact(text), text);
    }
}

#[test]
fn a_url_keeps_only_its_other_parameters() {
    let url = "/a?username=ops&%70assword=x&id=a%23b+c&accessToken=y&to=%3Ftoken%3Dz";

    assert_eq!(redact_url(url), "/a?id=a%23b+c&to=%3Ftoken%3D***");
    assert_eq!(redact_url("/a?password=x"), "/a");
    let service = "/a?serviceName=CN-HZ-PROD-order-service-gateway-canary-v20&group=Basic%20Data";
    assert_eq!(redact_url(service), service);
}

#[test]
fn json_stays_valid() {
    let mut value = serde_json::json!([{"password": [1], "a": "b?token=c", SECRET: 2}]);

    redact_json(&mut value);

    let expected = r#"[{"password":"***","a":"b?token=***","***":2}]"#;
    assert_eq!(value.to_string(), expected);
}

#[test]
fn no_text_causes_a_panic() {
    let parts = ["token", "=", ":", "\"", "\\", "%", "%C3", "é", "://", "@", "Basic ", ""];
    for number in 0..parts.len().pow(4) {
        let part = |place| parts[number / parts.len().pow(place) % parts.len()];
        redact(&(0..4).map(part).collect::<String>());
    }
}
