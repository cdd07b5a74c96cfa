"""functools.cached_property without the lock that it has before Python 3.12, which a forked child could inherit."""

from __future__ import annotations

from typing import Any, Callable, Generic, TypeVar

T = TypeVar("T")


class cached(Generic[T]):
    def __init__(self, compute: Callable[[Any], T]) -> None:
        self._compute = compute
        self.__doc__ = compute.__doc__

    def __get__(self, instance: object, owner: type | None = None) -> T:
        value: T = self if instance is None else vars(instance).setdefault(self._compute.__name__, self._compute(instance))
        return value
