//! Every page fits a phone in both languages, with the longest names.

use std::collections::{BTreeSet, VecDeque};

use rollcall_core::limits;
use rollcall_tests::browser::{Browser, BrowserSettings};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Registration, Text};
use serde_json::json;

use super::TOKEN;
use super::visit::Visit;

/// The paths of the pages that no link leads to in this state.
const UNLINKED: [&str; 5] = ["sign-in", "pushing/resume", "moves/resume", "password", "missing"];
/// The source of the console's paths. The test must visit each of them.
const PATHS: &str = include_str!("../../../roles/console/src/paths.rs");
/// The paths in [`PATHS`] to which only forms are sent.
const FORM_TARGETS: [&str; 13] = [
    "instance/lift",
    "configs/import/preview",
    "configs/copy",
    "configs/copy/preview",
    "configs/delete",
    "configs/delete/preview",
    "config/review",
    "config/gray/widen",
    "config/draft/review",
    "config/draft/propose",
    "config/draft/approve",
    "config/draft/reject",
    "config/draft/withdraw",
];
/// The address of each link, and of each form that only reads.
const LINKS: &str = "[...[...document.querySelectorAll('a[href^=\"/console\"]')].map(it => it.href),
    ...[...document.querySelectorAll('form:not([method=post])[action]')]
        .map(it => `${it.getAttribute('action')}?${new URLSearchParams(new FormData(it))}`)]
    .map(it => new URL(it, location)).map(it => [it.pathname, [...it.searchParams.keys()].join() + it.searchParams.get('gray'), it.href])";
/// How far the page or a table can be scrolled sideways, and the innermost elements that cause it.
const OVERFLOW: &str = "document.querySelectorAll('details').forEach(it => it.open = true);
    const isWide = it => it.getBoundingClientRect().right > innerWidth || it.scrollWidth > innerWidth;
    [Math.max(...[...document.querySelectorAll('html, .wide')].map(it => it.scrollWidth - it.clientWidth)), [...document.querySelectorAll('body *')]
        .filter(it => isWide(it) && ![...it.children].some(isWide)).slice(0, 3).map(it => it.outerHTML.slice(0, 90))]";

/// A name of the widest letter that nothing can break.
fn long(first: char, length: usize) -> String {
    format!("{first}{}", "W".repeat(length - 1))
}

fn store_entries(visit: &Visit) -> NacosGrpcClient {
    let namespace = long('n', limits::CONFIG_NAMESPACE_BYTES_MAX);
    let (group, text) = (long('g', limits::CONFIG_GROUP_BYTES_MAX), long('t', 128));
    let data_id = long('d', limits::CONFIG_DATA_ID_BYTES_MAX);
    let entry = format!("namespace={namespace}&group={group}&dataId={data_id}");
    visit.nacos("POST", &format!("console/namespaces?customNamespaceId={namespace}&namespaceName={text}&namespaceDesc={text}"));
    let mut listener = NacosGrpcClient::connect(visit.node.nacos_grpc());
    let listened = json!({"tenant": namespace, "group": group, "dataId": data_id, "md5": ""});
    listener.call(
        "ConfigBatchListenRequest",
        &json!({"listen": true, "configListenContexts": [listened]}),
    );
    for body in [
        json!({"content": text, "app": long('a', limits::CONFIG_APP_BYTES_MAX), "description": text, "tags": text}),
        json!({"content": long('c', 300)}),
        json!({"content": text, "grayTag": long('t', limits::CONFIG_GRAY_TAG_CHARS_MAX)}),
        json!({"content": text, "grayPercent": 10}),
        json!({"content": text, "betaIps": "2001:db8:1111:2222:3333:4444:5555:6666"}),
    ] {
        visit.post(&format!("config/set?{entry}"), &body);
    }
    let (user, role) = (long('u', limits::NAME_BYTES_MAX), long('r', limits::NAME_BYTES_MAX));
    visit.run("access add-key anonymous --publish * --subscribe * --read-config *");
    visit.run(&format!("access add-role {role} --propose-config {data_id} --publish {text}"));
    visit.nacos(
        "POST",
        &format!(
            "auth/permissions?role={role}&resource={namespace}:{group}:config/{text}&action=r"
        ),
    );
    visit.propose(&visit.add_user(&user, &role), &entry, &text);
    let server = json!({"name": text, "protocol": "stdio", "description": text, "versionDetail": {"version": long('v', 32)}});
    visit
        .run("access add-key anonymous --publish * --subscribe * --read-config * --write-config *");
    listener
        .call("ReleaseMcpServerRequest", &json!({"mcpName": text, "serverSpecification": server}));
    listener
}

fn check_width(browser: &mut Browser, name: &str, faults: &mut Vec<String>) {
    let overflow = browser.evaluate(&format!("{{ {OVERFLOW} }}"));
    if overflow[0] != 0 {
        faults.push(format!("{name}: {overflow}"));
    }
    browser.screenshot(&name.replace('/', "-"));
}

