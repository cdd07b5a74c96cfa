"""Rate limits."""

from __future__ import annotations

import numbers

from ._base import BaseAgent
from ._exchange import read, wait_for
from ._requests import Params, integer, order, required


async def limit(self: BaseAgent, name: str, key: str, rate: float, burst: int, *, n: int = 1, wait: float | None = None) -> None:
    """Takes n permits from the bucket of key, which gains rate permits a second and holds at most burst.

    It waits for them through any outage. After wait it raises Limited; 0 only asks. For a single bucket, pass "" as key.
    """
    if not isinstance(rate, numbers.Real) or isinstance(rate, bool):
        raise TypeError(f"rate={rate!r} must be a number of permits a second")
    params: Params = {
        "key": required("key", key) or None,
        "rate": str(float(rate)).removesuffix(".0"),
        "burst": integer("burst", burst),
        "n": integer("n", n),
    }
    what = f"rate limit {name!r}"
    if wait == 0:  # a second copy only wastes permits
        await read(self, what, order("rate", name, {**params, "wait": "0s"}))
    else:
        await wait_for(self, what, "rate", name, params, wait)
