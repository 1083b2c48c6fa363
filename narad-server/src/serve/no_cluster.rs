//! Stands in for `cluster.rs` in a build without the feature `cluster`.

use std::{convert::Infallible, time::Duration};

use narad_broker::Broker;
use narad_core::{plugin::Registry, runtime::RuntimeOptions};

use super::{ServeError, front_ends::Bound};
use crate::config::Config;

/// A placeholder for the node of a running server. It cannot be constructed.
#[derive(Debug)]
pub(super) struct Node(Infallible);

impl Node {
    pub(super) async fn join(
        _: &Config,
        _: &mut Bound,
        _: RuntimeOptions,
        _: Registry,
    ) -> Result<(Self, Broker), ServeError> {
        Err(ServeError::Cluster("this program was built without the feature `cluster`".into()))
    }

    pub(super) async fn failed(&self) -> ServeError {
        match self.0 {}
    }

    pub(super) async fn leave(&mut self, _: Duration) {
        match self.0 {}
    }

    pub(super) async fn end(self) {
        match self.0 {}
    }
}
