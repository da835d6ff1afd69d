"""The export `detector`."""

from wit_world import exports
from wit_world.imports.tables import Table

from ..codec import to_json
from ..detector import OUTPUT, FailureDetector, assess_tables
from ..plugin import configured, describe
from . import find, freeze, rejecting, tables

_POLICY: type[FailureDetector] = find(FailureDetector)
_DESCRIPTION = to_json(describe(_POLICY)).decode()


class Detector(exports.Detector):
    """The bindings create an object for each call."""

    policy: FailureDetector

    def describe(self) -> str:
        return _DESCRIPTION

    @rejecting
    def configure(self, configuration: bytes) -> None:
        Detector.policy = configured(_POLICY, configuration)

    @rejecting
    def assess(self, input: list[Table]) -> list[Table]:
        return tables.write(assess_tables(self.policy, tables.read(input)), OUTPUT)


freeze()
