"""Gates and double barriers."""

from __future__ import annotations

from ._base import BaseAgent
from ._claim import Claim
from ._exchange import wait_for
from ._grant import Grant
from ._hold import Hold, Holding
from ._requests import identifier, integer
from ._verdict import LEAVE, failure
from ._window import Notice


async def wait_gate(self: BaseAgent, name: str, *, wait: float | None = None) -> None:
    """Returns once the gate is open, through any outage. After wait it raises Held; 0 looks once."""
    await wait_for(self, f"gate {name!r}", "gate", name, {}, wait)


def barrier(
    self: BaseAgent, name: str, parties: int, *, member: str | None = None, wait: float | None = None, ttl: float | None = None,
) -> Claim:
    """Begins a with block when all parties have entered, and ends it when all have left. After wait it raises Held.

    An exception, a release or a loss breaks the barrier, and the other parties get Broken. member names this party.
    """
    params = {"parties": integer("parties", parties), "member": identifier("member", member)}
    return _PartyClaim(self, "barrier", "enter", name, wait, ttl, params)


class _PartyGrant(Grant):
    arrival: Notice

    def _hold(self, notice: Notice) -> None:
        self.arrival = notice["arrival"]
        super()._hold(notice)

    def note_exit(self, error: BaseException | None) -> None:
        self._parting = LEAVE if error is None else failure(repr(error))


class _PartyClaim(Claim):
    _grant_type = _PartyGrant


class BaseParty(Holding):
    _grant: _PartyGrant

    @property
    def index(self) -> int:
        """This party's position in members."""
        return int(self._grant.arrival["index"])

    @property
    def parties(self) -> int:
        return int(self._grant.arrival["parties"])

    @property
    def members(self) -> list[str]:
        """The names of all parties, in the same order for each."""
        return list(self._grant.arrival["members"])


class Party(BaseParty, Hold):
    """A party of a barrier that all have entered."""
