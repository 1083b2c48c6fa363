//! Determines the broker and the user of a command: from the flags, then the environment, then the context.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use narad_core::units::secret::Secret;

use crate::{
    client::{Client, Credentials, DEFAULT_SERVER, TlsFiles},
    contexts::{Context, Contexts},
    error::CliError,
    password,
};

/// The variable with the password of the user to log in as.
pub(super) const PASSWORD_VARIABLE: &str = "NARAD_PASS";

/// The variable with an API token. It replaces the user and the password.
pub(super) const TOKEN_VARIABLE: &str = "NARAD_TOKEN";

/// The broker and user given by flags and variables. A context supplies what is missing.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// The broker to talk to: HOST:PORT or a URL with http:// or https://; without a context it is
    /// http://127.0.0.1:7942
    #[arg(short, long, global = true, env = "NARAD_ADDR", hide_env_values = true)]
    #[arg(value_name = "URL", help_heading = crate::EVERYWHERE)]
    pub(super) server: Option<String>,

    /// The context to use, see `narad ctx`; without one, the selected one unless --server is given
    #[arg(long, alias = "ctx", global = true, env = "NARAD_CONTEXT", hide_env_values = true)]
    #[arg(value_name = "NAME", help_heading = crate::EVERYWHERE)]
    pub(super) context: Option<String>,

    /// The user to log in as; the password is read from NARAD_PASS or the context, or asked for. A token in NARAD_TOKEN
    /// replaces both
    #[arg(short = 'u', long = "user", global = true, env = "NARAD_USER", hide_env_values = true)]
    #[arg(value_name = "NAME", help_heading = crate::EVERYWHERE)]
    pub(super) acting_user: Option<String>,

    /// For https://: a file with the certificates to trust, instead of those of the system
    #[arg(long, global = true, env = "NARAD_CA_FILE", hide_env_values = true, value_parser = path())]
    #[arg(value_name = "FILE", help_heading = crate::EVERYWHERE)]
    pub(super) ca_file: Option<PathBuf>,

    /// For https://: a file with your certificate and its key, if the broker asks for one
    #[arg(long, global = true, env = "NARAD_CLIENT_CERT", hide_env_values = true, value_parser = path())]
    #[arg(value_name = "FILE", help_heading = crate::EVERYWHERE)]
    pub(super) client_cert: Option<PathBuf>,
}

/// Parses a path. Unlike clap's own parser, it accepts an empty value, because an empty variable counts as unset.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

impl Target {
    /// Creates a client for the broker, with credentials. Asks for the password if a user is given without one.
    pub(super) fn client(&self) -> Result<Client, CliError> {
        let context = self.context()?;
        let client = self.without_credentials(context.as_ref())?;
        match self.credentials(context.as_ref())? {
            Some(credentials) => Ok(client.with_credentials(credentials)),
            None => Ok(client),
        }
    }

    /// Creates a client for requests that need no user.
    pub(super) fn guest(&self) -> Result<Client, CliError> {
        self.without_credentials(self.context()?.as_ref())
    }

    fn without_credentials(&self, context: Option<&Context>) -> Result<Client, CliError> {
        let of_context = context.map(|context| context.server.as_str());
        let address = self.server.as_deref().or(of_context).unwrap_or(DEFAULT_SERVER);
        Ok(Client::new(address, &self.tls(context))?)
    }

    /// Returns the TLS files from the arguments, or else from the context.
    pub(super) fn tls(&self, context: Option<&Context>) -> TlsFiles {
        let or = |given: &Option<PathBuf>, kept: Option<&PathBuf>| {
            given.as_ref().filter(|path| !path.as_os_str().is_empty()).or(kept).cloned()
        };
        TlsFiles {
            ca: or(&self.ca_file, context.and_then(|context| context.ca_file.as_ref())),
            client: or(&self.client_cert, context.and_then(|context| context.client_cert.as_ref())),
        }
    }

    /// Returns the context to use. If only `--server` is given, no context applies, so that the server does not receive
    /// a password meant for another one.
    fn context(&self) -> Result<Option<Context>, CliError> {
        match (given(&self.context), &self.server) {
            (Some(name), _) => Ok(Some(Contexts::load()?.get(name)?.clone())),
            (None, Some(_)) => Ok(None),
            (None, None) => {
                let contexts = Contexts::load()?;
                contexts.selected.as_deref().map(|name| contexts.get(name).cloned()).transpose()
            }
        }
    }

    fn credentials(&self, context: Option<&Context>) -> Result<Option<Credentials>, CliError> {
        if let Some(token) = password::of_environment(TOKEN_VARIABLE)? {
            return Ok(Some(Credentials::Token(password::trimmed(&token).expose().into())));
        }
        if let (None, Some(token)) =
            (given(&self.acting_user), context.and_then(|context| context.token.as_deref()))
        {
            return Ok(Some(Credentials::Token(token.as_bytes().into())));
        }
        let of_context = context.and_then(|context| context.user.as_deref());
        let Some(user) = given(&self.acting_user).or(of_context) else { return Ok(None) };
        let kept =
            context.filter(|_| of_context == Some(user)).and_then(|context| context.password.as_deref());
        let password = match (password::of_environment(PASSWORD_VARIABLE)?, kept) {
            (Some(password), _) => password,
            (None, Some(kept)) => Secret::from(kept.as_str()),
            (None, None) => password::typed(&format!("password of {user}"), PASSWORD_VARIABLE)?,
        };
        Ok(Some(Credentials::Password(user.to_owned(), password.expose().into())))
    }
}

/// Treats an empty variable as unset.
fn given(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}
