"""The export `planner`."""

from wit_world import exports
from wit_world.imports.tables import Table

from ..codec import to_json
from ..plugin import configured, describe
from ..rebalancer import Draft, Rebalancer
from ..rebalancer.model import OUTPUT
from . import find, freeze, rejecting, tables

_POLICY: type[Rebalancer] = find(Rebalancer)
_DESCRIPTION = to_json(describe(_POLICY)).decode()


class Planner(exports.Planner):
    """The bindings create an object for each call."""

    policy: Rebalancer

    def describe(self) -> str:
        return _DESCRIPTION

    @rejecting
    def configure(self, configuration: bytes) -> None:
        Planner.policy = configured(_POLICY, configuration)

    @rejecting
    def plan(self, input: list[Table]) -> list[Table]:
        return tables.write(self.policy.plan(Draft(tables.read(input))).tables, OUTPUT)


freeze()
