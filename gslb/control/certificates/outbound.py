"""Watches the files with which a node connects to alert receivers, webhooks, ACME and Redis.

Such a connection may be rare. So the files are read in advance: a broken one is then reported before
it is needed, and there is a working version to fall back to.
"""

from gslb.config.schema.config import Config
from gslb.http.tls.outbound import OutboundFiles, outbound_files
from gslb.model import Plan
from gslb.model.redis_url import parse_redis_url


class OutboundWatcher:
    """Keeps the contents of these files up to date.

    Attributes:
        files: The files of each service that has any.
        errors: Why files couldn't be used at the last `refresh`.
    """

    def __init__(self) -> None:
        self.files: tuple[OutboundFiles, ...] = ()
        self.errors: tuple[str, ...] = ()

    def configure(self, config: Config, plan: Plan) -> None:
        """Find the files that this node uses."""
        authorities = [receiver.ca for receiver in config.alerts.receivers.values()]
        urls: list[str | None] = [*config.state.redis]
        if plan.balancer is None:
            authorities.append(config.acme.ca)
        else:
            pools = plan.balancer.pools.values()
            authorities += [pool.scaling.driver.ca for pool in pools if pool.scaling is not None]
            urls.append(config.state.sessions_redis)
            urls.append(config.balancers[plan.balancer.region].limits_redis)

        files = [outbound_files(ca, None, None) for ca in authorities if ca]
        options = (parse_redis_url(url).tls for url in urls if url)
        files += [outbound_files(tls.ca, tls.certificate, tls.key) for tls in options if tls]
        self.files = tuple(dict.fromkeys(files))
        if not files:
            self.errors = ()

    def refresh(self) -> None:
        """Read the files that have changed. This blocks."""
        errors = (error for files in self.files for error in files.refresh())
        self.errors = tuple(f"{error} ({error.remedy})" for error in errors)
