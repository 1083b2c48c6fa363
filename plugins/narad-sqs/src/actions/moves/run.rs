//! Runs a move task: a series of redrives, with a report after each.

use std::{sync::Arc, time::Duration};

use narad_broker::{Broker, Offset, Redrive, Session, Topic, front_end::Stop};
use tokio::time::{Instant, sleep_until};

use super::tasks::{self, STOPPED, Status, Task};
use crate::fault::{ACCESS_DENIED, NO_ORIGIN, NO_RESOURCE, Result, THROTTLED, UNAVAILABLE};

/// How many messages one step moves if the task has no rate.
const STEP: u32 = 1000;
const SECOND: Duration = Duration::from_secs(1);

/// A task that this process runs.
pub(super) struct Run {
    pub(super) broker: Broker,
    pub(super) session: Session,
    pub(super) stop: Stop,
    pub(super) source: Arc<Topic>,
    pub(super) destination: Option<String>,
    /// The ends of the source at the start. Messages that die again are not moved again.
    pub(super) ends: Vec<Offset>,
    /// Messages from before this time had expired at the start.
    pub(super) since_ms: Option<i64>,
    pub(super) task: Task,
}

impl Run {
    pub(super) async fn run(self) {
        let mut moved: u64 = 0;
        loop {
            let (next, most) = (Instant::now() + SECOND, self.task.per_second.unwrap_or(STEP) as usize);
            let step = match self.step(most).await {
                Ok(0) if self.destination.is_none() && moved < self.task.to_move => {
                    self.check_none_stays().await.map(|()| 0)
                }
                step => step,
            };
            let step = match step {
                Err(fault) if [THROTTLED, UNAVAILABLE].contains(&fault.code) => None,
                step => Some(step),
            };
            let was_short = moved < self.task.to_move;
            moved += step.iter().flatten().sum::<usize>() as u64;
            if was_short && moved >= self.task.to_move {
                // The next step usually ends the task. Clients then see the last count together with `COMPLETED`.
                continue;
            }
            let has_rate = self.task.per_second.is_some();
            if step.is_none() || has_rate && matches!(step, Some(Ok(1..))) {
                tokio::select! {
                    () = sleep_until(next) => {}
                    _ = self.stop.begun() => {}
                }
            }
            match self.report(moved, step).await {
                Ok(Status::Running) => {}
                Err(fault) if fault.code == UNAVAILABLE && !self.stop.has_begun() => sleep_until(next).await,
                // If the report has failed, the task counts as failed after a while.
                _ => return,
            }
        }
    }

    /// Moves up to `most` messages, with the rights that the caller has now.
    async fn step(&self, most: usize) -> Result<usize> {
        let caller = self.broker.renew(self.session.caller()).await?;
        let session = self
            .session
            .clone()
            .with_caller(caller.ok_or_else(|| ACCESS_DENIED.says("The key was deleted, or has expired."))?);
        let consumer = session.consumer(&self.source.name)?;
        Ok(consumer
            .redrive(Redrive {
                to: self.destination.clone(),
                before: Some(self.ends.clone()),
                since_ms: self.since_ms,
                ..Redrive::up_to(most)
            })
            .await?)
    }

    /// Fails if more messages wait in the source than have arrived since the start. Some of them cannot go back then.
    async fn check_none_stays(&self) -> Result<()> {
        let backlog = self.session.backlog(&self.source.name, None).await?;
        let now = ends_of(&self.session, &self.source.name).await?;
        let arrived = now
            .iter()
            .zip(&self.ends)
            .map(|(now, then)| now.get().saturating_sub(then.get()))
            .fold(0, u64::saturating_add);
        // In a FIFO queue, messages also wait behind a leased one.
        if backlog.leased == 0 && backlog.visible > arrived {
            return Err(NO_ORIGIN.says("Some messages cannot go back to their queues."));
        }
        Ok(())
    }

    /// Stores the progress, and returns the status that the task has then. `step` is `None` if it must be repeated.
    async fn report(&self, moved: u64, step: Option<Result<usize>>) -> Result<Status> {
        let now_ms = self.broker.unix_ms();
        let report = |tasks: &mut Vec<Task>| {
            let task = tasks.iter_mut().find(|task| task.id == self.task.id);
            let task = task.ok_or_else(|| NO_RESOURCE.says("Task does not exist."))?;
            (task.moved, task.reported_ms) = (moved, now_ms);
            match (task.status, &step) {
                (Status::Cancelling, _) => task.status = Status::Cancelled,
                (Status::Running, Some(Ok(0))) => task.status = Status::Completed,
                (Status::Running, Some(Err(fault))) => task.fail(fault.code.query),
                (Status::Running, _) if self.stop.has_begun() => task.fail(STOPPED),
                _ => {}
            }
            Ok(task.status)
        };
        tasks::update(&self.session, &self.source, now_ms, report).await
    }
}

/// Returns the end of each partition of a queue, or `Offset::MAX` if it is not known.
pub(super) async fn ends_of(session: &Session, queue: &str) -> Result<Vec<Offset>> {
    let partitions = session.describe(queue, None, None).await?.partitions;
    let ends = partitions
        .iter()
        .map(|one| one.stats.as_ref().and_then(|stats| stats.high_watermark).unwrap_or(Offset::MAX));
    Ok(ends.collect())
}
