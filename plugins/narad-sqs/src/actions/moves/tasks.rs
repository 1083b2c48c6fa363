//! The last move tasks of a queue, as its table has them.

use narad_broker::{BrokerError, Session, TableChange, TableRefusal, Topic, TopicEdit};
use serde::{Deserialize, Serialize};

use crate::fault::{FAILED, Fault, Result};

const KEY: &str = "sqs.moves";
pub(super) const KEPT: usize = 10;
/// A task that has not reported for this long has ended with its process.
const SILENCE_MS: i64 = 60_000;
/// Why a task has failed whose process has ended.
pub(super) const STOPPED: &str = "The broker stopped. The remaining messages are in the source queue.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Status {
    Running,
    Completed,
    Cancelling,
    Cancelled,
    Failed,
}

/// One task. Times are Unix milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) id: String,
    pub(super) status: Status,
    pub(super) source_arn: String,
    pub(super) destination_arn: Option<String>,
    pub(super) per_second: Option<u32>,
    pub(super) moved: u64,
    pub(super) to_move: u64,
    pub(super) failure: Option<String>,
    pub(super) started_ms: i64,
    pub(super) reported_ms: i64,
}

impl Task {
    pub(super) fn is_active(&self) -> bool {
        matches!(self.status, Status::Running | Status::Cancelling)
    }

    pub(super) fn fail(&mut self, reason: &str) {
        (self.status, self.failure) = (Status::Failed, Some(reason.to_owned()));
    }
}

/// Returns the tasks of a queue, the newest first.
pub(super) fn read(topic: &Topic, now_ms: i64) -> Vec<Task> {
    let mut tasks: Vec<Task> =
        topic.table.get(KEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let is_silent =
        |task: &&mut Task| task.is_active() && now_ms.saturating_sub(task.reported_ms) > SILENCE_MS;
    tasks.iter_mut().filter(is_silent).for_each(|task| task.fail(STOPPED));
    tasks
}

/// Changes the tasks of a queue. Calls `change` again if another request has changed them meanwhile.
pub(super) async fn update<T>(
    session: &Session,
    queue: &Topic,
    now_ms: i64,
    change: impl Fn(&mut Vec<Task>) -> Result<T>,
) -> Result<T> {
    loop {
        let current = session.shared_topic(&queue.name).await?;
        let mut tasks = read(&current, now_ms);
        let outcome = change(&mut tasks)?;
        tasks.truncate(KEPT);
        let text = serde_json::to_string(&tasks).map_err(|error| FAILED.says(error.to_string()))?;
        let mut table = TableChange::default();
        table.only_if(KEY, current.table.get(KEY).cloned()).set(KEY, Some(text));
        match session.update_table(queue, table, TopicEdit::default()).await {
            Err(BrokerError::Table(TableRefusal::Changed(_))) => {}
            stored => return stored.map(|_| outcome).map_err(Fault::from),
        }
    }
}
