//! Reads passwords from a file, standard input, the environment or the terminal. Never from an argument, which every
//! user of the machine could see.

use std::{
    env,
    io::{BufRead, Read},
    path::{Path, PathBuf},
};

use clap::Args;
use console::Term;
use narad_core::{internal::text, units::secret::Secret};
use zeroize::Zeroizing;

use crate::{
    error::CliError,
    lines::{check_utf16, decoded, input_error, input_name, open_input},
    target::PASSWORD_VARIABLE,
    terminal::stdin_is_terminal,
};

/// The variable with the password of the user to create or change.
const NEW_PASSWORD_VARIABLE: &str = "NARAD_NEW_PASSWORD";
/// The most bytes up to the end of the line with a password.
const MAX_LINE: u64 = 4096;

/// The options that say where a password comes from.
#[derive(Debug, Args)]
pub(super) struct PasswordSource {
    /// Read the password from the first line of this file; - is standard input
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Short for `--password-file -`
    #[arg(long, hide = true, conflicts_with = "password_file")]
    user_password_stdin: bool,
}

impl PasswordSource {
    /// Reads the new password of `user` from the file, from its variable, or from the terminal, where it is typed twice.
    pub(super) fn read_new(&self, user: &str) -> Result<Secret, CliError> {
        if let Some(password) = self.given(NEW_PASSWORD_VARIABLE)? {
            return Ok(trimmed(&password));
        }
        let whose = format!("new password of {user}");
        let password = typed(&whose, &format!("--password-file FILE or {NEW_PASSWORD_VARIABLE}"))?;
        if typed(&format!("{whose} again"), "")? != password {
            return Err(CliError::Usage("the two passwords differ; nothing was changed".to_owned()));
        }
        Ok(trimmed(&password))
    }

    /// Like [`read_new`](Self::read_new), for a password that exists. It is typed once.
    pub(super) fn read(&self, user: &str) -> Result<Secret, CliError> {
        let instead = format!("--password-file FILE or {PASSWORD_VARIABLE}");
        self.given(PASSWORD_VARIABLE)?.map_or_else(|| typed(&format!("password of {user}"), &instead), Ok)
    }

    /// Returns the password in the file, or else in `variable`.
    fn given(&self, variable: &str) -> Result<Option<Secret>, CliError> {
        let standard_input = self.user_password_stdin.then(|| Path::new("-"));
        match self.password_file.as_deref().or(standard_input) {
            Some(path) => first_line(path, "password").map(Some),
            None => of_environment(variable),
        }
    }
}

/// Returns the password in the variable `name`, unless it is empty or unset.
pub(super) fn of_environment(name: &str) -> Result<Option<Secret>, CliError> {
    match env::var(name) {
        Ok(text) if text.is_empty() => Ok(None),
        Ok(text) => Ok(Some(Secret::from(text))),
        Err(env::VarError::NotPresent) => Ok(None),
        Err(env::VarError::NotUnicode(_)) => Err(CliError::Usage(format!("{name} is not UTF-8"))),
    }
}

/// Removes the byte order mark and the line end, which `$(cat FILE)` keeps in a variable.
pub(super) fn trimmed(secret: &Secret) -> Secret {
    text::trim_line(secret.expose()).to_vec().into()
}

/// Reads a password from the terminal without showing it. Without a terminal, the error suggests `instead`.
pub(super) fn typed(whose: &str, instead: &str) -> Result<Secret, CliError> {
    let term = Term::stderr();
    if !stdin_is_terminal() || !term.is_term() {
        return Err(CliError::Usage(format!("there is no {whose}, and no terminal: give {instead}")));
    }
    let unread = |source| CliError::Input { name: "the terminal".to_owned(), source };
    term.write_str(&format!("{whose}: ")).map_err(unread)?;
    let line = term.read_secure_line().map_err(unread)?;
    if line.is_empty() {
        return Err(CliError::Usage(format!("no {whose} was typed")));
    }
    Ok(Secret::from(line))
}

/// Returns the first line that is not blank, of a file or of standard input for `-`. Errors call it `what`.
pub(super) fn first_line(path: &Path, what: &str) -> Result<Secret, CliError> {
    let name = input_name(path);
    let (input, is_utf16) = open_input(path).and_then(decoded).map_err(|source| input_error(path, source))?;
    let mut input = input.take(MAX_LINE + 1);
    let mut read = Zeroizing::new(Vec::new());
    loop {
        let start = read.len();
        let len = input.read_until(b'\n', &mut read).map_err(|source| input_error(path, source))?;
        if input.limit() == 0 {
            let reason = format!("the first line of {name} has more than {MAX_LINE} bytes");
            return Err(CliError::Usage(format!("{reason}, which is too long for a {what}")));
        }
        if len == 0 {
            return Err(CliError::Usage(format!("{name} is empty: there is no {what}")));
        }
        // Classic Mac OS ends a line with a carriage return alone.
        let mut lines =
            read.get(start..).unwrap_or_default().split(|byte| *byte == b'\r').map(text::trim_line);
        if let Some(line) = lines.find(|line| !line.trim_ascii().is_empty()) {
            let checked = if is_utf16 { check_utf16(line) } else { Ok(()) };
            checked.and(text::decode(&read)).map_err(|source| input_error(path, source))?;
            return Ok(Secret::from(line.to_vec()));
        }
    }
}
