"""What a caller of Agent holds."""

from __future__ import annotations

import functools
import threading
import weakref
from types import TracebackType
from typing import TYPE_CHECKING, Callable, TypeVar

from ._cached import cached
from ._claim import Claim
from ._errors import LatchkeyError, Lost, Refused
from ._grant import Grant
from ._inbox import Inbox, log, run

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

B = TypeVar("B", bound="Block")


class Holding:
    """Something that is held."""

    _grant: Grant
    _inbox: type[Inbox]  # decides how a request about the hold waits

    def check(self) -> None:
        """Raises Lost unless it is still held. Call it before each side effect, without await.

        After the process was paused, it blocks for at most 2 s, until the hold is confirmed or lost.
        """
        self._grant.check()


class ThreadHolding(Holding):
    """A view of a grant from threads."""

    _inbox = Inbox

    @cached
    def lost(self) -> threading.Event:
        """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
        return self._event(self._grant.is_over)

    @cached
    def stopping(self) -> threading.Event:
        """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""
        return self._event(self._grant.is_stopping)

    def _event(self, condition: Callable[[], bool]) -> threading.Event:
        event = threading.Event()
        self._grant.observe(lambda: event.set() if condition() and not event.is_set() else None)
        return event


class Block(ThreadHolding):
    """A hold that has at most one with block, and leaving that releases it.

    Call the Agent for each block. Entering a hold a second time raises Refused, or Lost if it has ended.
    """

    def __init__(self, claim: Claim) -> None:
        self._claim = claim
        self._grant = claim.grant
        self._entry = threading.Lock()  # taken by the first with block, and never released
        self._exit = threading.Lock()  # the same for the first release
        weakref.finalize(self, _report_dropped, self._grant).atexit = False

    def release(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold ended early. A second call does nothing."""
        try:
            if self._exit.acquire(blocking=False) and not self._grant.is_inherited():
                self._grant.release()
                run(self._grant.released())
        except BaseException:
            self._claim.withdraw()
            raise

    def __enter__(self: B) -> B:
        if not self._entry.acquire(blocking=False):  # it must not release, even after a loss: the first block may still run
            self.check()
            raise Refused(f"{self._grant.what} is already in a with block, and a Hold can be entered only once; "
                          "call agent.lock or agent.lead for each block")
        try:
            self.check()
            self._claim.enter()
            return self
        except BaseException:
            self.release()
            raise

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            self._grant.note_exit(error)
            self.release()
        except LatchkeyError as failure:
            report_release(failure, error)
        except BaseException:
            self._claim.withdraw()
            raise


class Hold(Block):
    """A lock or leadership. It has at most one with block, and leaving that releases it."""

    def __init__(self, claim: Claim) -> None:
        super().__init__(claim)
        self.token: int = claim.grant.token
        """The fencing token, which is larger than that of every earlier holder that excludes this one."""


class Permit(Block):
    """Permits of a semaphore. It is a Hold without a token."""


def acquiring(new_claim: Callable[P, Claim], kind: Callable[[Claim], B]) -> Callable[P, B]:
    """Returns the method of Agent for a claim, which returns once that is held."""

    @functools.wraps(new_claim)
    def acquire(*args: P.args, **kwargs: P.kwargs) -> B:
        claim = new_claim(*args, **kwargs)
        claim.check_reentry()
        try:
            run(claim.acquire())
            return kind(claim)
        except BaseException:
            claim.withdraw()
            raise

    return acquire


def report_release(failure: LatchkeyError, error: BaseException | None) -> None:
    """Raises the failure of a block's release, unless the block has its own exception."""
    if error is None:
        raise failure
    if not isinstance(error, Lost):
        log.warning("latchkey: %s", failure)


def _report_dropped(grant: Grant) -> None:
    """Does not release the hold, because a program may rely on it without a reference."""
    if not grant.is_inherited() and not grant.is_over():
        log.warning("latchkey: %s was dropped without a release, and stays held until this process exits; "
                    "use a with block, and with asyncio use AsyncAgent", grant.what)
