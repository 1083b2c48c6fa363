"""What a worker does while nothing is killed: it renews, retries, rejects, and stops cleanly."""

from rig import require, wait_until
from stage import Stage
from verdicts import Verdicts

LEASE_MS = 3000


def outcomes(stage: Stage, verdicts: Verdicts) -> None:
    """The workers have idle handlers, so a lease that ends shows as a second delivery."""
    long, failing, rejected = {"id": 0, "ms": 2 * LEASE_MS + 500}, {"id": 1, "ms": 0, "fail": 2}, {"id": 2, "ms": 0, "reject": True}
    stage.call("POST", "topics", {"name": "dead"})
    stage.fill("outcomes", [dict(long), dict(failing), dict(rejected)], visibility_timeout_ms=LEASE_MS, dead_letter="dead")
    workers = [stage.worker("outcomes", url) for url in stage.urls]

    with verdicts.check(f"{stage.name}: a long job on a living worker is not delivered again"):
        wait_until("the long job is done", lambda: 0 in stage.done("outcomes"))
        wait_until("the jobs are settled", lambda: stage.total("outcomes", "lag_messages") == 0, 30)
        # A stop waits for a second run of the job.
        for worker in workers:
            worker.stop()
        require(stage.done("outcomes")[0] == [1], f"it is done once, in its first delivery: {stage.done('outcomes')}")
    with verdicts.check(f"{stage.name}: a job that fails twice is done in its third delivery"):
        require(stage.done("outcomes").get(1) == [3], f"it is done once, in that delivery: {stage.done('outcomes')}")
    with verdicts.check(f"{stage.name}: a rejected job is a dead letter"):
        dead = stage.replay("dead", stage.urls[0])
        require(dead == [rejected] and 2 not in stage.done("outcomes"), f"it is the only one, and is not done: {dead}")


def clean_stop(stage: Stage, verdicts: Verdicts) -> None:
    """No lease ends by its time here. So a job that the first worker keeps never reaches the second."""
    # The quick jobs make a worker take more than it can begin. When they are done, the slow job before them runs.
    slow, quick, later = [0], range(1, 21), range(21, 29)
    durations = [4000] * len(slow) + [0] * len(quick) + [2000] * len(later)
    stage.fill("stop", [{"id": job, "ms": ms} for job, ms in enumerate(durations)], visibility_timeout_ms=3_600_000)

    with verdicts.check(f"{stage.name}: after SIGTERM a worker finishes what runs, and gives back the rest"):
        first = stage.worker("stop", stage.urls[0], concurrency=2)
        wait_until("the quick jobs are done", lambda: set(quick) <= stage.done("stop").keys())
        require(slow[0] not in stage.done("stop"), "the slow job still runs")
        first.stop()
        require(slow[0] in stage.done("stop"), "the worker has finished the slow job")
        require(later[-1] not in stage.done("stop"), "the worker has begun nothing new")

        second = stage.worker("stop", stage.urls[1])
        wait_until("all jobs are acked", lambda: stage.total("stop", "lag_messages") == 0, 30)
        second.stop()
        expected = {job: [1] for job in range(len(durations))}
        require(stage.done("stop") == expected, f"each job is done once, in its first delivery: {stage.done('stop')}")
