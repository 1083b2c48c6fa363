"""The rule that tells a steady rise from a warm-up, a step, a saw-tooth and noise."""

import itertools
from collections.abc import Callable, Sequence

QUARTERS = 4


def floors(samples: Sequence[float]) -> list[float]:
    """Returns the lowest value of each quarter, except the first, which is the warm-up."""
    ends = [len(samples) * quarter // QUARTERS for quarter in range(1, QUARTERS + 1)]
    return [min(samples[begin:end]) for begin, end in itertools.pairwise(ends)]


def rises_steadily(samples: Sequence[float], slack: float) -> bool:
    """Returns true if each floor is more than `slack` above the one before.

    Peaks and saw-teeth leave the floors level, and a single step lifts only one. Something bounded that is still filling
    passes if it has at most twice the slack. A longer run has the same slack, so it finds slower leaks.
    """
    return all(later - earlier > slack for earlier, later in itertools.pairwise(floors(samples)))


def misjudged_examples() -> list[str]:
    """Tests the rule. Returns the examples that it gets wrong."""
    leaks: dict[str, Callable[[int], float]] = {
        "a line": lambda time: time / 2,
        "stairs": lambda time: time // 20 * 12,
        "a line below a saw-tooth": lambda time: time + time % 10 * 50,
        "a line after a peak at the start": lambda time: 500 if time < 10 else time,
    }
    sound: dict[str, Callable[[int], float]] = {
        "a constant": lambda _: 7,
        "a fall": lambda time: 100 - time,
        "a warm-up": lambda time: min(time, 50) * 100,
        "an early step": lambda time: 1000 * (time > 40),
        "a late step": lambda time: 1000 * (time > 60),
        "a saw-tooth": lambda time: time % 20 * 100,
        "peaks that grow": lambda time: time * 100 * (time % 7 == 0),
        "a small cache that fills slowly": lambda time: time / 5,
    }
    examples = leaks | sound
    return [name for name, value in examples.items() if rises_steadily([value(time) for time in range(100)], 10) != (name in leaks)]
