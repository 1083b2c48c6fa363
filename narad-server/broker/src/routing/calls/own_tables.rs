//! Reads and changes a name's own table from any node. The call runs at the name's coordinator.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::{Table, TableChange};
use serde::{Deserialize, Serialize};

use crate::{
    BrokerError,
    routing::{At, Call, HAND_OVER, Shards, answered},
    shard::Scope,
};

/// Makes `change`, unless it is empty, and returns the table.
pub(crate) async fn own_table(
    shards: &Arc<Shards>,
    name: &str,
    change: TableChange,
) -> Result<Table, BrokerError> {
    let shard = shards.coordinating_shard(name).await?;
    let name = name.to_owned();
    let table = if change.is_empty() {
        shards.call(shard, ReadOwnTable { shard, name, change }, HAND_OVER).await?
    } else {
        shards.call(shard, ChangeOwnTable { shard, name, change }, HAND_OVER).await?
    };
    Ok(Arc::new(table))
}

/// A read and a change have different names, because only the read can be repeated.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnTable<const IS_READ: bool> {
    shard: u32,
    name: String,
    change: TableChange,
}

pub(super) type ReadOwnTable = OwnTable<true>;
pub(super) type ChangeOwnTable = OwnTable<false>;

impl<const IS_READ: bool> Call for OwnTable<IS_READ> {
    const NAME: &'static str = if IS_READ { "read_own_table" } else { "change_own_table" };
    const CAN_REPEAT: bool = IS_READ;
    const NEEDS_PARTITIONS: bool = false;
    type Answer = BTreeMap<String, String>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let tables = &at.served.tenure.tables;
        at.shards.check_proof(self.shard)?;
        let table = if IS_READ {
            tables.get(&self.name, Scope::default()).await?
        } else {
            tables.change(&self.name, Scope::default(), self.change).await?
        };
        Ok(Arc::unwrap_or_clone(table))
    }
}

/// Reads a name's own table as [`Tables::get_durable`](crate::shard::Tables::get_durable) does.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadDurableTable {
    pub(crate) name: String,
}

impl Call for ReadDurableTable {
    const NAME: &'static str = "read_durable_table";
    const NEEDS_PARTITIONS: bool = false;
    type Answer = BTreeMap<String, String>;

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        at.check_proof()?;
        Ok(Arc::unwrap_or_clone(at.served.tenure.tables.get_durable(&self.name, Scope::default()).await?))
    }
}

answered!(ReadOwnTable, ChangeOwnTable, ReadDurableTable);
