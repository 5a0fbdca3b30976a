//! Loads every configuration file in the repository. Valid files are accepted, invalid ones produce
//! exactly the expected errors, and the example file shows the defaults.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rollcall_base::config::{Config, FlagValue, MaskedString, RawSettings};

#[path = "config/aliases.rs"]
mod aliases;
#[path = "config/as_saved.rs"]
mod as_saved;
#[path = "config/bad_input.rs"]
mod bad_input;
#[path = "config/compatibility.rs"]
mod compatibility;
#[path = "config/logins.rs"]
mod logins;
#[path = "config/overrides.rs"]
mod overrides;
#[path = "config/peer_list.rs"]
mod peer_list;
#[path = "config/reference.rs"]
mod reference;

fn crate_folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn toml_files(folder: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(crate_folder().join(folder)).expect("a folder of the repository");
    let paths = entries.map(|entry| entry.expect("a readable entry").path());
    let files: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "toml")).collect();
    assert!(!files.is_empty(), "{folder} holds no configuration");
    files
}

fn parse(file: &str, text: &str) -> Result<Config, Vec<String>> {
    let mut settings = RawSettings::default();
    settings.add_text(file, text);
    Config::read(settings).map_err(|errors| errors.to_string().lines().map(str::to_owned).collect())
}

fn variable(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

#[test]
fn every_valid_file_and_every_profile_is_taken() {
    for folder in ["tests/config/valid", "../tuning/profiles"] {
        for file in toml_files(folder) {
            let loaded = Config::load(Some(&file), [], []);

            assert!(loaded.is_ok(), "{}: {}", file.display(), loaded.expect_err("checked"));
        }
    }
}

#[test]
fn the_profiles_serve_the_clients_that_they_describe() {
    let profile = |text| parse("profile", text).expect("valid");
    let large = profile(include_str!("../../tuning/profiles/large.toml"));
    let full = profile(include_str!("../../tuning/profiles/box.toml"));

    let settings = large.to_string();
    for address in ["[::]:9600", "[::]:9603", "[::]:8848", "[::]:9848"] {
        assert!(settings.contains(address), "{settings}");
    }
    assert!(large.access.is_open(rollcall_base::config::Port::Nacos));
    assert_eq!(full.session.connections_max, 2_000_000);
}

#[test]
fn every_invalid_file_is_refused_with_the_lines_it_expects() {
    for file in toml_files("tests/config/invalid") {
        let text = fs::read_to_string(&file).expect("a readable file");
        let name = file.file_name().expect("a file").to_string_lossy().into_owned();
        let expected: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("# expect: ")).collect();

        let reported = parse(&name, &text).expect_err(&name);

        assert_eq!(reported.len(), expected.len(), "{name}: {reported:#?}");
        for (reported, expected) in reported.iter().zip(expected) {
            // For TOML syntax errors, check only the location. The wording belongs to the parser.
            let as_expected =
                reported == expected || expected.ends_with(": ") && reported.starts_with(expected);
            assert!(as_expected, "{name}\n  says     {reported}\n  expected {expected}");
        }
    }
}

#[test]
fn the_example_tells_every_key_with_its_default() {
    let sections = reference::sections();
    let mut described: Vec<_> = sections
        .iter()
        .flat_map(|section| section.keys.iter().map(|key| (section.name, key.name)))
        .collect();
    described.sort_unstable();
    let uncommented = reference::EXAMPLE
        .replace("\n# advertise = ", "\nadvertise = ")
        .replace("\n# bind = ", "\nbind = ")
        .replace("\n# name = ", "\nname = ")
        .replace("\n# open = ", "\nopen = ")
        .replace("\n# token = ", "\ntoken = ");

    let defaults = parse("example", reference::EXAMPLE).expect("the example is valid");
    let with_all = parse("example", &uncommented).expect("the commented keys are valid too");

    assert_eq!(defaults, Config::default());
    assert_eq!(described, Config::keys());
    assert!(with_all.node.advertise.is_some() && with_all.admin.token.is_some());
}

#[test]
fn what_check_config_prints_loads_again() {
    let text = "[node]\ncores = 3\nadvertise = \"[2001:db8::1]:1\"\n[session]\ngrace_ms = 7\n\
                [admin]\ncancel_address_from = [\"10.0.0.7\"]\n[log]\nfilter = \"info,rollcall=debug\"\n";
    let config = parse("first", text).expect("valid");

    let printed = config.to_string();

    assert_eq!(parse("printed", &printed), Ok(config), "{printed}");
}