/// Follows one link of each kind, and returns the paths.
fn crawl(
    browser: &mut Browser,
    start: Vec<String>,
    locale: &str,
    faults: &mut Vec<String>,
) -> BTreeSet<String> {
    let (mut queue, mut seen) = (VecDeque::from(start), BTreeSet::new());
    while let Some(url) = queue.pop_front() {
        browser.open(&url);
        let path = url
            .split(['?', '#'])
            .next()
            .and_then(|it| it.split_once("/console"))
            .expect("a page")
            .1;
        check_width(browser, &format!("{locale}{path}"), faults);
        let links: Vec<[String; 3]> =
            serde_json::from_value(browser.evaluate(LINKS)).expect("links");
        for [path, kind, url] in links {
            let is_page = !path.ends_with("/language") && !path.ends_with("/download");
            if seen.insert((path, kind)) && is_page {
                queue.push_back(url);
            }
        }
    }
    seen.into_iter().map(|it| it.0).collect()
}

/// Shows the pages that answer a form.
fn preview(browser: &mut Browser, visit: &Visit, locale: &str, faults: &mut Vec<String>) {
    let mut submit = |browser: &mut Browser, name: &str, labels: [&str; 2], result: &str| {
        browser.click(labels[usize::from(locale != "en")]);
        browser.wait_for(result, "");
        check_width(browser, &format!("{locale}/{name}"), faults);
    };
    let list =
        visit.url(&format!("configs?namespace={}", long('n', limits::CONFIG_NAMESPACE_BYTES_MAX)));
    for (action, labels) in [
        ("copy", ["Copy selected", "克隆所选配置…"]),
        ("delete", ["Delete selected", "删除所选配置…"]),
    ] {
        browser.open(&list);
        browser.evaluate("document.querySelector('tbody [type=checkbox]').click()");
        submit(browser, action, labels, "main:not(:has([role=search]))");
    }
    browser.open(&list);
    browser.evaluate("document.querySelector('tbody a[href*=\"config?\"]').click()");
    submit(browser, "editor", ["Edit…", "编辑…"], "textarea");
    browser.evaluate("text.value += 'W'");
    submit(browser, "review", ["Review changes", "预览变更"], ".diff");

    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join(long('f', 200));
    std::fs::write(&file, "1").expect("a writable file");
    browser.open(&visit.url("configs/import"));
    browser.attach(if locale == "en" { "Files" } else { "文件" }, &[file]);
    browser
        .evaluate(&format!("document.querySelector('[name=group]').value = '{}'", long('g', 128)));
    submit(browser, "import-preview", ["Preview", "预览"], "#review table");
}

#[test]
fn no_page_is_wider_than_a_phone() {
    let visit = Visit::start();
    let _listener = store_entries(&visit);
    let (name, text) = (long('s', limits::NAME_BYTES_MAX), long('m', 300));
    let (mut client, values) =
        (visit.node.client(), [Text::from(&*format!("10.0.0.1:80?{text}={text}"))]);
    let named = |id| Registration {
        app: text.as_str().into(),
        group: text.as_str().into(),
        instance: Some(text.as_str().into()),
        ..Registration::new(&name, id)
    };
    client.register_ok(&named("serves").publish(Some(&values)));
    client.register_ok(&named("sees").subscribe("global"));
    visit.run(&format!("instance weight {name} 10.0.0.1:80 2 --group {text} --instance-id {text}"));
    visit.run(&format!("emergency disable-client 10.0.0.7 --anyway --app {text}"));
    let mut faults = Vec::new();

    for (locale, password, sign_in) in [("en", "Password", "Sign in"), ("zh-CN", "密码", "登录")]
    {
        let browser =
            &mut Browser::with(BrowserSettings { locale, width_pixels: 400, ..Default::default() });
        browser.open(&visit.url("sign-in"));
        check_width(browser, &format!("{locale}/signed-out"), &mut faults);
        browser.fill(password, TOKEN);
        browser.click(sign_in);
        browser.wait_for("form[action$=sign-out]", "");

        let user = format!("user?user={}", long('u', limits::NAME_BYTES_MAX));
        let start = UNLINKED.into_iter().chain([user.as_str()]).map(|it| visit.url(it));
        let visited = crawl(browser, start.collect(), locale, &mut faults);
        preview(browser, &visit, locale, &mut faults);

        let paths = PATHS.split('"').filter_map(|it| it.strip_prefix("/console/"));
        let is_covered = |it: &&str| {
            visited.contains(&format!("/console/{it}"))
                || UNLINKED.contains(it)
                || FORM_TARGETS.contains(it)
        };
        faults.extend(paths.filter(|it| !is_covered(it)).map(|it| format!("{it} was not visited")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
