//! Does to a Raft log what a follower does: appends, drops what a new leader lacks, and takes a snapshot that is ahead.
//!
//! `cargo run -p raft-log [DIRECTORY]`

use std::{env, io, path::PathBuf};

use narad_core::runtime::Runtime;
use openraft::{
    RaftLogReader,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
    testing,
    type_config::alias::{EntryOf, LogIdOf},
};
use raft_log::{RaftLog, Types};

fn id(term: u64, index: u64) -> LogIdOf<Types> {
    testing::log_id::<Types>(term, 1, index)
}

async fn append<const N: usize>(log: &mut RaftLog, ids: [LogIdOf<Types>; N]) -> io::Result<()> {
    log.append(ids.map(EntryOf::<Types>::new_blank), IOFlushed::noop()).await
}

/// Closes the log and opens it again. Returns it with the ids of its entries.
async fn restart(log: RaftLog, dir: &std::path::Path) -> io::Result<(RaftLog, Vec<LogIdOf<Types>>)> {
    log.close().await?;
    let mut log = RaftLog::open(&Runtime::default(), dir).await?;
    let ids: Vec<_> = log.try_get_log_entries(..).await?.iter().map(|entry| entry.log_id).collect();
    println!("after a restart: {:?}", ids.iter().map(ToString::to_string).collect::<Vec<_>>());
    Ok((log, ids))
}

#[tokio::main]
async fn main() -> io::Result<()> {
    let dir = env::args_os().nth(1).map_or_else(|| env::temp_dir().join("raft-log"), PathBuf::from);
    let mut log = RaftLog::open(&Runtime::default(), &dir).await?;
    // An earlier run has left its last entry.
    let last = log.get_log_state().await?.last_log_id.unwrap_or(id(0, 0));
    let term = last.leader_id.term + 1;
    let next = last.index() + 1;
    log.purge(last).await?;

    append(&mut log, [id(term, next), id(term, next + 1), id(term, next + 2)]).await?;
    log.truncate_after(Some(id(term, next))).await?;
    append(&mut log, [id(term + 1, next + 1)]).await?;
    let (mut log, ids) = restart(log, &dir).await?;
    assert_eq!(ids, [id(term, next), id(term + 1, next + 1)]);

    log.purge(id(term + 1, next + 99)).await?;
    append(&mut log, [id(term + 1, next + 100)]).await?;
    let (log, ids) = restart(log, &dir).await?;
    assert_eq!(ids, [id(term + 1, next + 100)]);
    log.close().await
}
