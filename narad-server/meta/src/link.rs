//! Links between topics: a parent's messages are copied to its children. This module holds the rules for links.
//!
//! It knows no tables. Every change of a link is checked here first, inside the transaction that makes it.

use std::sync::Arc;

use narad_core::{format::Offset, identity::Incarnation, units::duration::shown};

use crate::{
    Topic,
    record::{self, is_zero},
};

/// The maximum number of children per topic.
pub const MAX_CHILDREN: usize = 108;
/// The longest delay of a child: a year, in milliseconds.
pub const MAX_DELAY_MS: u64 = 365 * 24 * 3_600_000;
/// How much longer than its children's longest delay a parent must keep its messages, in milliseconds.
pub const RETENTION_MARGIN_MS: u64 = 3_600_000;

/// A child, as stored in its parent's record.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ChildLink {
    /// The child.
    pub name: Arc<str>,
    /// The child's incarnation.
    #[serde(with = "record::hex")]
    pub id: Incarnation,
    /// Distinguishes this attachment from every earlier and later one.
    pub epoch: u64,
    /// How long a message waits before it is copied, in milliseconds.
    pub delay_ms: u64,
}

/// A parent, as stored in its child's record.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ParentLink {
    /// The parent.
    pub name: Arc<str>,
    /// The parent's incarnation.
    #[serde(with = "record::hex")]
    pub id: Incarnation,
    /// As in [`ChildLink::epoch`].
    pub epoch: u64,
    /// As in [`ChildLink::delay_ms`].
    pub delay_ms: u64,
    /// The first offset to copy, by partition of the parent. Partitions beyond the list were added later and are copied
    /// from their start.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub offsets: Arc<[Offset]>,
}

/// A request to link a topic to a parent.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NewLink {
    /// The parent.
    pub parent: Arc<str>,
    /// The parent's incarnation.
    pub parent_id: Incarnation,
    /// How long a message waits before it is copied, in milliseconds.
    pub delay_ms: u64,
    /// See [`ParentLink::offsets`].
    pub offsets: Arc<[Offset]>,
}

/// An active link, with what the fan-out needs to know of both topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The child.
    pub child: Arc<str>,
    /// The child's incarnation.
    pub child_id: Incarnation,
    /// The parent and where copying began.
    pub parent: ParentLink,
    /// How many partitions the parent has.
    pub parent_partitions: u32,
}

/// Both topics of a link, after a change.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Linked {
    /// The parent.
    pub parent: Topic,
    /// The child.
    pub child: Topic,
}

/// Why two topics cannot be linked, or why a linked topic cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum LinkRefusal {
    /// A topic cannot be its own child.
    #[error("topic {0} cannot be its own child")]
    Itself(Arc<str>),
    /// A child has one parent.
    #[error("topic {child} is a child of {parent} already")]
    HasParent {
        /// The child.
        child: Arc<str>,
        /// The parent that it already has.
        parent: Arc<str>,
    },
    /// A topic with children cannot become a child.
    #[error("topic {0} has children and cannot become a child")]
    HasChildren(Arc<str>),
    /// A child cannot have children.
    #[error("topic {0} is a child and cannot have children")]
    IsChild(Arc<str>),
    /// The parent has the maximum number of children.
    #[error("topic {0} has {MAX_CHILDREN} children, and cannot have more")]
    TooMany(Arc<str>),
    /// The parent would delete messages before the child receives them.
    #[error(
        "topic {parent} keeps messages for {}, and a child with a delay of {} needs them for {} ({} ms), or for ever (0)",
        shown(*retention_ms), shown(*delay_ms), shown(needed_for(*delay_ms)), needed_for(*delay_ms)
    )]
    Retention {
        /// The parent.
        parent: Arc<str>,
        /// Its retention.
        retention_ms: u64,
        /// The child's delay.
        delay_ms: u64,
    },
}

/// Checks whether `child` may become a child of `parent`.
///
/// # Errors
/// Why it cannot.
pub fn check_link(parent: &Topic, child: &Topic, delay_ms: u64) -> Result<(), LinkRefusal> {
    if parent.name == child.name {
        return Err(LinkRefusal::Itself(Arc::clone(&child.name)));
    }
    if let Some(link) = &child.parent {
        let (child, parent) = (Arc::clone(&child.name), Arc::clone(&link.name));
        return Err(LinkRefusal::HasParent { child, parent });
    }
    if !child.children.is_empty() {
        return Err(LinkRefusal::HasChildren(Arc::clone(&child.name)));
    }
    if parent.parent.is_some() {
        return Err(LinkRefusal::IsChild(Arc::clone(&parent.name)));
    }
    if parent.children.len() >= MAX_CHILDREN {
        return Err(LinkRefusal::TooMany(Arc::clone(&parent.name)));
    }
    check_retention_for(parent, delay_ms)
}

/// Checks whether `parent` keeps its messages long enough for its children.
///
/// # Errors
/// `Retention`.
pub fn check_retention(parent: &Topic) -> Result<(), LinkRefusal> {
    parent.children.iter().try_for_each(|child| check_retention_for(parent, child.delay_ms))
}

/// Returns how long a parent must keep its messages for a child with this delay, in milliseconds.
fn needed_for(delay_ms: u64) -> u64 {
    delay_ms.saturating_add(RETENTION_MARGIN_MS)
}

fn check_retention_for(parent: &Topic, delay_ms: u64) -> Result<(), LinkRefusal> {
    let retention_ms = parent.settings.retention_ms;
    if retention_ms == 0 || retention_ms >= needed_for(delay_ms) {
        return Ok(());
    }
    Err(LinkRefusal::Retention { parent: Arc::clone(&parent.name), retention_ms, delay_ms })
}
