"""Locks, elections, queues and topics through "latchkey agent". Start with Agent."""

from ._agent import Agent
from ._errors import Discard, Full, Gap, Held, LatchkeyError, Lost, Refused, Retry, Unavailable, Uncertain
from ._hold import Delivery, Hold, Message

__all__ = [
    "Agent", "Delivery", "Hold", "Message",
    "LatchkeyError", "Full", "Gap", "Held", "Lost", "Refused", "Unavailable", "Uncertain",
    "Discard", "Retry",
]
