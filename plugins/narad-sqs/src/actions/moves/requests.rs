//! `StartMessageMoveTask`, `ListMessageMoveTasks` and `CancelMessageMoveTask`.

use base64::{Engine, engine::general_purpose::STANDARD};
use narad_broker::BrokerError;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{
    run::{Run, ends_of},
    tasks::{self, KEPT, Status, Task},
};
use crate::{
    actions::Context,
    fault::{BAD_VALUE, NO_QUEUE, NO_RESOURCE, Result, required, within},
    message::Id,
    queue::{Queue, name_in_arn},
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Request {
    source_arn: Option<String>,
    destination_arn: Option<String>,
    max_number_of_messages_per_second: Option<i64>,
    max_results: Option<i64>,
    task_handle: Option<String>,
}

/// What the handle of a task holds, as JSON in base64.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TaskHandle {
    task_id: String,
    source_arn: String,
}

fn handle_of(task: &Task) -> String {
    STANDARD.encode(json!({ "taskId": task.id, "sourceArn": task.source_arn }).to_string())
}

/// Returns the queue that the ARN in the parameter `name` names.
async fn queue_of(context: &Context<'_>, name: &str, arn: &str) -> Result<Queue> {
    let queue = name_in_arn(arn).ok_or_else(|| {
        BAD_VALUE.says(format!("You must use this format to specify the {name}: arn:<partition>:<service>:<region>:<account-id>:<resource-id>"))
    })?;
    context.queue_named(queue).await.map_err(|fault| match fault.code {
        NO_QUEUE => NO_RESOURCE
            .says(format!("The resource that you specified for the {name} parameter doesn't exist.")),
        _ => fault,
    })
}

pub(crate) async fn start(context: &Context<'_>, request: Request) -> Result<Value> {
    let (session, source_arn) = (&context.session, required("SourceArn", request.source_arn)?);
    let source = queue_of(context, "SourceArn", &source_arn).await?;
    let per_second =
        within("MaxNumberOfMessagesPerSecond", request.max_number_of_messages_per_second, 1, 500)?;
    session.consumer(source.name())?;
    if session.dead_letter_senders(source.name()).await?.is_empty() {
        return Err(BAD_VALUE.says("Source queue must be configured as a Dead Letter Queue."));
    }
    let (destination_arn, mut destination) = (request.destination_arn.filter(|arn| !arn.is_empty()), None);
    if let Some(arn) = &destination_arn {
        let queue = queue_of(context, "DestinationArn", arn).await?;
        session.producer(queue.name())?;
        if queue.is_fifo() != source.is_fifo() || queue.name() == source.name() {
            return Err(
                BAD_VALUE.says("The destination must be another queue of the same type as the source.")
            );
        }
        destination = Some(queue.name().to_owned());
    }
    let now_ms = context.state.broker.unix_ms();
    let since_ms = source.expired_before_ms(now_ms);
    let to_move = session.backlog(source.name(), since_ms).await?.visible;
    let ends = ends_of(session, source.name()).await?;
    let task = Task {
        id: Id::random().text(),
        status: Status::Running,
        source_arn,
        destination_arn,
        per_second,
        moved: 0,
        to_move,
        failure: None,
        started_ms: now_ms,
        reported_ms: now_ms,
    };
    let (state, handle) = (context.state, handle_of(&task));
    let (broker, session, stop) = (state.broker.clone(), session.clone(), state.stop.clone());
    let run = Run { broker, session, stop, source: source.topic, destination, ends, since_ms, task };
    let (answer, stored) = oneshot::channel();
    {
        let mut moves = state.moves.lock();
        while moves.try_join_next().is_some() {}
        moves.spawn(store_and_run(run, answer));
    }
    stored.await.map_err(|_| BrokerError::Stopped)??;
    Ok(json!({ "TaskHandle": handle }))
}

/// Stores a new task, answers, and runs the task. A stored task must run even if its client has left.
async fn store_and_run(run: Run, answer: oneshot::Sender<Result<()>>) {
    let add = |tasks: &mut Vec<Task>| {
        if tasks.iter().any(Task::is_active) {
            return Err(BAD_VALUE.says(
                "There is already a task running. Only one active task is allowed for a source queue arn at a given time.",
            ));
        }
        tasks.insert(0, run.task.clone());
        Ok(())
    };
    let stored = tasks::update(&run.session, &run.source, run.task.started_ms, add).await;
    let is_stored = stored.is_ok();
    _ = answer.send(stored);
    if is_stored {
        run.run().await;
    }
}

pub(crate) async fn list(context: &Context<'_>, request: Request) -> Result<Value> {
    let source = queue_of(context, "SourceArn", &required("SourceArn", request.source_arn)?).await?;
    let most = within("MaxResults", request.max_results, 1, KEPT as u32)?.unwrap_or(1);
    let tasks = tasks::read(&source.topic, context.state.broker.unix_ms());
    let results = tasks.iter().take(most as usize).map(|task| {
        json!({
            "TaskHandle": (task.status == Status::Running).then(|| handle_of(task)),
            "Status": task.status,
            "SourceArn": task.source_arn,
            "DestinationArn": task.destination_arn,
            "MaxNumberOfMessagesPerSecond": task.per_second,
            "ApproximateNumberOfMessagesMoved": task.moved,
            "ApproximateNumberOfMessagesToMove": task.to_move,
            "FailureReason": task.failure,
            "StartedTimestamp": task.started_ms,
        })
    });
    Ok(json!({ "Results": Value::from_iter(results) }))
}

pub(crate) async fn cancel(context: &Context<'_>, request: Request) -> Result<Value> {
    let handle = STANDARD.decode(required("TaskHandle", request.task_handle)?).ok();
    let handle: Option<TaskHandle> = handle.and_then(|json| serde_json::from_slice(&json).ok());
    let handle = handle.ok_or_else(|| BAD_VALUE.says("Value for parameter TaskHandle is invalid."))?;
    let source = queue_of(context, "SourceArn", &handle.source_arn).await?;
    let cancel = |tasks: &mut Vec<Task>| {
        let task = tasks.iter_mut().find(|task| task.id == handle.task_id && task.is_active());
        let task = task.ok_or_else(|| NO_RESOURCE.says("Task does not exist."))?;
        task.status = Status::Cancelling;
        Ok(task.moved)
    };
    let moved =
        tasks::update(&context.session, &source.topic, context.state.broker.unix_ms(), cancel).await?;
    Ok(json!({ "ApproximateNumberOfMessagesMoved": moved }))
}
