//! The console in English and Chinese, and in the browser's time zone.

use rollcall_tests::browser::{Browser, BrowserSettings};
use rollcall_tests::{Options, Registration, Rollcall, Text, eventually, http};
use serde_json::json;

use super::{TOKEN, call};

const OVERFLOW: &str = "document.documentElement.scrollWidth - innerWidth";
const SHANGHAI_OFFSET_MS: u64 = 8 * 3_600_000;

/// A phone in Shanghai.
fn chinese() -> BrowserSettings {
    BrowserSettings {
        locale: "zh-CN",
        time_zone: "Asia/Shanghai",
        width_pixels: 400,
        ..BrowserSettings::default()
    }
}

fn url(node: &Rollcall, page: &str) -> String {
    format!("http://{}/console/{page}", node.addresses.meta)
}

fn set(node: &Rollcall, content: &str, description: &str) {
    let body = json!({"content": content, "description": description});
    let reply = call(node, "POST", "config/set?dataId=notes", &body);
    assert_eq!(reply["success"], true, "{reply}");
}

fn sign_in(browser: &mut Browser, password: &str) {
    browser.fill("密码", password);
    browser.click("登录");
}

#[test]
fn the_browser_decides_the_language_until_the_user_chooses_one() {
    let node = Rollcall::with(Options::cores(1));
    let [english, chinese_page] = [("en", "English", "History"), ("zh-CN", "中文", "变更历史")];
    let french = BrowserSettings { locale: "fr-FR", has_scripts: false, ..Default::default() };
    let heading = |tag| format!("html[lang={tag}] h1");

    for (settings, (tag, _, title), (chosen_tag, chosen, chosen_title)) in
        [(chinese(), chinese_page, english), (french, english, chinese_page)]
    {
        let mut browser = Browser::with(settings);
        browser.open(&url(&node, "history?app=shop"));
        browser.wait_for(&heading(tag), title);

        browser.click(chosen);
        browser.wait_for(&heading(chosen_tag), chosen_title);
        assert_eq!(browser.count("input[name=app][value=shop]", ""), 1);
        browser.open(&url(&node, "services"));
        browser.wait_for(&format!("html[lang={chosen_tag}] .languages [aria-current]"), chosen);

        browser.clear_cookies();
        browser.open(&url(&node, "history"));
        browser.wait_for(&heading(tag), title);
        assert_eq!(browser.take_errors(), [""; 0]);
    }
}

#[test]
fn errors_and_conflicts_are_translated_but_the_text_of_a_user_is_not() {
    let mut browser = Browser::with(chinese());
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    browser.open(&url(&node, "sign-in"));
    sign_in(&mut browser, "another-horse-battery");
    browser.wait_for("[role=alert]", "用户名或密码错误");
    sign_in(&mut browser, TOKEN);
    browser.wait_for("button", "登出");

    for typed in ["wrong name or password", "common.cancel", "{name} `a` [b](sign_in) <i>c</i>"] {
        set(&node, typed, typed);
        browser.open(&url(&node, "config?dataId=notes"));
        browser.wait_for(".description", typed);
        browser.wait_for("pre.content", typed);
    }
    // This path is a value in a translated error.
    browser.open(&url(&node, "[b](path)"));
    browser.wait_for("h1", "请求失败");
    browser.wait_for("main p", "/console/[b](path)");

    browser.open(&url(&node, "config/edit?dataId=notes"));
    browser.fill("配置内容", "我的 {error}");
    browser.click("预览变更");
    browser.wait_for(".diff ins", "我的 {error}");
    set(&node, "theirs", "");
    browser.click("发布");
    browser.wait_for("main", "在你编辑期间，其他人修改了此配置。");
    assert_eq!(browser.evaluate("text.value"), "我的 {error}");
    assert_eq!(browser.evaluate(OVERFLOW), 0);
    browser.screenshot("chinese-conflict");
}