#[test]
fn a_secret_is_neither_printed_nor_told_in_an_error() {
    let token = "a-token-nobody-guesses";
    let config = parse("file", &format!("[admin]\ntoken = \"{token}\"")).expect("valid");
    let refused = parse("file", "[admin]\ntoken = \"short secret\"").expect_err("too short");

    assert!(!config.to_string().contains(token) && !format!("{config:?}").contains(token));
    assert!(config.to_string().contains("token = \"***\""));
    assert!(config.admin.token.as_ref().is_some_and(|masked: &MaskedString| masked.matches(token)));
    assert!(!refused[0].contains("short secret"));
}

#[test]
fn flags_win_over_the_environment_and_the_environment_over_the_file() {
    let mut settings = RawSettings::default();
    settings.add_text("file", "[session]\nidle_close_ms = 1001\ngrace_ms = 1001\ndrain_ms = 1001");
    settings.add_environment([
        variable("ROLLCALL__SESSION__GRACE_MS", "1002"),
        variable("ROLLCALL__SESSION__DRAIN_MS", "1002"),
        variable("ROLLCALL_GOLDEN", "not a setting"),
    ]);
    let value = "1003".to_owned();
    settings.add_flags([FlagValue {
        flag: "--drain-ms",
        section: "session",
        key: "drain_ms",
        value,
    }]);

    let session = Config::read(settings).expect("valid").session;

    assert_eq!(session.idle_close.as_millis(), 1001);
    assert_eq!(session.grace.as_millis(), 1002);
    assert_eq!(session.drain.as_millis(), 1003);
}

