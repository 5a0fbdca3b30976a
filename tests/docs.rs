//! Checks the Markdown pages of the repository: links, anchors, images and paths resolve, every page under `docs/` can
//! be reached from the README, the README stays short, the manual describes one release, the overview's path of
//! a publish matches the code, translations match their originals, and units and drop-ins work on systemd 247.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const README: &str = "README.md";
const README_LINES_MAX: usize = 130;
/// The end of the file name of a page in Simplified Chinese.
const TRANSLATED: &str = ".zh-CN.md";
/// The only translation that is not beside its original, because the top folder takes no further files.
const TRANSLATED_README: &str = "docs/README.zh-CN.md";
const OVERVIEW: &str = "docs/architecture/overview.md";
const PUBLISH_HEADING: &str = "## The path of a publish";
/// The most files that the table under that heading may name.
const PUBLISH_FILES_MAX: usize = 12;
/// The only pages that may speak of other releases.
const RELEASE_PAGES: [&str; 3] =
    ["docs/operations/upgrades.md", "docs/architecture/formats.md", "docs/CHANGELOG.md"];
/// Folders that build tools and running nodes create. They are not part of the repository.
const GENERATED: [&str; 6] =
    ["target", "node_modules", "corpus", "artifacts", "rollcall.data", ".git"];
/// Text in backticks that starts with one of these folders is a path from the repository root.
const TOP_FOLDERS: [&str; 9] =
    [".cargo", ".ci", "bench", "core", "docs", "io", "roles", "tests", "tuning"];
/// The directives that are known to exist in systemd 247. Check "Added in version" in its manual before you add one.
const SYSTEMD_DIRECTIVES: &str = "\
    After AmbientCapabilities CPUAffinity CapabilityBoundingSet DNS Description Documentation Domains DynamicUser \
    Environment EnvironmentFile ExecReload ExecStart KillMode LimitCORE LimitMEMLOCK LimitNOFILE LoadCredential SetCredential \
    LockPersonality MemoryDenyWriteExecute MemoryHigh MemoryMax NoNewPrivileges NotifyAccess OOMScoreAdjust \
    PrivateDevices PrivateTmp PrivateUsers ProtectControlGroups ProtectHome ProtectHostname ProtectKernelLogs \
    ProtectKernelModules ProtectKernelTunables ProtectProc ProtectSystem ReadWritePaths RemoveIPC \
    RequiresMountsFor Restart RestartPreventExitStatus RestartSec RestrictAddressFamilies RestrictNamespaces \
    RestrictRealtime RestrictSUIDSGID StartLimitBurst StartLimitIntervalSec StateDirectory StateDirectoryMode \
    SystemCallArchitectures SystemCallErrorNumber SystemCallFilter TimeoutStopSec Type UMask User WantedBy Wants \
    WatchdogSec";
/// Likewise for specifiers. `%d` needs systemd 251.
const SYSTEMD_SPECIFIERS: [char; 2] = ['i', 'n'];

/// A link target or a code span, with the number of its line.
#[derive(Debug)]
struct Mention {
    line: usize,
    text: String,
}

/// The parts of a page that refer to something or can be referred to. Fenced code blocks are skipped.
#[derive(Debug, Default)]
struct Page {
    links: Vec<Mention>,
    external_links: Vec<Mention>,
    code_spans: Vec<Mention>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn parse(markdown: &str) -> Self {
        let mut page = Self::default();
        let mut is_fenced = false;
        // A code span may continue on the next line of its paragraph.
        let mut starts_in_code = false;
        for (line, text) in (1..).zip(markdown.lines()) {
            let is_fence = text.trim_start().starts_with("```");
            is_fenced ^= is_fence;
            if is_fence || is_fenced || text.trim().is_empty() {
                starts_in_code = false;
                continue;
            }
            if let Some(heading) = heading(text) {
                page.add_anchor(heading);
            }
            page.anchors.extend(explicit_anchor(text).map(str::to_owned));
            let mention = |text: &str| Mention { line, text: text.to_owned() };
            let mut prose = String::new();
            for (index, part) in text.split('`').enumerate() {
                if (index % 2 == 1) == starts_in_code {
                    prose.push_str(part);
                } else {
                    page.code_spans.push(mention(part));
                }
            }
            starts_in_code ^= text.matches('`').count() % 2 == 1;
            for target in link_targets(&prose) {
                let is_external = target.contains("://") || target.starts_with("mailto:");
                let links = if is_external { &mut page.external_links } else { &mut page.links };
                links.push(mention(target));
            }
        }
        page
    }

