"""Runs the signer's jobs inside the simulator, which has no child processes."""

import asyncio

from gslb.control.dns.dnssec.jobs import OpenZones, SigningJob

JOB_S = 0.02  # so that queries and other events can come between a change and its signatures


class InlineSigner:
    """Has the interface of SignerProcess."""

    def __init__(self, *_: float) -> None:
        self._open_zones: OpenZones = {}

    async def run[T](self, job: SigningJob[T]) -> T:
        await asyncio.sleep(JOB_S)
        return job.run(self._open_zones)

    async def close(self) -> None:
        self._open_zones.clear()
