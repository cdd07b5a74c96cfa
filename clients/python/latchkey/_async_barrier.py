"""A barrier's party for asyncio."""

from ._async_hold import AsyncHold
from ._barrier import BaseParty


class AsyncParty(BaseParty, AsyncHold):
    """A party of a barrier inside its async with block."""
