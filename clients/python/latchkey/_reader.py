"""Iterating over a source that is written once, as a coroutine."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Callable, Generator, Protocol, TypeVar

from ._inbox import Flag, Inbox, Stopped, run
from ._process import current_process

if TYPE_CHECKING:
    from typing_extensions import ParamSpec  # type checkers bring it along; typing has it since Python 3.10

    P = ParamSpec("P")

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class Reader(Protocol[T_co]):
    """One caller at a time may use it, in any process."""

    async def next(self, inbox: Inbox) -> T_co:
        """Raises Stopped at the end. A call that is canceled loses nothing."""

    def disconnect(self) -> None:
        """Ends any order that is open."""


def iterate(reader: Reader[T], stop: Flag | None) -> Generator[T, None, None]:
    try:
        inbox = Inbox(stop)
        process = current_process()
        while True:
            if process is not current_process():  # the inbox's lock may be taken
                inbox = Inbox(stop)
                process = current_process()
            yield run(reader.next(inbox))
    except Stopped:
        return
    finally:
        reader.disconnect()


def iterating(new_reader: Callable[P, Reader[T]]) -> Callable[P, Generator[T, None, None]]:
    """Returns the method of Agent for a reader. It checks its arguments at the call."""

    @functools.wraps(new_reader)
    def generator(*args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return iterate(new_reader(*args, **kwargs), None)

    return generator
