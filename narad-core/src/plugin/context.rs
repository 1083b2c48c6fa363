//! `PluginContext`: what a plugin's constructor is given.

use std::{path::PathBuf, sync::Arc};

use serde_json::Value;

use super::{
    CodecSet, Plugin, PluginDir, PluginFiles, PluginPlace, Registry, RegistryError,
    dir::{Alone, InPlace},
};
use crate::{disk::Disk, identity::LogIdentity};

/// The maximum nesting depth of plugins, such as a codec that wraps another codec.
pub const MAX_NESTING: u8 = 8;

/// The context that a plugin's constructor receives in addition to its configuration.
///
/// A plugin can contain others: its configuration names them, and its constructor builds them from the same registry.
/// Each is a name, or an object with a `name`:
///
/// ```
/// # use std::sync::Arc;
/// # use narad_core::plugin::{PluginContext, PluginError, RetentionDecision, RetentionPolicy, RetentionView, Registry};
/// # #[derive(Debug)]
/// # struct Not(Arc<dyn RetentionPolicy>);
/// # impl RetentionPolicy for Not {
/// #     fn name(&self) -> &str { "not" }
/// #     fn roll_age(&self) -> Option<std::time::Duration> { None }
/// #     fn decide(&self, _: &RetentionView<'_>) -> RetentionDecision { RetentionDecision::KEEP }
/// # }
/// #[derive(serde::Deserialize, schemars::JsonSchema)]
/// #[serde(deny_unknown_fields)]
/// struct NotConfig {
///     policy: serde_json::Value,
/// }
///
/// fn build(config: NotConfig, context: &PluginContext<'_>) -> Result<Arc<dyn RetentionPolicy>, PluginError> {
///     Ok(Arc::new(Not(context.retention(&config.policy)?)))
/// }
///
/// let mut registry = Registry::new();
/// registry.retention(narad_core::origin!(), "not", build)?;
/// # Ok::<(), narad_core::plugin::RegistryError>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PluginContext<'a> {
    /// The log that the plugin serves. For a plugin that serves a whole topic, this is partition 0. For a wake notifier
    /// that serves all logs of a broker, it is the broker's name.
    pub log: LogIdentity,
    files: Option<Arc<dyn PluginFiles>>,
    dir: Option<PluginDir>,
    /// The registry that builds the plugin. `None` until a registry does.
    registry: Option<&'a Registry>,
    depth: u8,
    is_from_outside: bool,
    /// True if the plugin is being built for another codec's set of readable codecs.
    to_be_readable: bool,
}

impl PluginContext<'static> {
    /// Creates the context for a log. Plugins get no directory in it: use it to check a configuration, or add one of
    /// the directories below.
    pub fn new(log: LogIdentity) -> Self {
        Self {
            log,
            files: None,
            dir: None,
            registry: None,
            depth: 0,
            is_from_outside: false,
            to_be_readable: false,
        }
    }
}

impl<'a> PluginContext<'a> {
    /// Gives each plugin a directory in `place`.
    #[must_use]
    pub fn in_place(self, place: Arc<dyn PluginPlace>) -> Self {
        self.keeping_in(Arc::new(InPlace(place)))
    }

    /// Stores the files of plugins built with this context in `files`. Use it in a plugin that wraps others and manages
    /// their files, for example to encrypt them.
    #[must_use]
    pub fn keeping_in(self, files: Arc<dyn PluginFiles>) -> Self {
        Self { files: Some(files), ..self }
    }

    /// Gives each plugin a directory below `dir`, for a log that is opened without a store. The first file that a
    /// plugin writes creates `dir`. Nothing else may write there.
    #[must_use]
    pub fn in_dir(self, disk: Arc<dyn Disk>, dir: impl Into<PathBuf>) -> Self {
        self.in_place(Arc::new(Alone::new(disk, dir.into())))
    }

    /// Marks the configuration as coming from a user without access to the host, such as the owner of a topic. See
    /// [`is_from_outside`](Self::is_from_outside).
    #[must_use]
    pub fn from_outside(self) -> Self {
        Self { is_from_outside: true, ..self }
    }

    /// Returns true if the configuration comes from a user without access to the host.
    ///
    /// The constructor must then refuse to look at a file, an environment variable or an address that the configuration
    /// names: its answer would tell the user what exists there. The broker sets this only when it checks a new
    /// configuration. Once that is accepted, the plugin is built without it.
    pub fn is_from_outside(&self) -> bool {
        self.is_from_outside
    }

    /// Returns the plugin's own directory. There is none while a configuration is only checked, or if the log was given
    /// no place for plugins. So do not refuse a configuration because it is missing.
    pub fn dir(&self) -> Option<&PluginDir> {
        self.dir.as_ref()
    }

    /// Builds a plugin nested inside the one being built.
    ///
    /// # Errors
    /// As [`Registry::build`]; `TooDeep` if more than [`MAX_NESTING`] plugins contain it.
    pub fn build<P: Plugin + ?Sized>(&self, spec: &Value) -> Result<Arc<P>, RegistryError> {
        let kind = P::KIND;
        let name = || spec.as_str().map_or_else(|| spec.to_string(), str::to_owned);
        match self.registry {
            Some(_) if self.depth > MAX_NESTING => {
                Err(RegistryError::TooDeep { kind, name: name(), limit: MAX_NESTING })
            }
            Some(registry) => registry.build(spec, self),
            None => Err(RegistryError::Unknown { kind, name: name(), known: Vec::new() }),
        }
    }

    /// Returns every codec that can be built without configuration. A codec that wraps another needs them, because
    /// earlier frames may contain the output of another inner codec. Empty if the plugin itself is built for such a
    /// set.
    ///
    /// # Errors
    /// As [`Registry::readable_codecs`].
    pub fn readable_codecs(&self) -> Result<CodecSet, RegistryError> {
        match self.registry {
            // Wrapping codecs would otherwise build each other recursively without end.
            Some(registry) if !self.to_be_readable => registry.readable_codecs(self),
            _ => Ok(CodecSet::new()),
        }
    }

    /// Returns the context for the codecs of a set of readable codecs.
    pub(super) fn for_readable(&self) -> Self {
        Self { to_be_readable: self.depth > 0, ..self.clone() }
    }

    /// Returns the context that the constructor of `plugin` is given.
    pub(super) fn for_plugin<'b>(&self, plugin: &str, registry: &'b Registry) -> PluginContext<'b> {
        PluginContext {
            log: self.log.clone(),
            files: self.files.clone(),
            dir: self.files.clone().map(|files| PluginDir::new(files, plugin)),
            registry: Some(registry),
            depth: self.depth.saturating_add(1),
            is_from_outside: self.is_from_outside,
            to_be_readable: self.to_be_readable,
        }
    }
}
