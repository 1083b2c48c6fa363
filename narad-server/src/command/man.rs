//! `narad man`: writes the manual pages.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::{Args, Command, CommandFactory};
use narad_cli::{CliError, Outcome};

/// Where to write the pages.
#[derive(Debug, Args)]
pub(super) struct ManArgs {
    /// An existing directory, such as /usr/local/share/man/man1
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Runs the command.
pub(super) fn run(ManArgs { dir }: ManArgs) -> Result<Outcome, CliError> {
    let mut command = super::Args::command().disable_help_subcommand(true);
    command.build();
    match write_pages(&command, &dir) {
        Ok(()) => Ok(Outcome::Complete),
        Err(error) => Err(CliError::Other(format!("cannot write to {}: {error}", dir.display()).into())),
    }
}

/// Writes the pages of a command and of its subcommands.
fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    command.get_subcommands().filter(|one| !one.is_hide_set()).try_for_each(|one| write_pages(one, dir))?;
    let (man, mut page) = (clap_mangen::Man::new(command.clone()), Vec::new());
    man.render(&mut page)?;
    // A choice of options can fill a line without a space, and such a line cannot be justified.
    let page = String::from_utf8_lossy(&page).replacen("\n.SH NAME\n", "\n.ad l\n.SH NAME\n", 1);
    fs::write(dir.join(man.get_filename()), page)
}
