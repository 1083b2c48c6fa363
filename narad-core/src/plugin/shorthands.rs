//! Per-kind shorthands for the registry's generic methods. They fix the plugin kind, so that a closure can return
//! `Ok(Arc::new(Mine))`. A new kind does not need any.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{
    Codec, Origin, PluginContext, PluginError, Registry, RegistryError, RetentionPolicy, SyncPolicy,
    WakeNotifier,
};

impl Registry {
    /// Registers a retention policy: see [`register`](Self::register).
    ///
    /// # Errors
    /// As [`register`](Self::register).
    pub fn retention<C: DeserializeOwned + JsonSchema>(
        &mut self,
        origin: Origin,
        name: &str,
        build: impl Fn(C, &PluginContext<'_>) -> Result<Arc<dyn RetentionPolicy>, PluginError>
        + Send
        + Sync
        + 'static,
    ) -> Result<(), RegistryError> {
        self.register(origin, name, build)
    }

    /// Registers a sync policy: see [`register`](Self::register).
    ///
    /// # Errors
    /// As [`register`](Self::register).
    pub fn sync<C: DeserializeOwned + JsonSchema>(
        &mut self,
        origin: Origin,
        name: &str,
        build: impl Fn(C, &PluginContext<'_>) -> Result<Arc<dyn SyncPolicy>, PluginError> + Send + Sync + 'static,
    ) -> Result<(), RegistryError> {
        self.register(origin, name, build)
    }

    /// Registers a wake notifier: see [`register`](Self::register).
    ///
    /// # Errors
    /// As [`register`](Self::register).
    pub fn wake<C: DeserializeOwned + JsonSchema>(
        &mut self,
        origin: Origin,
        name: &str,
        build: impl Fn(C, &PluginContext<'_>) -> Result<Arc<dyn WakeNotifier>, PluginError>
        + Send
        + Sync
        + 'static,
    ) -> Result<(), RegistryError> {
        self.register(origin, name, build)
    }

    /// Builds a codec.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn build_codec(
        &self,
        spec: &Value,
        context: &PluginContext<'_>,
    ) -> Result<Arc<dyn Codec>, RegistryError> {
        self.build(spec, context)
    }

    /// Builds a retention policy.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn build_retention(
        &self,
        spec: &Value,
        context: &PluginContext<'_>,
    ) -> Result<Arc<dyn RetentionPolicy>, RegistryError> {
        self.build(spec, context)
    }

    /// Builds a sync policy.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn build_sync(
        &self,
        spec: &Value,
        context: &PluginContext<'_>,
    ) -> Result<Arc<dyn SyncPolicy>, RegistryError> {
        self.build(spec, context)
    }

    /// Builds a wake notifier.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn build_wake(
        &self,
        spec: &Value,
        context: &PluginContext<'_>,
    ) -> Result<Arc<dyn WakeNotifier>, RegistryError> {
        self.build(spec, context)
    }
}

impl PluginContext<'_> {
    /// Builds a codec nested inside the plugin being built.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn codec(&self, spec: &Value) -> Result<Arc<dyn Codec>, RegistryError> {
        self.build(spec)
    }

    /// Builds a retention policy nested inside the plugin being built.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn retention(&self, spec: &Value) -> Result<Arc<dyn RetentionPolicy>, RegistryError> {
        self.build(spec)
    }
}
