//! Completions for shells: commands and flags as clap knows them, and the names that a node knows at that moment.
//!
//! A shell reads a short script once, which has this program say what can come next. Whoever presses a key waits, so a node has little time: without
//! its answer there is nothing to choose from, and all else is completed as ever.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use clap::Command;
use clap_complete::Shell;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, complete};
use clap_complete::env::{Elvish, EnvCompleter, Fish, Powershell, Zsh};
use serde_json::Value;

use crate::cli::args::help;
use crate::cli::status::{self, StatusError};
use crate::config::Config;
use crate::runtime::admin_client::Door;

/// Names the shell that wants to know what can come next.
pub const VARIABLE: &str = "ROLLCALL_COMPLETE";
/// How long a node may take: longer, and the shell seems to hang.
const PATIENCE: Duration = Duration::from_millis(300);
/// What bash reads. It parts words at `:` and `@`, which names of services have, so it gives the line as it is, and of the word only what it will replace.
const BASH: &str = r#"_rollcall() {
    mapfile -t COMPREPLY < <(ROLLCALL_COMPLETE=bash "$1" -- "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)
    if [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == *[/=] ]]; then compopt -o nospace; fi
}
complete -F _rollcall rollcall
"#;
/// What zsh calls once it has read the other script as a function, which only defines another.
const ZSH_FIRST: &str = r#"
if [ "$funcstack[1]" = "_rollcall" ]; then _clap_dynamic_completer_rollcall "$@"; fi
"#;

/// The script that has a shell ask.
pub fn script(shell: Shell) -> io::Result<String> {
    let mut script = Vec::new();
    let Some(other) = completer(shell) else {
        return Ok(BASH.to_owned());
    };
    other.write_registration(VARIABLE, "rollcall", "rollcall", "rollcall", &mut script)?;
    if shell == Shell::Zsh {
        script.extend_from_slice(ZSH_FIRST.as_bytes());
    }
    Ok(String::from_utf8_lossy(&script).into_owned())
}

/// How shells that need nothing special are spoken to.
fn completer(shell: Shell) -> Option<&'static dyn EnvCompleter> {
    match shell {
        Shell::Elvish => Some(&Elvish),
        Shell::Fish => Some(&Fish),
        Shell::PowerShell => Some(&Powershell),
        Shell::Zsh => Some(&Zsh),
        _ => None,
    }
}

/// What can come next, as the shell wants to have it. `arguments` are those of this process.
pub fn answer(
    shell: Shell,
    arguments: impl Iterator<Item = OsString>,
    load: impl Fn(Option<PathBuf>) -> Option<Config> + Send + Sync + 'static,
) -> io::Result<String> {
    let said: Vec<_> = arguments.skip_while(|it| it != "--").skip(1).collect();
    let mut said = said.into_iter();
    let mut out = Vec::new();
    match completer(shell) {
        // There is no word to complete, and the completers subtract one from the word count.
        Some(_) if said.len() == 0 => {}
        Some(other) => {
            let words: Vec<_> = said.collect();
            let mut command = taught(&words, load);
            other.write_complete(&mut command, words, None, &mut out)?;
        }
        None => {
            let [line, replaced] = [said.next(), said.next()].map(|it| it.unwrap_or_default());
            let words = words_of(&line.to_string_lossy());
            let last = words.len() - 1;
            let kept = words[last].len().saturating_sub(replaced.len());
            let found = complete(&mut taught(&words, load), words, last, None)?;
            let values = found.iter().map(|it| it.get_value().to_string_lossy());
            let ends = values.filter_map(|it| it.get(kept..).map(|end| format!("{end}\n")));
            out.extend(ends.collect::<String>().into_bytes());
        }
    }
    Ok(String::from_utf8_lossy(&out).into_owned())
}

