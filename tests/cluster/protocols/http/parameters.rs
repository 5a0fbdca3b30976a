//! A body that is a value is never read as parameters, and a parameter is parsed or refused.

use rollcall_tests::events::values;
use rollcall_tests::{Options, Rollcall, eventually, http};

const SHOP: &str = "/v1/services/shop";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\n";

#[test]
fn the_value_of_a_provider_stays_text_whatever_its_type() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let value = "dubbo://10.0.0.1:80/shop?load=100%&group=blue&ttl=0&accessToken=x";

    for (provider, headers) in ["", FORM, "Content-Type: text/plain\r\n"].iter().enumerate() {
        let put =
            http::send(node.nacos(), "PUT", &format!("{SHOP}/{provider}?ttl=600"), headers, value);
        assert_eq!(put.status, 200, "{put:?}");
    }

    eventually("the default group has all providers", || {
        values(&http::get(node.nacos(), SHOP).json()["providers"]) == [value; 3]
    });
    let list = http::send(node.nacos(), "GET", SHOP, FORM, "group=blue").json();
    assert_eq!(list["group"], "DEFAULT_GROUP");
}

#[test]
fn a_nacos_body_is_a_form_unless_it_is_declared_as_something_else() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let status = |method, headers, body| {
        let path = "/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.1";
        http::send(node.nacos(), method, path, headers, body).status
    };

    for headers in ["", FORM] {
        assert_eq!(status("POST", headers, "port=80"), 200);
        assert_eq!(status("DELETE", headers, "port=80"), 200);
    }
    assert_eq!(status("POST", "Content-Type: text/plain\r\n", "port=80"), 400);
    assert_eq!(status("POST", FORM, "port=80&metadata=a=100%"), 400);
}

#[test]
fn a_parameter_that_cannot_be_parsed_is_refused_by_its_name() {
    let node = Rollcall::with(Options::cores(1).with_nacos());

    for (method, target, name) in [
        ("GET", "/v1/services/shop?wait=soon", "wait"),
        ("GET", "/v1/services/shop?wait=-1&after=1", "wait"),
        ("GET", "/v1/services/shop?wait=1.5&after=1", "wait"),
        ("GET", "/v1/services/shop?after=latest", "after"),
        ("GET", "/v1/services/shop?group=%zz", "group"),
        ("GET", "/v1/services?instanceId=%ff", "instanceId"),
        ("GET", "/v1/services/shop?group=a&group=b", "group"),
        ("GET", "/v1/services/sh%op", "service"),
        ("PUT", "/v1/services/shop/%ff", "provider"),
        ("PUT", "/v1/services/shop/a?ttl=None", "ttl"),
        ("PUT", "/v1/services/shop/a?ttl=", "ttl"),
        ("PUT", "/v1/services/shop/a?ttl=3601", "ttl"),
        ("GET", "/digest/all/data/query?dataInfoId=a%ff%23@%23b%23@%23c", "dataInfoId"),
    ] {
        let reply = http::request(node.addresses.session, method, target, None);

        assert_eq!(reply.status, 400, "{target}: {reply:?}");
        assert!(reply.body.contains(name), "{target}: {reply:?}");
    }
    let discovery = http::get(node.addresses.session, "/api/servers/query?appName=100%");
    assert_eq!(discovery.status, 200, "Java clients do not encode values");
}
