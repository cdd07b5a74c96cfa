"""What a handler or a subscriber receives."""

from __future__ import annotations

import datetime
from typing import Any

from ._cached import cached
from ._errors import Discard
from ._info import parse_data, parse_time, parse_value


class Item:
    """A job or message."""

    def __init__(self, fields: dict[str, Any]) -> None:
        self.id: str = fields["id"]
        """The job's id or the message's offset."""
        self.uid: str = fields["uid"]
        """Names this job or message and no other, in every delivery. Use it as an idempotency key."""
        self.key: str | None = fields.get("key") or fields.get("group")
        """The message's key or the job's group. It is not the job's unique key."""
        self.tenant: str | None = fields.get("tenant")
        """Whose job it is. A message has none."""
        self.headers: dict[str, str] = fields.get("headers", {})
        self.data: bytes = parse_data(fields)
        self._time: str = fields["time"]

    @cached
    def value(self) -> Any:
        """The data, decoded as JSON. It raises Discard if they are not JSON."""
        try:
            return parse_value(self.data)
        except ValueError as error:
            raise Discard(f"the data of {self.id} are not JSON: {error}") from error

    @property
    def time(self) -> datetime.datetime:
        """When it was enqueued or published."""
        return parse_time(self._time)


class Message(Item):
    """A message of a subscription."""

    def __init__(self, fields: dict[str, Any], subscribed: str, position: str) -> None:
        super().__init__(fields)
        self.topic: str = fields.get("topic", subscribed)
        """The topic that it was published to."""
        self.position = position
        """A subscription with after=position continues behind this message."""
