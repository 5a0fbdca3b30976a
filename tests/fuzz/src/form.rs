//! The properties of the parser for queries and forms, and of the Nacos requests that it feeds.

use rollcall_core::limits::HTTP_PARAMETERS_MAX;
use rollcall_protocol::http::Parameters;
use rollcall_protocol::nacos::form::NacosHeartbeat;
use rollcall_protocol::nacos::tools::{NacosPage, NamePattern, ToolApi};
use rollcall_protocol::nacos::{Form, Instance, NacosService};

/// Parses the bytes as request parameters, and as a string published by another client.
pub fn nacos_form(bytes: &[u8]) {
    let lossy = Parameters::parse_lossy(bytes);
    let parsed = Parameters::parse(bytes).ok();
    assert_eq!(parsed.as_ref().map(owned_pairs), model(bytes));
    if let Some(parsed) = &parsed {
        assert_eq!(parsed, &lossy, "both parsers agree on valid input");
    }
    let encoded = encode(&owned_pairs(&lossy));
    assert_eq!(Parameters::parse(&encoded), Ok(lossy));

    let form = Form::of_request(None, None, bytes);
    assert_eq!(form.is_ok(), parsed.is_some());
    if let Ok(form) = form {
        read_nacos_request(&form);
    }
    let declared = Form::of_request(None, Some(b"text/plain"), bytes);
    assert_eq!(declared, Ok(Form::default()), "text is not a form");

    if let Some(published) = Instance::parse(&String::from_utf8_lossy(bytes)) {
        super::publish_instance(&published);
    }
}

fn read_nacos_request(form: &Form) {
    let _service = NacosService::from_form(form);
    let _typed = (form.boolean("enabled"), form.decimal("weight"));
    if let Ok(page) = NacosPage::from_form(form, ToolApi::V1, 20) {
        let _fields = page.v3_fields(page.of(0..100).count());
    }
    let _is_found = NamePattern::new(form.value("expr").unwrap_or_default()).matches("shop");
    let beat = NacosHeartbeat::from_form(form).map(|beat| beat.instance);
    for instance in beat.ok().into_iter().chain(Instance::from_form(form).ok()) {
        super::publish_instance(&instance);
    }
}

fn owned_pairs(parameters: &Parameters) -> Vec<(String, String)> {
    let pairs = parameters.pairs();
    pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
}

/// Encodes every byte as an escape.
fn encode(pairs: &[(String, String)]) -> Vec<u8> {
    let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble)];
    let mut encoded = Vec::new();
    for (name, value) in pairs {
        for (text, end) in [(name, b'='), (value, b'&')] {
            for byte in text.bytes() {
                encoded.extend([b'%', digit(byte >> 4), digit(byte & 15)]);
            }
            encoded.push(end);
        }
    }
    encoded
}

/// An independent parser. It reads one byte at a time, where the real one splits first and decodes
/// with a library. Returns `None` for invalid input.
fn model(bytes: &[u8]) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    let mut parts = [Vec::new(), Vec::new()];
    let mut part = 0;
    let mut input = bytes.iter().copied().chain(*b"&");
    while let Some(byte) = input.next() {
        match byte {
            b'&' if part == 0 && parts[0].is_empty() => {}
            b'&' => {
                let [name, value] = std::mem::take(&mut parts).map(String::from_utf8);
                pairs.push((name.ok()?, value.ok()?));
                part = 0;
            }
            b'=' if part == 0 => part = 1,
            b'+' => parts[part].push(b' '),
            b'%' => {
                let high = char::from(input.next()?).to_digit(16)?;
                let low = char::from(input.next()?).to_digit(16)?;
                parts[part].push((high * 16 + low) as u8);
            }
            _ => parts[part].push(byte),
        }
    }
    (pairs.len() <= HTTP_PARAMETERS_MAX).then_some(pairs)
}
