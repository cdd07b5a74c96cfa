"""The tenants of a queue."""

from __future__ import annotations

import dataclasses
import datetime
from typing import Any

from ._base import BaseAgent
from ._exchange import read, write_once
from ._info import parse_time
from ._requests import order, required

EACH_TENANT: Any = ...  # not None, so that a missing name does not change the limits of all tenants


@dataclasses.dataclass(frozen=True)
class TenantLimits:
    """The arguments of set_tenant_limits. 0 is no limit."""

    running: int = 0
    per_second: float = 0
    burst: int = 0


@dataclasses.dataclass(frozen=True)
class TenantInfo:
    """A tenant as Agent.tenants finds it. ready, delayed and running count its jobs."""

    name: str
    ready: int
    delayed: int
    running: int
    oldest: datetime.datetime | None
    """Since when its oldest ready job has waited."""
    limits: TenantLimits
    own_limits: bool
    """Whether limits are the tenant's own, and not those of the queue."""
    paused: bool


async def set_tenant_limits(
    self: BaseAgent, queue: str, *, running: int = 0, per_second: float = 0, burst: int = 0, tenant: str = EACH_TENANT,
) -> None:
    """Replaces the limits of each tenant of a queue, which hold for all workers together. 0 is no limit.

    running limits a tenant's jobs at once, and per_second the attempts that begin. burst of those may begin at once.
    With tenant, that tenant gets limits of its own, which replace all those of the queue. After Uncertain, call it again.
    """
    named = None if tenant is EACH_TENANT else required("tenant", tenant)
    fields = order("limit", queue, {"tenant": named, "running": running, "rate": str(per_second), "burst": burst})
    await write_once(self, f"limit the tenants of {queue!r}", fields)


async def reset_tenant_limits(self: BaseAgent, queue: str, tenant: str) -> None:
    """Removes a tenant's own limits, so that those of the queue apply."""
    fields = order("limit", queue, {"tenant": required("tenant", tenant), "reset": "true"})
    await write_once(self, f"reset the limits of a tenant of {queue!r}", fields)


async def pause_tenant(self: BaseAgent, queue: str, tenant: str) -> None:
    """Keeps a tenant's jobs from starting, until resume_tenant."""
    await write_once(self, f"pause a tenant of {queue!r}", order("pause", queue, {"tenant": required("tenant", tenant)}))


async def resume_tenant(self: BaseAgent, queue: str, tenant: str) -> None:
    """Ends a tenant's pause."""
    await write_once(self, f"resume a tenant of {queue!r}", order("resume", queue, {"tenant": required("tenant", tenant)}))


async def tenants(self: BaseAgent, queue: str) -> list[TenantInfo]:
    """Returns the tenants that have jobs, limits of their own, or a pause."""
    response = await read(self, f"list the tenants of {queue!r}", order("tenants", queue, {}))
    return [_parse_tenant(fields) for fields in response["tenants"]]


def _parse_tenant(fields: dict[str, Any]) -> TenantInfo:
    limits = fields["limits"]
    return TenantInfo(
        name=fields["name"],
        ready=fields["ready"],
        delayed=fields["delayed"],
        running=fields["running"],
        oldest=parse_time(fields["oldest"]) if "oldest" in fields else None,
        limits=TenantLimits(running=limits["running"], per_second=limits["rate"], burst=limits["burst"]),
        own_limits=fields["own_limits"],
        paused=fields["paused"],
    )
