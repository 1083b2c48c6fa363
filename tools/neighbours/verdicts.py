"""Counts checks. A failed one ends nothing else, so one run shows all faults."""

import concurrent.futures
import contextlib
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator

from rig import Failure


class Verdicts:
    """The checks of one run. Any thread may add to them."""

    def __init__(self) -> None:
        self.passed, self.failed = list[str](), list[str]()

    def add(self, what: str, faults: list[str]) -> None:
        """Counts a check, which has passed if there are no `faults`."""
        (self.failed if faults else self.passed).append(what)
        if faults:
            lines = [f"FAILED: {what}", *faults[:5], *([f"and {len(faults) - 5} more"] if len(faults) > 5 else [])]
            say("\n    ".join(lines))
        else:
            say(f"ok: {what}")

    @contextlib.contextmanager
    def check(self, what: str) -> Iterator[None]:
        """Counts a block as a check, which fails if it raises `Failure`."""
        try:
            yield
        except Failure as failure:
            self.add(what, [str(failure)])
        else:
            self.add(what, [])

    def guard(self, what: str, work: Callable[[], object]) -> None:
        """Counts a failure if `work` does not reach its end."""
        try:
            work()
        except Exception as error:  # noqa: BLE001
            self.add(f"{what} runs to its end", [str(error) if isinstance(error, Failure) else traceback.format_exc()])

    def summary(self) -> str:
        return f"{len(self.passed)} passed, {len(self.failed)} failed"


def say(text: str) -> None:
    """Prints in one write, so that the lines of threads do not mix."""
    print(text + "\n", end="", flush=True)


def side_by_side[Item](work: Callable[[Item], object], items: Iterable[Item]) -> None:
    """Does `work` for all items at once, and then raises the first exception. Unlike a pool, it does not delay Ctrl-C."""

    def run(item: Item, outcome: concurrent.futures.Future[object]) -> None:
        try:
            outcome.set_result(work(item))
        except Exception as error:  # noqa: BLE001
            outcome.set_exception(error)

    outcomes = list[concurrent.futures.Future[object]]()
    for item in items:
        outcomes.append(concurrent.futures.Future())
        threading.Thread(target=run, args=(item, outcomes[-1]), daemon=True).start()
    concurrent.futures.wait(outcomes)
    for outcome in outcomes:
        outcome.result()
