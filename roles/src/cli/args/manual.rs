//! `rollcall man`: one manual page per command, in roff.

use std::fs;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::help::{self, EXIT_CODES, HelpTopic, SIGNALS};
use crate::cli::error::Error;

/// The page `rollcall(1)`.
pub fn main_page() -> Result<String, Error> {
    help::all_commands().iter().take(1).map(page).collect()
}

/// Writes the main page and every page that it refers to.
pub fn write_pages(directory: &Path) -> Result<(), Error> {
    fs::create_dir_all(directory).map_err(|error| Error::File(directory.to_owned(), error))?;
    for command in help::all_commands() {
        let file = directory.join(Man::new(command.clone()).get_filename());
        fs::write(&file, page(&command)?).map_err(|error| Error::File(file, error))?;
    }
    Ok(())
}

fn page(command: &Command) -> Result<String, Error> {
    let path = command.get_bin_name().unwrap_or_default();
    let topic = HelpTopic::of(path);
    let summary = command.get_about().map(ToString::to_string);
    let details = topic.map_or("", |topic| topic.details);
    let description = format!("{}.\n\n{details}", summary.unwrap_or_default());
    let manual = Man::new(command.clone().long_about(description.trim_end().to_owned()));
    let manual = manual.source(concat!("rollcall ", env!("CARGO_PKG_VERSION")));
    let mut page = Vec::new();
    manual.render(&mut page).map_err(Error::Output)?;

    let mut end = Roff::new();
    end.control("SH", ["EXAMPLES"]).control("nf", []);
    for example in topic.iter().flat_map(|topic| topic.examples) {
        end.text([roman(*example)]);
    }
    end.control("fi", []);
    if path == "rollcall" {
        add_list(&mut end, "EXIT STATUS", &EXIT_CODES);
        add_list(&mut end, "SIGNALS", &SIGNALS);
    } else {
        end.control("SH", ["SEE ALSO"]);
        end.text([bold("rollcall"), roman("(1)")]);
    }
    end.to_writer(&mut page).map_err(Error::Output)?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

fn add_list(roff: &mut Roff, heading: &str, entries: &[(&str, &str)]) {
    roff.control("SH", [heading]);
    for (term, meaning) in entries {
        roff.control("TP", []);
        roff.text([bold(*term)]).text([roman(*meaning)]);
    }
}
