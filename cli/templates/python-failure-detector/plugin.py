"""A failure detector: it decides which silent sessions are suspect."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated

from folkmoot_sdk import Bounds
from folkmoot_sdk.detector import FailureDetector, Observer, Subject, Verdict


@dataclass
class Share(FailureDetector, name="my-plugin", version="0.1.0"):
    """Suspects sessions that have been silent for a share of their timeout."""

    # The fields are the configuration.
    percent: Annotated[int, Bounds(1, 100)] = 50

    def assess(self, subjects: list[Subject], observer: Observer) -> Iterator[Verdict]:
        for subject in subjects:
            yield Verdict(
                subject,
                suspect=subject.silent_ms * 100 >= subject.timeout_ms * self.percent,
                suspicion=subject.silent_ms / subject.timeout_ms,
                why=f"silent for {subject.silent_ms} ms",
            )