/// The words of a line, the last of which is begun. Quotes are no help: no name that is told has any.
fn words_of(line: &str) -> Vec<OsString> {
    let begun = line.rsplit(char::is_whitespace).next().unwrap_or_default();
    let before = line[..line.len() - begun.len()].split_whitespace();
    before.chain([begun]).map(OsString::from).collect()
}

/// What a node knows by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    Services,
    Clients,
    Nodes,
    Keys,
    Centers,
}

impl Names {
    /// Those that an argument of a command takes.
    fn of(parent: &str, command: &str, argument: &str) -> Option<Self> {
        match (parent, command, argument) {
            (_, _, "service") => Some(Self::Services),
            (_, "who", "address") => Some(Self::Clients),
            (_, _, "node" | "old" | "new") => Some(Self::Nodes),
            ("access", _, "name") => Some(Self::Keys),
            ("center", "remove", "name") => Some(Self::Centers),
            _ => None,
        }
    }
}

/// The command line with arguments that know where to ask.
fn taught(
    words: &[OsString],
    load: impl Fn(Option<PathBuf>) -> Option<Config> + Send + Sync + 'static,
) -> Command {
    let config = value_of(words, "--config").map(PathBuf::from);
    let config = config.or_else(|| std::env::var_os("ROLLCALL_CONFIG").map(PathBuf::from));
    let question = Question {
        http: value_of(words, "--http"),
        group: value_of(words, "--group").unwrap_or_default(),
        config: Arc::new(move || load(config.clone())),
    };
    teach(help::command(), "", &question)
}

fn teach(command: Command, parent: &str, question: &Question) -> Command {
    let name = command.get_name().to_owned();
    let usual = usual_http(&command);
    let command = command.mut_args(|argument| {
        let names = Names::of(parent, &name, argument.get_id().as_str());
        let Some((names, usual)) = names.zip(usual.clone()) else {
            return argument;
        };
        let question = question.clone();
        argument.add(ArgValueCompleter::new(move |begun: &OsStr| {
            question.ask(names, &usual, &begun.to_string_lossy())
        }))
    });
    command.mut_subcommands(|it| teach(it, &name, question))
}

/// Where a command asks unless it is told.
fn usual_http(command: &Command) -> Option<String> {
    let mut arguments = command.get_arguments();
    let http = arguments.find(|it| it.get_id() == "http")?;
    let usual = http.get_default_values().first()?;
    Some(usual.to_string_lossy().into_owned())
}

/// The value of a flag among words that may not be a whole command yet.
fn value_of(words: &[OsString], flag: &str) -> Option<String> {
    let mut words = words.iter().map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        match word.strip_prefix(flag) {
            Some("") => return words.next().map(|value| value.into_owned()),
            Some(value) if value.starts_with('=') => return Some(value[1..].to_owned()),
            _ => {}
        }
    }
    None
}

/// What is asked of which node, as far as the line says.
#[derive(Clone)]
struct Question {
    http: Option<String>,
    group: String,
    config: Arc<dyn Fn() -> Option<Config> + Send + Sync>,
}

impl Question {
    /// The names that begin so; none from a node that takes too long.
    fn ask(&self, names: Names, usual: &str, begun: &str) -> Vec<CompletionCandidate> {
        let (tell, told) = mpsc::sync_channel(1);
        let (question, usual, of) = (self.clone(), usual.to_owned(), begun.to_owned());
        thread::spawn(move || tell.send(question.names(names, usual, &of)));
        let found = told
            .recv_timeout(PATIENCE)
            .ok()
            .flatten()
            .unwrap_or_default();
        let meant = found
            .into_iter()
            .filter(|it| it.starts_with(begun) && is_plain(it));
        meant.map(CompletionCandidate::new).collect()
    }

