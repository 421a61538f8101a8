"""Passes bundles between nodes through Redis, under the key `gslb:CLUSTER:bundle:VERSION`.

Redis isn't trusted, and only holds a copy for a while: the nodes have their bundles on disk. These
connections are separate from those for reports, so that a large bundle never delays a report.
The claims of a Kubernetes cluster travel in the same way, under `gslb:CLUSTER:claims:DIGEST`.
"""

from __future__ import annotations

from gslb.store.redis_client import RedisEndpoint

TIMEOUT_S = 30.0  # the largest bundle at 2 Mbit/s
TTL_S = 600


class BundleStore(RedisEndpoint):
    """The bundles in one Redis. Every failure raises StoreUnavailable."""

    _key_name = "bundle"
    _ttl_s = TTL_S
    _transfer_timeout_s = TIMEOUT_S

    def __init__(self, url: str, cluster: str) -> None:
        super().__init__(url, cluster, self._transfer_timeout_s)

    async def get(self, version: str, size_max: int) -> bytes:
        """Return up to `size_max` bytes of a bundle; b"" if there is none."""

        async def read() -> bytes:
            data = await self._client.getrange(self._key(version), 0, size_max - 1)
            if not isinstance(data, bytes):
                raise TypeError("the value is not a string")
            return data

        return await self._with_timeout(read())

    async def put(self, version: str, data: bytes) -> None:
        """Store a bundle, unless another node has done so."""

        async def write() -> None:
            if await self._client.strlen(self._key(version)) != len(data):
                await self._client.set(self._key(version), data, ex=self._ttl_s)

        await self._with_timeout(write())

    async def remove(self, version: str) -> None:
        """Delete a value that isn't the bundle, so that another node stores the real one."""
        await self._with_timeout(self._client.delete(self._key(version)))

    def _key(self, version: str) -> str:
        return f"{self._prefix}:{self._key_name}:{version}"


class ClaimStore(BundleStore):
    """The encoded claims in one Redis. They may change every second, so they expire soon."""

    _key_name = "claims"
    _ttl_s = 20
    _transfer_timeout_s = 5.0