#[test]
fn an_error_names_the_variable_or_flag_it_comes_from() {
    let mut settings = RawSettings::default();
    settings.add_environment([
        variable("ROLLCALL__SESSION__IDEL_CLOSE_MS", "1000"),
        variable("ROLLCALL__CORES", "2"),
        variable("ROLLCALL__DATA__HTTP", "nowhere"),
    ]);
    let value = "none".to_owned();
    settings.add_flags([FlagValue { flag: "--cores", section: "node", key: "cores", value }]);

    let reported = Config::read(settings).expect_err("nothing of it is valid").to_string();

    let expected = [
        "config command line: --cores = none: must be \"all\" or a number from 1 to 256",
        "config environment: ROLLCALL__DATA__HTTP = nowhere: must be an address with a port, such as 127.0.0.1:9600 or [::1]:9600",
        "config environment: ROLLCALL__CORES: unknown key; did you mean ROLLCALL__NODE__CORES?",
        "config environment: ROLLCALL__SESSION__IDEL_CLOSE_MS: unknown key; did you mean ROLLCALL__SESSION__IDLE_CLOSE_MS?",
    ];
    assert_eq!(reported.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn an_open_admin_port_is_warned_of_once() {
    let ports = "[session]\nlisten = \"0.0.0.0:9600\"\nhttp = \"0.0.0.0:9603\"\n[data]\nhttp = \"0.0.0.0:9622\"\n";
    let warnings = |open: &str| {
        let text = format!("{ports}[access]\nopen = {open}");
        parse("file", &text).expect("valid").warnings()
    };

    assert_eq!(warnings("[\"bolt\"]"), Vec::<String>::new());
    assert_eq!(warnings("[\"bolt\", \"http\"]").len(), 1);
}

#[test]
fn a_grpc_port_that_sdks_do_not_find_is_warned_of() {
    for (http, grpc, advice) in [
        ("localhost:18848", "localhost:9848", Some("set grpc to localhost:19848")),
        ("localhost:8848", "localhost:19848", Some("set grpc to localhost:9848")),
        ("0.0.0.0:8848", "localhost:9848", Some("set grpc to 0.0.0.0:9848")),
        ("10.0.0.1:8848", "10.0.0.2:9848", Some("set grpc to 10.0.0.1:9848")),
        ("localhost:65000", "localhost:9848", Some("set http to a port up to 64535")),
        ("localhost:18848", "127.0.0.1:19848", None),
        ("10.0.0.1:8848", "0.0.0.0:9848", None),
        ("localhost:0", "localhost:0", None),
        ("localhost:18848", "off", None),
        ("off", "localhost:19848", None),
    ] {
        let text = format!("nacos.http = {http:?}\nnacos.grpc = {grpc:?}\naccess.open = []\n");

        let warnings = parse("file", &text).expect("valid").warnings().concat();

        assert_eq!(warnings.rsplit_once("; ").map(|it| it.1), advice, "{text}");
    }
}

#[test]
fn a_session_that_clients_cannot_be_told_is_warned_of() {
    let warnings = |text: &str| {
        let text = format!("{text}[access]\nopen = [\"bolt\"]\n");
        parse("file", &text).expect("valid").warnings()
    };
    let hidden = "[session]\nhttp = \"0.0.0.0:9603\"\n";
    let six = "[session]\nlisten = \"[2001:db8::5]:9600\"\n";

    for (text, setting) in [
        (hidden.to_owned(), "[session] listen"),
        (six.to_owned(), "[node] advertise"),
        (format!("{six}[node]\nadvertise = \"2001:db8::5\"\n"), "[node] advertise"),
    ] {
        let warned = warnings(&text);
        assert_eq!(warned.len(), 1, "{text}: {warned:?}");
        assert!(warned[0].contains(setting), "{warned:?}");
    }
    for text in [
        String::new(),
        format!("{hidden}[node]\nadvertise = \"registry.example\"\n"),
        format!("{six}[node]\nadvertise = \"registry.example\"\n"),
        "[session]\nlisten = \"[::]:9600\"\nhttp = \"[::]:9603\"\n".to_owned(),
    ] {
        assert_eq!(warnings(&text), Vec::<String>::new(), "{text}");
    }
}

#[test]
fn a_file_that_is_not_there_is_one_line() {
    let errors =
        Config::load(Some(Path::new("nowhere/registry.toml")), [], []).expect_err("no such file");

    assert_eq!(
        errors.to_string(),
        "config nowhere/registry.toml: cannot be read: No such file or directory (os error 2)"
    );
}

#[test]
fn a_secret_that_others_can_read_or_that_is_guessed_is_refused_and_a_good_one_is_not_shown() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let text = format!(
        "[node]\nbind = \"127.0.0.2\"\n[cluster]\nmeta = \"127.0.0.2\"\nsecret_file = {:?}\n",
        file.path()
    );
    let write = |secret: &str, mode: u32| {
        fs::write(file.path(), secret).expect("a file of ours");
        fs::set_permissions(file.path(), fs::Permissions::from_mode(mode)).expect("ours");
        parse("file", &text)
    };

    for (secret, mode, reported) in [
        (
            "correct-horse-battery",
            0o644,
            "is accessible to other users (mode 644): run chmod 600 on it",
        ),
        (
            "correct-horse-battery",
            0o620,
            "is accessible to other users (mode 620): run chmod 600 on it",
        ),
        ("short\n", 0o600, "has 5 bytes: must have 16 to 4096"),
    ] {
        let refused = write(secret, mode).expect_err(reported);
        assert!(refused[0].ends_with(reported), "{refused:?}");
    }
    let config = write("correct-horse-battery\n", 0o640).expect("valid");

    let printed = format!("{config}{config:?}");
    assert!(config.cluster.secret.is_some() && !printed.contains("horse"), "{printed}");
}

#[test]
fn check_config_says_what_a_node_would_be_in_which_cluster() {
    let three = "tests/config/valid/three_nodes_on_one_host.toml";
    let config = Config::load(Some(&crate_folder().join(three)), [], []).expect("valid");

    let named = config.to_string().replace(&config.node.name(), "HOST");
    let alone = Config::default().to_string();

    let summary = "# node HOST (session,data,meta) of cluster default\n\
                   # listens for other nodes on 127.0.0.2:9614, advertised as 127.0.0.2:9614, no shared secret\n\
                   # other meta nodes: 127.0.0.3:9614, 127.0.0.4:9614\n";
    assert!(named.starts_with(summary), "{named}");
    assert!(alone.starts_with("# standalone node: [cluster] meta is not set\n"), "{alone}");
}

#[test]
fn one_address_is_that_of_all_ports_which_are_not_told_another() {
    let text = "[node]\nbind = \"127.0.0.2\"\n[data]\nhttp = \"localhost:7\"\n";
    let config = parse("file", text).expect("valid");

    let listens = [config.session.listen, config.session.http, config.meta.http, config.data.http];
    let listens = listens.map(|listen| listen.to_string());
    let bound = ["127.0.0.2:9600", "127.0.0.2:9603", "127.0.0.2:9615", "localhost:7"];
    assert_eq!(listens, bound);
    assert_eq!(config.cluster.listen.to_string(), "127.0.0.2:9614");
}

#[test]
fn a_cluster_without_a_list_is_warned_of() {
    let warnings = parse("file", "[cluster]\nname = \"prod\"\n").expect("valid").warnings();

    assert_eq!(warnings.len(), 1, "{warnings:?}");
}