    fn names(&self, names: Names, usual: String, begun: &str) -> Option<BTreeSet<String>> {
        let door = Door::of(self.http.clone().unwrap_or(usual), (self.config)()?);
        let names = match names {
            Names::Services => door.services(&self.group).map(BTreeSet::from_iter),
            Names::Clients => door.addresses(begun),
            Names::Nodes => status::ask(&door).map(|status| {
                let nodes = status.nodes.into_iter();
                nodes.map(|node| node.name).collect()
            }),
            Names::Keys => door.names_in("/api/access", "", "accessKey"),
            Names::Centers => door.names_in("/api/centers", "/others", "name"),
        };
        names.ok()
    }
}

/// Whether a shell takes it for what it is. Strangers choose names, and one that is completed is soon carried out.
fn is_plain(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-:@/+=,%#[]".contains(letter);
    !name.starts_with(['-', '#']) && name.chars().all(is_plain)
}

impl Door {
    /// Where clients are: hosts, and behind a whole one each of its ports.
    fn addresses(&self, begun: &str) -> Result<BTreeSet<String>, StatusError> {
        let all: Vec<String> = self.told("GET", "/connections/query", "")?;
        let addresses = all
            .into_iter()
            .map(|address| match address.rsplit_once(':') {
                Some((host, _)) if !begun.starts_with(host) => host.to_owned(),
                _ => address,
            });
        Ok(addresses.collect())
    }

    /// What all in a list are called.
    fn names_in(
        &self,
        path: &str,
        list: &str,
        name: &str,
    ) -> Result<BTreeSet<String>, StatusError> {
        let told: Value = self.told("GET", path, "")?;
        let all = told.pointer(list).and_then(Value::as_array);
        let names = all.into_iter().flatten().filter_map(|it| it[name].as_str());
        Ok(names.map(str::to_owned).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What bash would be told at the end of this line, of which it will replace `replaced`.
    fn completed(line: &str, replaced: &str) -> Vec<String> {
        let arguments = ["rollcall", "--", line, replaced].map(OsString::from);
        let told = answer(Shell::Bash, arguments.into_iter(), |_| None).expect("an answer");
        told.lines().map(str::to_owned).collect()
    }

    #[test]
    fn commands_flags_and_values_are_completed_without_a_node() {
        assert_eq!(completed("rollcall subs", "subs"), ["subscribe"]);
        assert_eq!(
            completed("rollcall meta re", "re"),
            ["remove", "replace", "recover"]
        );
        assert_eq!(completed("rollcall moves p", "p"), ["pause"]);
        assert_eq!(completed("rollcall top --on", "--on"), ["--once"]);
        assert_eq!(completed("rollcall subscribe com.", "com."), [""; 0]);
    }

    #[test]
    fn each_command_knows_which_names_it_takes() {
        let asks = |parent: &str, command: &str, argument| Names::of(parent, command, argument);

        assert_eq!(
            asks("rollcall", "publish", "service"),
            Some(Names::Services)
        );
        assert_eq!(asks("rollcall", "publish", "provider"), None);
        assert_eq!(asks("meta", "replace", "old"), Some(Names::Nodes));
        assert_eq!(asks("access", "remove-key", "name"), Some(Names::Keys));
        assert_eq!(asks("center", "add", "name"), None);
    }

    #[test]
    fn a_flag_has_its_value_behind_it_or_in_it() {
        let words = words_of("rollcall who --http 10.0.0.1:9603 --group=a 10.");

        assert_eq!(value_of(&words, "--http").as_deref(), Some("10.0.0.1:9603"));
        assert_eq!(value_of(&words, "--group").as_deref(), Some("a"));
        assert_eq!(value_of(&words, "--config"), None);
        assert_eq!(words.last().expect("one is begun"), "10.");
    }

    #[test]
    fn a_name_that_a_shell_would_carry_out_is_never_told() {
        for name in ["com.example.Echo:1.0@DEFAULT", "[::1]:5000", "服务"] {
            assert!(is_plain(name), "{name}");
        }
        for name in ["$(reboot)", "a;b", "a b", "--config", "`a`", "a\nb", "~"] {
            assert!(!is_plain(name), "{name}");
        }
    }
}
