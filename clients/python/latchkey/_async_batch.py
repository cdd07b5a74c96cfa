"""Filling a batch with asyncio."""

from ._async_hold import AsyncBlockHold
from ._batch import BaseBatch, BaseJobBatch, add, add_all


class AsyncBatch(BaseBatch, AsyncBlockHold):
    """A batch inside its async with block. The seal waits for all adds, and an error that is not awaited prevents it."""

    add = add
    add_all = add_all


class AsyncJobBatch(BaseJobBatch):
    """The batch of a running job. The job's completion waits for all adds, and an error that is not awaited prevents it."""

    add = add
    add_all = add_all
