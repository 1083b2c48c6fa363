//! The settings of the codec, and its registration.

use std::sync::Arc;

use narad_core::{
    internal::PluginFiles,
    origin,
    plugin::{Codec, PluginContext, PluginDir, PluginError, Registry, RegistryError},
};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::{Aead, Cipher, DEFAULT_VARIABLE, KeySource, files::SealedFiles, safe::Safe};

/// The configuration of the codec `aead`.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AeadConfig {
    /// The cipher for new frames. The codec reads frames of both ciphers.
    pub cipher: Cipher,
    /// The nested codec for new frames: its name, or an object with its name and settings. Old frames can have another
    /// nested codec, if that one is registered and needs no settings.
    pub codec: Value,
    /// The source of the keys. The codec reads it when it is built. By default, it is the environment variable
    /// `NARAD_AEAD_KEYS`. In a broker with users, only an admin can name another source for a topic.
    pub keys: KeySource,
    /// The number of the key for new frames. By default, the last key.
    pub active_key: Option<u32>,
}

impl Default for AeadConfig {
    fn default() -> Self {
        Self {
            cipher: Cipher::default(),
            codec: Value::from("zstd"),
            keys: KeySource::default(),
            active_key: None,
        }
    }
}

/// Registers `aead`. Register the nested codec in the same registry.
///
/// # Errors
/// `Duplicate` if the name or the number is taken.
pub fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.codec(origin!(), "aead", Aead::NUMBER, build)
}

fn build(config: AeadConfig, context: &PluginContext<'_>) -> Result<Arc<dyn Codec>, PluginError> {
    if context.is_from_outside() && config.keys != KeySource::default() {
        let reason = "only an admin may say where keys are";
        return Err(format!("keys: {reason}; without it they are those in {DEFAULT_VARIABLE}").into());
    }
    let mut keys = config.keys.read()?;
    if let Some(id) = config.active_key {
        keys = keys.with_active(id)?;
    }
    let safe = Arc::new(Safe::new(keys, config.cipher));
    let log = context.log.clone();
    let sealed = |dir: &PluginDir| Arc::new(SealedFiles::new(dir.clone(), Arc::clone(&safe), log));
    let files = context.dir().map(sealed);
    let inside = match &files {
        Some(files) => context.clone().keeping_in(Arc::clone(files) as Arc<dyn PluginFiles>),
        None => context.clone(),
    };
    let nested = inside.codec(&config.codec)?;
    Ok(Arc::new(Aead::over(safe, nested, files)?.reading(inside.readable_codecs()?)))
}
