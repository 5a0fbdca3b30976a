//! A renamed key works under both of its names.

use rollcall_base::config::{Config, RawSettings, environment_variable};

use super::parse;

struct Renamed {
    section: &'static str,
    /// The documented name and the alias.
    names: [&'static str; 2],
    /// A value other than the default.
    value: &'static str,
}

const RENAMED: [Renamed; 3] = [
    Renamed {
        section: "session",
        names: ["connection_limits", "connections_max_of"],
        value: "shop=20",
    },
    Renamed {
        section: "tls",
        names: ["client_certificate_optional", "lets_strangers_in"],
        value: "true",
    },
    Renamed { section: "log", names: ["trace_one_in", "follow_one_in"], value: "23" },
];

#[test]
fn both_names_have_the_same_effect_in_a_file_and_as_a_variable() {
    for Renamed { section, names, value } in RENAMED {
        let from_file =
            |name: &str| parse("file", &format!("{section}.{name} = {value:?}")).expect("valid");
        let expected = from_file(names[0]);

        assert_ne!(expected, Config::default());
        assert_eq!(from_file(names[1]), expected);
        for name in names {
            let variable = (environment_variable(section, name), value.to_owned());
            assert_eq!(Config::load(None, [variable], []).expect("valid"), expected);
        }
    }
}

#[test]
fn a_variable_overrides_the_other_name_in_the_file() {
    for [in_file, in_variable] in
        [["trace_one_in", "follow_one_in"], ["follow_one_in", "trace_one_in"]]
    {
        let mut settings = RawSettings::default();
        settings.add_text("file", &format!("log.{in_file} = 1"));
        settings.add_environment([(environment_variable("log", in_variable), "2".to_owned())]);

        assert_eq!(Config::read(settings).expect("valid").log.trace_one_in, 2);
    }
}

#[test]
fn both_names_in_one_source_are_refused() {
    let errors =
        parse("file", "[log]\ntrace_one_in = 1\nfollow_one_in = 2").expect_err("ambiguous");

    assert_eq!(
        errors,
        [
            "config: [log] trace_one_in and its alias follow_one_in are both set: remove one of the two"
        ]
    );
}

#[test]
fn printed_settings_keep_the_alias_and_name_the_key() {
    let printed = Config::default().to_string();
    let json = serde_json::to_value(Config::default()).expect("JSON");

    for renamed in RENAMED {
        let [key, alias] = renamed.names;
        assert!(printed.contains(&format!("\n# alias of {key}\n{alias} = ")), "{printed}");
        assert!(json[renamed.section].get(alias).is_some(), "{json}");
    }
}
