//! Re-exports narad-broker and the default plugins.

#[doc(inline)]
pub use narad_broker::*;

pub use crate::stock_plugins::default_plugins;
