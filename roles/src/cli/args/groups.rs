//! The groups in which `rollcall --help` lists the commands.

use clap::Command;

/// The headings with their commands. Everyday commands come first.
const GROUPS: [(&str, &str); 5] = [
    (
        "Commands",
        "status list show instance config publish subscribe history watch who clients top demo",
    ),
    ("Node commands", "serve check-config ready journal"),
    ("Cluster commands", "drain forget meta copies moves center emergency"),
    ("Security commands", "access tls"),
    (
        "Backup and migration commands",
        "backup restore import-nacos export-sofaregistry last-ref-time",
    ),
];
/// The heading of the commands that are in no group.
const OTHERS: &str = "Other commands";

/// Replaces the help of the root command, because clap has only one heading for commands.
pub(super) fn with_grouped_help(root: Command) -> Command {
    let template = format!(
        "{{about}}\n\nUsage: rollcall [OPTIONS] [COMMAND]\n{}\n{{all-args}}{{after-help}}",
        listing(&root)
    );
    let without_commands = root.clone().mut_subcommands(|it| it.hide(true));
    root.override_help(without_commands.help_template(template).render_help())
}

fn listing(root: &Command) -> String {
    let names = || root.get_subcommands().map(Command::get_name);
    let width = names().map(str::len).max().unwrap_or_default();
    let row = |name: &str, about: &str| format!("  {name:<width$}  {about}\n");
    let groups = GROUPS.map(|(heading, names)| (heading, Vec::from_iter(names.split(' '))));
    let others = names().filter(|name| groups.iter().all(|(_, it)| !it.contains(name)));
    let others = (OTHERS, others.collect());
    let mut text = String::new();
    for (heading, names) in groups.into_iter().chain([others]) {
        text += &format!("\n{heading}:\n");
        for command in names.iter().filter_map(|it| root.find_subcommand(it)) {
            let about = command.get_about().map(ToString::to_string);
            text += &row(command.get_name(), &about.unwrap_or_default());
        }
    }
    text + &row("help", "Print this message or the help of a command")
}