#[test]
fn a_wrong_id_and_the_syntax_errors_of_each_format_are_translated() {
    let mut browser = Browser::with(chinese());
    let node = Rollcall::with(Options::cores(1).set("admin.token", TOKEN));
    browser.open(&url(&node, "sign-in?next=/console/config/edit"));
    sign_in(&mut browser, TOKEN);

    for (namespace, name, content, expected) in [
        ("", "a.json", "{\n[", "第 2 行"),
        ("", "a.xml", "<a>\n</b>", "第 2 行"),
        ("", "a.toml", "a = 1\nb", "第 2 行"),
        ("", "a.yml", "a: 1\nb: \"C:\\data\"", "第 2 行"),
        ("测试", "a", "1", "命名空间"),
    ] {
        browser.fill("或新的 ID", namespace);
        browser.evaluate(&format!("document.querySelector('[name=dataId]').value = '{name}'"));
        browser.fill("配置内容", content);
        browser.click("预览变更");
        browser.wait_for("#review [role=alert]", expected);
        assert_eq!(
            ["invalid namespace", "not valid"].map(|it| browser.count("main", it)),
            [0; 2],
            "{name}"
        );
        browser.screenshot(&format!("chinese-{name}"));
    }
}

#[test]
fn the_api_stays_english() {
    let node = Rollcall::with(Options::cores(1));
    let headers = "Accept-Language: zh\r\nCookie: rollcall-language=zh-CN\r\n";

    let [page, api] = ["/console/history?since=soon", "/api/history?since=soon"]
        .map(|path| http::request_with(node.addresses.meta, "GET", path, headers).body);

    let error = "parameter since must be an age";
    assert!(page.contains("参数 since") && !page.contains(error), "{page}");
    assert!(api.contains(error) && api.is_ascii(), "{api}");
}

#[test]
fn the_history_shows_and_takes_times_in_the_zone_of_the_browser() {
    let mut browser = Browser::with(chinese());
    let node = Rollcall::with(Options::cores(1));
    let mut provider = node.client();
    let values = [Text::from("10.0.0.1:80")];
    provider.register_ok(&Registration::new("com.example.Shop", "serves").publish(Some(&values)));
    eventually("the history has the provider", || {
        http::get(node.addresses.meta, "/api/history").body.contains("10.0.0.1:80")
    });

    browser.open(&url(&node, "history"));
    browser.wait_for("#timeline thead", "时间（Asia/Shanghai）");
    let time = "document.querySelector('#timeline time')";
    // A narrow screen hides the head of the table.
    let suffix = browser.evaluate(&format!("getComputedStyle({time}, '::after').content"));
    assert!(suffix.to_string().contains("Asia/Shanghai"), "{suffix}");
    let shown = browser.evaluate(&format!("{time}.textContent"));
    let shown = shown.as_str().expect("a text");
    let offset =
        format!("Date.parse('{}Z') - Date.parse({time}.dateTime)", shown.replace(' ', "T"));
    assert_eq!(browser.evaluate(&offset), SHANGHAI_OFFSET_MS);

    // As a time in UTC, this is eight hours after the change.
    let minute = &shown[.."2026-03-01 03:15".len()];
    browser.fill("开始时间（Asia/Shanghai）", minute);
    browser.click("查询");
    browser.wait_for("input[name=since][value$=Z]", "");
    assert_eq!(browser.count("#timeline tr", "10.0.0.1:80"), 1);

    browser.fill("开始时间", "2020-03-01 03:00");
    browser.fill("结束时间", "2020-03-01 11:15");
    browser.click("查询");
    browser.wait_for("main", "暂无变更。");
    browser.wait_for("input[name=since][value='2020-02-29T19:00:00.000Z']", "");
    let until = "[new URL(location).searchParams.get('until'), document.forms[0].until.value]";
    assert_eq!(browser.evaluate(until), json!(["2020-03-01T03:15:00.000Z", "2020-03-01 11:15"]));
    assert_eq!(browser.take_errors(), [""; 0]);
}
