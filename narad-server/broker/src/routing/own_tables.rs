//! Reads and changes a name's own table from any node. The call runs at the name's coordinator.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::{Table, TableChange};
use serde::{Deserialize, Serialize};

use super::{
    Shards,
    call::{At, Call, HAND_OVER},
};
use crate::{BrokerError, shard::Scope};

impl Shards {
    /// Makes `change`, unless it is empty, and returns the table.
    pub(crate) async fn own_table(
        self: &Arc<Self>,
        name: &str,
        change: TableChange,
    ) -> Result<Table, BrokerError> {
        let shard = self.coordinating_shard(name).await?;
        let name = name.to_owned();
        let table = if change.is_empty() {
            self.call(shard, ReadOwnTable { shard, name }, HAND_OVER).await?
        } else {
            self.call(shard, ChangeOwnTable { shard, name, change }, HAND_OVER).await?
        };
        Ok(Arc::new(table))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadOwnTable {
    shard: u32,
    name: String,
}

impl Call for ReadOwnTable {
    const NAME: &'static str = "read_own_table";
    type Answer = BTreeMap<String, String>;

    fn needs_partitions(&self) -> bool {
        false
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let tables = &at.served.tenure.tables;
        at.shards.check_proof(self.shard)?;
        tables.get(&self.name, Scope::default()).await.map(Arc::unwrap_or_clone)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct ChangeOwnTable {
    shard: u32,
    name: String,
    change: TableChange,
}

impl Call for ChangeOwnTable {
    const NAME: &'static str = "change_own_table";
    const CAN_REPEAT: bool = false;
    type Answer = BTreeMap<String, String>;

    fn needs_partitions(&self) -> bool {
        false
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let tables = &at.served.tenure.tables;
        at.shards.check_proof(self.shard)?;
        tables.change(&self.name, Scope::default(), self.change).await.map(Arc::unwrap_or_clone)
    }
}