    /// As on GitHub, a repeated heading gets a number.
    fn add_anchor(&mut self, heading: &str) {
        let slug = slug(heading);
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

/// Follows GitHub's rule: lower case, hyphens for spaces, and no punctuation.
fn slug(heading: &str) -> String {
    let hyphenated = heading.to_lowercase().replace(' ', "-");
    hyphenated.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

/// A translation has such a line before each heading, with the slug of the English heading.
fn explicit_anchor(line: &str) -> Option<&str> {
    line.strip_prefix("<a id=\"")?.strip_suffix("\"></a>")
}

fn heading(line: &str) -> Option<&str> {
    let title = line.strip_prefix('#')?.trim_start_matches('#');
    title.strip_prefix(' ').map(str::trim)
}

/// The targets of inline links, images, HTML attributes and reference definitions.
fn link_targets(prose: &str) -> Vec<&str> {
    let mut targets = Vec::new();
    for (opening, closing) in [("](", ')'), ("src=\"", '"'), ("href=\"", '"')] {
        let rests = prose.split(opening).skip(1);
        targets.extend(rests.filter_map(|rest| rest.split([closing, ' ']).next()));
    }
    if let Some((label, rest)) = prose.split_once("]: ")
        && label.starts_with('[')
        && !label.contains(']')
    {
        targets.extend(rest.split_whitespace().next());
    }
    targets
}

/// The path from the repository root that `target` names on the page `from`, or `None` if it leaves the repository.
fn resolve(from: &str, target: &str) -> Option<String> {
    if target.is_empty() {
        return Some(from.to_owned());
    }
    if target.starts_with('/') {
        return None;
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// The repository path at the start of a code span, as in `.ci/run quick`. A name with a placeholder is cut back to
/// its folder.
fn repository_path(code: &str) -> Option<&str> {
    let word = code.split_whitespace().next()?;
    let (top, _) = word.split_once('/')?;
    let is_generated = word.split('/').any(|part| GENERATED.contains(&part));
    if !TOP_FOLDERS.contains(&top) || is_generated {
        return None;
    }
    match word.split_once(['*', '{', '<', '…']) {
        Some((fixed, _)) => fixed.rsplit_once('/').map(|(folder, _)| folder),
        None => Some(word),
    }
}

/// All pages by their path from the repository root.
#[derive(Debug, Default)]
struct Manual {
    pages: BTreeMap<String, Page>,
}

impl Manual {
    fn read() -> Self {
        let mut manual = Self::default();
        manual.read_folder("");
        assert!(manual.pages.contains_key(README), "{README} was not found");
        manual
    }

    fn read_folder(&mut self, folder: &str) {
        for entry in fs::read_dir(root().join(folder)).expect("a readable folder") {
            let entry = entry.expect("a readable entry");
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = format!("{folder}{name}");
            if GENERATED.contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().expect("a file type").is_dir() {
                self.read_folder(&format!("{path}/"));
            } else if name.ends_with(".md") {
                let page = Page::parse(&read(&path));
                self.pages.insert(path, page);
            }
        }
    }

    fn broken_links(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (from, page) in &self.pages {
            for Mention { line, text } in &page.links {
                if let Some(fault) = self.link_fault(from, text) {
                    faults.push(format!("{from}:{line}: {text}: {fault}"));
                }
            }
        }
        faults
    }

    fn link_fault(&self, from: &str, link: &str) -> Option<&'static str> {
        let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
        let Some(path) = resolve(from, target) else {
            return Some("not a relative path inside the repository");
        };
        match self.pages.get(&path) {
            Some(page) if anchor.is_empty() || page.anchors.contains(anchor) => None,
            Some(_) => Some("no such heading"),
            None if root().join(path).exists() => None,
            None => Some("no such file"),
        }
    }

    fn missing_paths(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for (from, page) in &self.pages {
            for Mention { line, text } in &page.code_spans {
                if let Some(path) = repository_path(text)
                    && !root().join(path).exists()
                {
                    faults.push(format!("{from}:{line}: {path} does not exist"));
                }
            }
        }
        faults
    }

    fn unreachable_pages(&self) -> Vec<String> {
        let mut reached = BTreeSet::new();
        let mut pending = vec![README.to_owned()];
        while let Some(from) = pending.pop() {
            if let Some(page) = self.pages.get(&from)
                && reached.insert(from.clone())
            {
                let targets = page.links.iter().filter_map(|it| it.text.split('#').next());
                pending.extend(targets.filter_map(|target| resolve(&from, target)));
            }
        }
        let paths = self.pages.keys();
        paths
            .filter(|path| path.starts_with("docs/") && !reached.contains(*path))
            .map(|path| format!("{path}: no link leads here from {README}"))
            .collect()
    }
}

/// A heading and the text up to the next one.
#[derive(Debug, Default)]
struct Section {
    /// The level and the English slug, as in `## quick-start`.
    name: String,
    code_blocks: String,
    prose: String,
}

impl Section {
    fn all_of(markdown: &str, is_translation: bool) -> Vec<Self> {
        let (mut sections, mut section) = (Vec::new(), Self::default());
        let (mut is_fenced, mut anchor) = (false, None);
        for line in markdown.lines() {
            let is_fence = line.trim_start().starts_with("```");
            is_fenced ^= is_fence;
            if is_fence || is_fenced {
                section.code_blocks.extend([line, "\n"]);
            } else if let Some(id) = explicit_anchor(line) {
                anchor = Some(id.to_owned());
            } else {
                if let Some(title) = heading(line) {
                    let id = if is_translation { anchor.take() } else { Some(slug(title)) };
                    let level = line.split(' ').next().unwrap_or_default();
                    sections.push(std::mem::take(&mut section));
                    section.name = format!("{level} {}", id.as_deref().unwrap_or("(no anchor)"));
                }
                section.prose.extend([line, "\n"]);
            }
        }
        sections.push(section);
        sections
    }

    /// The code spans, link targets and numbers. `localize` maps the path that a link leads to.
    fn facts(&self, path: &str, localize: impl Fn(String) -> String) -> BTreeSet<String> {
        let page = Page::parse(&self.prose);
        let links = page.links.iter().map(|link| {
            let (target, anchor) =
                link.text.split_at(link.text.find('#').unwrap_or(link.text.len()));
            format!("link {}{anchor}", localize(resolve(path, target).unwrap_or_default()))
        });
        let numbers = self.prose.split(|c: char| !c.is_ascii_digit() && !".,".contains(c));
        let numbers = numbers.map(|it| it.trim_matches(['.', ','])).filter(|it| !it.is_empty());
        links
            .chain(page.external_links.iter().map(|it| format!("link {}", it.text)))
            .chain(page.code_spans.iter().map(|it| format!("`{}`", it.text)))
            .chain(numbers.map(|it| format!("number {it}")))
            .collect()
    }
}

fn original_of(path: &str) -> Option<String> {
    let stem = path.strip_suffix(TRANSLATED)?;
    Some(if path == TRANSLATED_README { README.to_owned() } else { format!("{stem}.md") })
}

/// How the translation at `path` differs from its original. `texts` has all pages by their path.
fn translation_faults(path: &str, texts: &BTreeMap<String, String>) -> Vec<String> {
    let Some(original) = original_of(path).filter(|it| texts.contains_key(it)) else {
        return vec![format!("{path}: no English original")];
    };
    let english = Section::all_of(&texts[&original], false);
    let chinese = Section::all_of(&texts[path], true);
    let [expected, found] =
        [&english, &chinese].map(|all| Vec::from_iter(all.iter().skip(1).map(|it| &it.name)));
    if expected != found {
        return vec![format!("{path}: expected the headings {expected:?}, found {found:?}")];
    }
    // The two pages link to each other. All other links lead to a translation if there is one.
    let localize =
        |target: String| match texts.keys().find(|it| original_of(it).as_ref() == Some(&target)) {
            Some(translation) => translation.clone(),
            None if target == path => original.clone(),
            None => target,
        };
    let mut faults = Vec::new();
    let links = Page::parse(&texts[&original]).links;
    if !links.iter().any(|it| resolve(&original, &it.text).as_deref() == Some(path)) {
        faults.push(format!("{original}: no link to {path}"));
    }
    for (english, chinese) in english.iter().zip(&chinese) {
        let place = format!("{path}: {}", english.name);
        if english.code_blocks != chinese.code_blocks {
            faults.push(format!("{place}: the code blocks differ"));
        }
        let (expected, found) = (english.facts(&original, localize), chinese.facts(path, |it| it));
        faults.extend(expected.difference(&found).map(|it| format!("{place}: lacks {it}")));
        faults.extend(found.difference(&expected).map(|it| format!("{place}: adds {it}")));
    }
    faults
}

/// A function that a row of the publish table names.
#[derive(Debug)]
struct PublishStep<'a> {
    file: &'a str,
    type_name: &'a str,
    function: &'a str,
}

/// The functions in the first table under `PUBLISH_HEADING`. A function without a type belongs to the type before it.
fn publish_steps(overview: &str) -> Vec<PublishStep<'_>> {
    let (_, section) = overview.split_once(PUBLISH_HEADING).expect("the heading");
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let mut steps = Vec::new();
    for row in lines.take_while(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let ["", _, file, functions, _, ""] = cells[..] else {
            panic!("expected a step, a file, functions and a description: {row}");
        };
        let mut type_name = "";
        for name in functions.split(", ").map(|name| name.trim_matches('`')) {
            let function;
            (type_name, function) = name.split_once("::").unwrap_or((type_name, name));
            steps.push(PublishStep { file: file.trim_matches('`'), type_name, function });
        }
    }
    steps
}

impl PublishStep<'_> {
    /// A free function is written with the name of its module in place of a type.
    fn is_defined(&self) -> bool {
        let (source, function) = (read(self.file), self.function);
        if self.file.ends_with(&format!("/{}.rs", self.type_name)) {
            let heads = [format!("\nfn {function}("), format!("\nfn {function}<")];
            return heads.iter().any(|head| source.contains(head));
        }
        defines_method(&source, self.type_name, function)
    }
}

/// Whether a top-level `impl` block of the type defines the function. The source must be formatted by rustfmt.
fn defines_method(source: &str, type_name: &str, function: &str) -> bool {
    let heads = [format!("fn {function}("), format!("fn {function}<")];
    source.split("\nimpl").skip(1).any(|rest| {
        let block = rest.split_once("\n}").map_or(rest, |(block, _)| block);
        let (header, body) = block.split_once('{').unwrap_or_default();
        let mut words = header.split(|c: char| !c.is_alphanumeric());
        !type_name.is_empty()
            && words.any(|word| word == type_name)
            && heads.iter().any(|head| body.contains(head))
    })
}

/// The phrases that refer to another release of Rollcall. "Earlier version" alone is none, because lists and config
/// entries have versions too.
fn release_remarks(markdown: &str) -> Vec<String> {
    let text = markdown.to_lowercase();
    let words: Vec<_> = text
        .split_whitespace()
        .map(|word| word.trim_matches(|c: char| !c.is_alphanumeric()))
        .collect();
    let is_past = |word: &str| matches!(word, "earlier" | "older" | "previous" | "old");
    let is_number = |word: &str| word.starts_with("0.");
    let is_remark = |words: &&[&str]| match **words {
        [_, age, "release" | "releases" | "build" | "builds"] => is_past(age),
        [_, "older" | "upgraded", "node" | "nodes" | "registry"]
        | ["a", "release" | "version", "with" | "without"]
        | ["run" | "runs", "an", "earlier" | "older"] => true,
        [number, "or", "later" | "earlier"] | [_, "before" | "since" | "rollcall", number] => {
            is_number(number)
        }
        _ => false,
    };
    words.windows(3).filter(is_remark).map(|words| words.join(" ")).collect()
}

/// The words of a unit or a drop-in that systemd 247 may not know. It would skip their lines and start the service.
fn unknown_to_systemd(unit: &str) -> Vec<&str> {
    let is_unknown = |word: &&str| {
        let (key, value) = word.split_once('=').unwrap_or(("", word));
        let is_directive = key.starts_with(char::is_uppercase) && !key.contains('_');
        let mut specifiers = value.trim_end_matches('%').split('%').skip(1);
        (is_directive && !SYSTEMD_DIRECTIVES.split(' ').any(|it| it == key))
            || specifiers.any(|it| !it.starts_with(SYSTEMD_SPECIFIERS))
    };
    let sections = ["[Unit]", "[Service]", "[Resolve]"];
    let start = sections.iter().filter_map(|it| unit.find(it)).min().unwrap_or(unit.len());
    let lines = unit[start..].lines().filter(|it| !it.starts_with('#'));
    lines.flat_map(str::split_whitespace).filter(is_unknown).collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn assert_no_faults(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn every_relative_link_anchor_and_image_resolves() {
    assert_no_faults(&Manual::read().broken_links());
}

#[test]
fn every_repository_path_in_backticks_exists() {
    assert_no_faults(&Manual::read().missing_paths());
}

#[test]
fn every_page_under_docs_is_reachable_from_the_readme() {
    assert_no_faults(&Manual::read().unreachable_pages());
}

#[test]
fn only_the_changelog_and_the_pages_on_upgrades_and_formats_speak_of_other_releases() {
    let mut faults = Vec::new();
    for path in Manual::read().pages.keys() {
        if (path == README || path.starts_with("docs/")) && !RELEASE_PAGES.contains(&path.as_str())
        {
            let remarks = release_remarks(&read(path));
            faults.extend(remarks.iter().map(|it| format!("{path}: {it}")));
        }
    }

    assert_no_faults(&faults);
}

#[test]
fn remarks_on_releases_are_told_apart_from_other_versions() {
    for (text, count) in [
        ("Nor does one that an earlier\nrelease stored.", 1),
        ("An upgraded registry has nodes before 0.5.", 2),
        ("It needs 0.5.0 or later, not a version without it.", 2),
        ("It keeps earlier versions, and needs Linux 6.1 or later.", 0),
    ] {
        assert_eq!(release_remarks(text).len(), count, "{text}");
    }
}

#[test]
fn every_translation_has_the_headings_code_links_and_numbers_of_its_original() {
    let pages = Manual::read().pages.into_keys();
    let texts: BTreeMap<_, _> = pages.map(|path| (path.clone(), read(&path))).collect();
    let translations = texts.keys().filter(|path| path.ends_with(TRANSLATED));

    assert!(texts.contains_key(TRANSLATED_README));
    assert_no_faults(&Vec::from_iter(translations.flat_map(|it| translation_faults(it, &texts))));
}

#[test]
fn planted_differences_of_a_translation_are_found() {
    let english = "# A\n[中文](a.zh-CN.md)\n## Run it\n```sh\n# go\n```\n\
        `--x`, 30 s, [b](b.md#c), [web](https://example.com)";
    let chinese = "<a id=\"a\"></a>\n# 甲\n[English](a.md)\n<a id=\"run-it\"></a>\n## 运行\n```sh\n# go\n```\n\
        [网页](https://example.com)，30 秒，`--x`，[乙](b.zh-CN.md#c)";
    let faults = |path: &str, from: &str, to: &str| {
        let pages = [("a.md", english), (path, chinese), ("b.md", ""), ("b.zh-CN.md", "")];
        let texts = pages.map(|(path, text)| (path.to_owned(), text.replace(from, to)));
        translation_faults(path, &texts.into()).join("\n")
    };

    assert_eq!(faults("a.zh-CN.md", "", ""), "");
    assert_eq!(faults("c.zh-CN.md", "", ""), "c.zh-CN.md: no English original");
    for (from, to, fault) in [
        ("## 运行", "### 运行", "### run-it"),
        ("<a id=\"run-it\"></a>", "", "## (no anchor)"),
        ("Run it", "Start it", "## start-it"),
        ("运行\n```sh\n# go", "运行\n```sh\n# og", "the code blocks differ"),
        ("`--x`，", "", "lacks `--x`"),
        ("`--x`,", "", "adds `--x`"),
        ("30 s", "40 s", "lacks number 40"),
        ("b.zh-CN.md#c", "b.md#c", "lacks link b.zh-CN.md#c"),
        ("b.md#c", "b.md#d", "lacks link b.zh-CN.md#d"),
        ("[网页](https://example.com)", "", "lacks link https://example.com"),
        ("[English](a.md)", "", "lacks link a.md"),
        ("[中文](a.zh-CN.md)", "", "a.md: no link to a.zh-CN.md"),
    ] {
        let found = faults("a.zh-CN.md", from, to);
        assert!(found.contains(fault), "{from} -> {to}: {found}");
    }
}

#[test]
fn the_readme_is_short() {
    let lines = read(README).lines().count();

    assert!(
        lines <= README_LINES_MAX,
        "{README} has {lines} lines, the limit is {README_LINES_MAX}: move details to docs/"
    );
}

#[test]
fn every_function_on_the_path_of_a_publish_is_defined_in_the_file_of_its_row() {
    let overview = read(OVERVIEW);
    let steps = publish_steps(&overview);
    let faults: Vec<_> = steps
        .iter()
        .filter(|step| !step.is_defined())
        .map(|step| format!("{OVERVIEW}: no such function: {step:?}"))
        .collect();

    assert!(steps.len() > 20, "{OVERVIEW}: too few functions were found");
    assert_no_faults(&faults);
}

#[test]
fn the_table_of_a_publish_names_few_files() {
    let overview = read(OVERVIEW);
    let steps = publish_steps(&overview);
    let files: BTreeSet<_> = steps.iter().map(|step| step.file).collect();

    assert!(
        files.len() <= PUBLISH_FILES_MAX,
        "{OVERVIEW}: the limit is {PUBLISH_FILES_MAX} files: {files:#?}"
    );
}

#[test]
fn a_method_is_found_only_in_an_impl_block_of_its_type() {
    let source = "\nimpl<F> Net<F> {\n    fn poll<S>() { flush() }\n}\nfn free() {}\nimpl Other {\n    fn flush() {}\n}";

    assert!(defines_method(source, "Net", "poll"));
    assert!(defines_method(source, "Other", "flush"));
    for function in ["flush", "free", "pol"] {
        assert!(!defines_method(source, "Net", function), "{function}");
    }
}

#[test]
fn the_checks_find_planted_faults_and_nothing_else() {
    let readme = "\
[good](docs/a.md#the-v1-api-1) [`code`](LICENSE) [external](https://example.com/x) `[code](no.md)`
![image](docs/absent.png) [anchor](docs/a.md#comment) [outside](../x.md) <img src=\"absent.svg\">
`core/src/lib.rs` `core/src/absent.rs` `.ci/run quick` `tuning/absent/*.toml` `/v1/services` `a span that
continues` before `io/absent.rs`

[reference]: absent.md
";
    let page = "# The `/v1` API\n## The `/v1` API\n```sh\n# comment\n[fenced](no.md)\n```\n[up](../README.md)";
    let pages = [(README, readme), ("docs/a.md", page), ("docs/orphan.md", "[out](a.md)")];
    let pages = pages.map(|(path, text)| (path.to_owned(), Page::parse(text)));
    let manual = Manual { pages: pages.into() };

    assert_eq!(
        manual.broken_links(),
        [
            "README.md:2: docs/absent.png: no such file",
            "README.md:2: docs/a.md#comment: no such heading",
            "README.md:2: ../x.md: not a relative path inside the repository",
            "README.md:2: absent.svg: no such file",
            "README.md:6: absent.md: no such file",
        ]
    );
    assert_eq!(
        manual.missing_paths(),
        [
            "README.md:3: core/src/absent.rs does not exist",
            "README.md:3: tuning/absent does not exist",
            "README.md:4: io/absent.rs does not exist",
        ]
    );
    assert_eq!(manual.unreachable_pages(), ["docs/orphan.md: no link leads here from README.md"]);
}

#[test]
fn units_and_guides_work_on_systemd_247() {
    let too_new = "[Service]\nEnvironment=A=%d/a\nPrivateIPC=yes\nMemoryMax=90%\nUser=a-%i";
    assert_eq!(unknown_to_systemd(too_new), ["Environment=A=%d/a", "PrivateIPC=yes"]);
    let units = ["rollcall", "rollcall@", "rollcall-config-sync"]
        .map(|it| format!("tuning/systemd/{it}.service"));
    let mut faults = Vec::new();
    for path in Manual::read().pages.keys().chain(&units) {
        let text = read(path);
        // A unit is one block, and every second part of a page is one.
        let blocks = text.split("```").skip(usize::from(!units.contains(path))).step_by(2);
        faults.extend(blocks.flat_map(unknown_to_systemd).map(|it| format!("{path}: {it}")));
    }

    assert_no_faults(&faults);
}
