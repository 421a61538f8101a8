"""``gslb init``: asks about a new cluster, writes its files, and prints the next steps."""

import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Any

import click

from gslb.admin.access_file import ACCESS_FILE
from gslb.cli.answers import show
from gslb.cli.layout import echo, verbatim
from gslb.cli.options import DIRECTORY, exit_on_signals, json_option, together
from gslb.config.files.deploy_keys import PRIVATE_FILE
from gslb.config.schema.config import Config
from gslb.config.validate.notes import alert_notes, notes
from gslb.errors import GslbError
from gslb.model import Record, Spillover
from gslb.model.regions import is_private
from gslb.tools.delegation.parent_records import delegation_records, parent_zone, zone_file
from gslb.tools.init import folder, redis_files
from gslb.tools.init.host_folders import CONFIG, HOSTS, SECRETS
from gslb.tools.init.layout import (
    UNKNOWN,
    ClusterLayout,
    Host,
    NewRegion,
    Site,
    limit_for_concurrency,
    parse_acme_directory,
    parse_addresses,
    parse_domain,
    parse_email,
    parse_health_path,
    parse_receiver,
    parse_servers,
    parse_site,
    parse_targets,
)
from gslb.tools.init.yaml_files import ADMIN_PORT, SPILLOVER_MEANINGS

LETS_ENCRYPT_TERMS = "the terms of Let's Encrypt (https://letsencrypt.org/repository/)"


@dataclass(frozen=True, slots=True)
class HostInstructions:
    """The ports to open on one host."""

    name: str
    addresses: Sequence[str]
    public_ports: Sequence[str]
    cluster_ports: Sequence[str]
    operator_ports: Sequence[str]


@dataclass(frozen=True, slots=True)
class InitSummary:
    """The result of ``gslb init``. With ``--json``, its fields are the keys of the output.

    Attributes:
        regions: The location of each region.
        parent: The zone that gets the ``records``, or "" for the registrar.
        notes: What may not be intended, or remains to be done.
    """

    directory: str
    domain: str
    services: Sequence[str]
    regions: dict[str, str]
    hosts: Sequence[HostInstructions]
    parent: str
    records: Sequence[Record]
    notes: Sequence[str]


@dataclass(frozen=True, slots=True)
class HostOptions:
    """The values of the `host_options`."""

    edges: Sequence[str]
    regions: Sequence[tuple[str, str, str]]
    balancers: Sequence[tuple[str, str]]
    further_hosts: Sequence[tuple[str, str]]
    shared_addresses: Sequence[tuple[str, str]]

    @property
    def is_empty(self) -> bool:
        return not any(astuple(self))


host_options = together(
    click.option(
        "--edge",
        "edges",
        multiple=True,
        metavar="ADDRESS",
        help="The public address of an edge: IPv4, IPv6, or both with a comma; repeatable.",
    ),
    click.option(
        "--region",
        "regions",
        multiple=True,
        nargs=3,
        metavar="CITY ADDRESS SERVERS",
        help="A region: its city, the public address of its host, and its servers, such as "
        "10.0.0.1:8000,10.0.0.2:8000; repeatable.",
    ),
    click.option(
        "--balancer",
        "balancers",
        multiple=True,
        nargs=2,
        metavar="CITY ADDRESS",
        help="A region with an existing load balancer, by address or host name; repeatable.",
    ),
    click.option(
        "--host",
        "further_hosts",
        multiple=True,
        nargs=2,
        metavar="REGION ADDRESS",
        help="A further host of a region, with its own address; repeatable.",
    ),
    click.option(
        "--shared-address",
        "shared_addresses",
        multiple=True,
        nargs=2,
        metavar="REGION ADDRESS",
        help="The floating address of a new region's hosts, or that of a load balancer in front of "
        "them. DNS answers with it instead of theirs; repeatable.",
    ),
)


@click.command()
@click.argument("directory", type=DIRECTORY, default=".")
@click.option(
    "--domain",
    metavar="NAME",
    help="The name that clients use, such as app.example.com. You delegate it to the edges.",
)
@host_options
@click.option(
    "--health-path",
    default="/",
    show_default=True,
    metavar="PATH",
    help="The path at which a healthy server responds with 200 to 399.",
)
@click.option(
    "--concurrency",
    default=UNKNOWN,
    show_default=True,
    metavar="NUMBER",
    help="How many requests one server handles at once, such as its workers times their threads. "
    "Its max_connections is set a little higher.",
)
@click.option(
    "--spillover",
    type=click.Choice([value.value for value in Spillover]),
    default=Spillover.OUTAGE.value,
    show_default=True,
    help="When clients leave a region that passes its checks, but fails their requests or is slow. "
    "Choose always only if any region can serve any request, with the same logins and data.",
)
@click.option(
    "--alerts",
    default="",
    envvar="GSLB_ALERTS",
    metavar="URL",
    help="Where alerts go: a webhook, such as one of Slack or Teams, or an integration key of PagerDuty "
    "[default: $GSLB_ALERTS].",
)
@click.option(
    "--agree-to-terms",
    is_flag=True,
    help="Agree to the terms of service of the certificate authority.",
)
@click.option(
    "--email", default="", metavar="ADDRESS", help="A contact for the certificate authority."
)
@click.option(
    "--acme-directory",
    default="",
    metavar="URL",
    help="The certificate authority [default: Let's Encrypt].",
)
@json_option
def init(
    *,
    directory: Path,
    domain: str | None,
    health_path: str,
    concurrency: str,
    spillover: str,
    alerts: str,
    agree_to_terms: bool,
    email: str,
    acme_directory: str,
    as_json: bool,
    **host_values: Any,
) -> None:
    """Create the configuration and the secrets of a new cluster.

    Writes them into DIRECTORY [default: the current one], and prints the next steps. Never
    overwrites a file.

    Asks questions, unless --domain, --edge, --region or --balancer is given.

    CITY is like Frankfurt or "Portland, OR", and gives the region its name. For another name, write
    eu-west=Dublin. For a place that gslb doesn't know, write my-site=50.11,8.68.
    """
    folder.refuse_existing(directory)
    layout = ClusterLayout(
        domain="",
        health_path=parse_health_path(health_path),
        max_connections=limit_for_concurrency(concurrency),
        spillover=Spillover(spillover),
        email=parse_email(email),
        acme_directory=parse_acme_directory(acme_directory),
        receiver=parse_receiver(alerts),
    )
    options = HostOptions(**host_values)
    if domain is None and options.is_empty:
        _ask_questions(layout, has_agreed=agree_to_terms)
    else:
        _read_options(layout, domain, options)
        if layout.needs_certificates and not agree_to_terms:
            raise GslbError(
                f"to get certificates, you must agree to {_terms(layout)}: add --agree-to-terms"
            )
    with exit_on_signals():
        config = folder.create_cluster(directory, layout)
    summary = _summarize(directory, layout, config)
    show(summary, _print_summary, as_json=as_json)


def _read_options(layout: ClusterLayout, domain: str | None, options: HostOptions) -> None:
    given = {
        "--domain": domain,
        "--edge": options.edges,
        "--region or --balancer": options.regions or options.balancers,
    }
    if missing := [option for option, value in given.items() if not value]:
        raise click.UsageError(
            f"missing: {', '.join(missing)}. Without options, init asks for them"
        )
    layout.domain = parse_domain(domain or "")
    add_hosts(layout, options)


def add_hosts(layout: ClusterLayout, options: HostOptions) -> None:
    """Add the values of the `host_options` to a layout. Only new regions get addresses in DNS."""
    for addresses in options.edges:
        layout.add_edge(parse_addresses(addresses))
    shared: dict[str, tuple[str, ...] | None] = {}  # for each new region that has hosts
    for city, address, servers in options.regions:
        site = parse_site(city)
        host = parse_addresses(address)
        layout.add_region(NewRegion(site, host, parse_servers(servers), hosts=(host,)))
        shared[site.name] = None
    for city, targets in options.balancers:
        layout.add_region(NewRegion(parse_site(city), parse_targets(targets)))
    for name, address in options.further_hosts:
        layout.add_host(name, parse_addresses(address))

    for name, address in options.shared_addresses:
        if name not in shared:
            raise GslbError(
                f"--shared-address: no --region is named {name}. For an existing region, change "
                "`addresses` in its file"
            )
        shared[name] = (*(shared[name] or ()), *parse_addresses(address))
    for name, published in shared.items():
        layout.publish(name, published)


def _terms(layout: ClusterLayout) -> str:
    if layout.acme_directory:
        return f"the terms of the certificate authority at {layout.acme_directory}"
    return LETS_ENCRYPT_TERMS


# Questions. They go to standard error, so that the output can be JSON.


def _ask_questions(layout: ClusterLayout, *, has_agreed: bool) -> None:
    _explain("The edges will be the name servers of the name that your clients use.")
    layout.domain = _ask("Domain, such as app.example.com", parse_domain)

    _explain("\nAn edge answers DNS queries. You need two, on different hosts.")
    while _ask_for_edge(layout):
        pass
    _explain("\nA region is a site with your servers. Its host may be that of an edge.")
    while _ask_for_region(layout):
        pass

    _explain("")
    layout.health_path = _ask("Path for health checks", parse_health_path, layout.health_path)
    if layout.max_connections is None and any(one.servers for one in layout.regions.values()):
        layout.max_connections = _ask_for_limit()
    if len(layout.regions) > 1:
        layout.spillover = _ask_for_spillover(layout.spillover)
    if layout.receiver is None:
        question = "Where do alerts go? A webhook's URL, or a PagerDuty key (Enter: nowhere)"
        layout.receiver = _ask(question, parse_receiver, "")
    if layout.needs_certificates and not has_agreed:
        question = f"gslb gets certificates automatically. Do you agree to {_terms(layout)}?"
        if not click.confirm(question, err=True):
            raise GslbError("nothing was written: without your consent, there are no certificates")
        layout.email = _ask("Mail address for the authority (optional)", parse_email, layout.email)
    _explain("")


def _ask_for_limit() -> int | None:
    _explain(
        "\ngslb can protect your servers from overload, by queueing the requests that they have no "
        "room for.\nA server with 4 workers of 2 threads each handles 8 requests at once.\n"
        "If you have WebSockets, event streams or long polls, keep the default."
    )
    return _ask("How many requests does one server handle at once?", limit_for_concurrency, UNKNOWN)


def _ask_for_spillover(default: Spillover) -> Spillover:
    _explain(
        "\nA region can pass its health checks, and still fail requests or be slow. Moving its users "
        "helps only if the other regions know their logins, and can write their data. They can be moved:"
    )
    for value, meaning in SPILLOVER_MEANINGS.items():
        _explain(f"  {value:6}  {meaning}")
    _explain("If your application has one primary database, see docs/howto/leader.md.")
    choices = click.Choice([value.value for value in Spillover])
    return Spillover(
        click.prompt("When may users be moved?", default.value, type=choices, err=True)
    )


def _ask_for_edge(layout: ClusterLayout) -> bool:
    """Ask for the next edge. Return whether there was one."""

    def add(answer: str) -> bool:
        if answer:
            layout.add_edge(parse_addresses(answer))
        return bool(answer)

    question = f"Public address of edge-{len(layout.edges) + 1}"
    return _ask(f"{question} (Enter: no more)", add, "") if layout.edges else _ask(question, add)


def _ask_for_region(layout: ClusterLayout) -> bool:
    """Ask for the next region. Return whether the user has entered one."""
    question = f"City of region {len(layout.regions) + 1}"
    site: Site | None
    if layout.regions:
        site = _ask(f"{question} (Enter: no more)", lambda a: parse_site(a) if a else None, "")
    else:
        site = _ask(question, parse_site)
    if site is None:
        return False

    _explain(f"  {site.name}: {_describe_site(site)}")
    if click.confirm("  Do you want to keep an existing load balancer there?", err=True):
        region = NewRegion(site, _ask("  Its address or host name", parse_targets))
    else:
        addresses = _ask("  Public address of the host that will run gslb", parse_addresses)
        servers = _ask("  Servers, such as 10.0.0.1:8000 10.0.0.2:8000", parse_servers)
        region = NewRegion(site, addresses, servers, hosts=(addresses,))
    try:
        layout.add_region(region)
    except GslbError as error:
        _explain(f"Error: {error}")
    return True


def _ask[T](question: str, parse: Callable[[str], T], default: str | None = None) -> T:
    """Ask until ``parse`` accepts the answer."""
    while True:
        answer = click.prompt(question, default, show_default=bool(default), err=True)
        try:
            return parse(answer.strip())
        except GslbError as error:
            _explain(f"Error: {error}")


def _explain(text: str) -> None:
    echo(text, err=True)


# The result


def _describe_site(site: Site) -> str:
    return site.city or f"{site.location.latitude:g}, {site.location.longitude:g}"


def _summarize(directory: Path, layout: ClusterLayout, config: Config) -> InitSummary:
    domain = layout.domain
    nameservers = {f"{name}.{domain}": edge for name, edge in layout.nameservers.items()}
    return InitSummary(
        directory=str(directory),
        domain=domain,
        services=layout.services,
        regions={name: _describe_site(region.site) for name, region in layout.regions.items()},
        hosts=[host_instructions(host) for host in layout.hosts],
        parent=parent_zone(domain),
        records=delegation_records(domain, nameservers, int(config.zones[domain].ttl)),
        notes=[*_layout_notes(layout), *notes(config), *alert_notes(config)],
    )


def host_instructions(host: Host) -> HostInstructions:
    """Return the ports that the nodes of a host need."""
    public_ports = ["53/udp", "53/tcp"] if host.edge else []
    if host.region:
        public_ports += ["80/tcp", "443/tcp"]
    return HostInstructions(
        name=host.name,
        addresses=host.addresses,
        public_ports=public_ports,
        cluster_ports=[f"{redis_files.PORT}/tcp"] if host.edge else [],
        operator_ports=[f"{ADMIN_PORT}/tcp"] if host.edge else [],
    )


def _family(address: str) -> str:
    return "IPv6" if ":" in address else "IPv4"


def redis_notes(hosts: Sequence[Host]) -> Iterator[str]:
    """Note the hosts that have no address family in common with a Redis."""
    for host in hosts:
        families = set(map(_family, host.addresses))
        cut_off = [one.name for one in hosts if families.isdisjoint(map(_family, one.addresses))]
        if host.edge and cut_off:
            yield (
                f"the Redis of {host.edge} is reached by {_family(host.addresses[0])}: make sure that "
                f"{', '.join(cut_off)} can connect to {host.addresses[0]}"
            )


def shared_address_note(region: NewRegion) -> str:
    """Say what a region with a shared address still needs."""
    return (
        f"{region.site.name} is down until keepalived or your load balancer leads "
        f"{', '.join(region.addresses)} to its hosts"
    )


def _layout_notes(layout: ClusterLayout) -> Iterator[str]:
    domain = layout.domain
    if len(layout.edges) == 1:
        yield f"there is only one edge: while it is down, {domain} can't be resolved"
    if private := [one for edge in layout.edges.values() for one in edge if is_private(one)]:
        yield (
            f"resolvers on the Internet can't reach an edge at {', '.join(private)}. Behind NAT, "
            "give its public address; for an internal name, see docs/howto/company-network.md"
        )
    yield from redis_notes(layout.hosts)
    if not parent_zone(domain):
        yield (
            f"the edges will answer for all of {domain}. If it has other records, such as those "
            "for mail, add them before you change its name servers: see docs/howto/migration.md"
        )
    for name, region in layout.regions.items():
        if region.has_shared_address:
            yield shared_address_note(region)
        if not region.servers:
            yield (
                f"{name} is down until its load balancer serves HTTPS with a certificate for "
                f"{domain} and *.{domain}: see docs/howto/init.md"
            )


def format_ports(hosts: Sequence[HostInstructions]) -> Iterator[str]:
    """Yield a line for each host."""
    width = max(len(host.name) for host in hosts)
    for host in hosts:
        audiences = {
            "everyone": host.public_ports,
            "all hosts of the cluster": host.cluster_ports,
            "you": host.operator_ports,
        }
        rules = (f"{', '.join(ports)} for {who}" for who, ports in audiences.items() if ports)
        families = " (IPv4 and IPv6)" if len(host.addresses) > 1 else ""
        yield f"  {host.name:{width}}  {'; '.join(rules)}{families}"


def _print_summary(summary: InitSummary) -> None:
    echo(f"Created and checked the cluster for {', '.join(summary.services)}:")
    regions = ", ".join(f"{name} ({place})" for name, place in summary.regions.items())
    echo(f"  {CONFIG}/      the configuration, with the regions {regions}")
    echo(f"  {SECRETS}/     the secrets that all hosts get")
    echo(f"  {HOSTS}/       those of each host")
    echo(f"  {PRIVATE_FILE}   signs changes of the configuration: keep it safe, and off the hosts")
    echo(f"  {ACCESS_FILE}  your token for the edges")
    for note in summary.notes:
        echo(f"note: {note}")

    if summary.parent:
        echo(f"\n1. Add these records to {summary.parent}, in place of any for {summary.domain}:\n")
    else:
        echo("\n1. Enter these name servers and their addresses (glue) at your registrar:\n")
    verbatim(zone_file(summary.records))

    echo("\n2. Open these ports:\n")
    echo("\n".join(format_ports(summary.hosts)))

    echo(
        "\n3. Install gslb on each host, and redis-server on the edges (docs/tutorials/tutorial.md). Then:\n"
    )
    if summary.directory != ".":
        echo(f"  cd {shlex.quote(summary.directory)}")
    echo("  gslb hosts install")

    echo(f"\n4. Open https://{summary.domain}. To change something, edit {CONFIG}/, and run:\n")
    echo(f"  gslb apply {CONFIG}")
    echo("\nIn this folder, `gslb status` shows the cluster, and `gslb drain` empties a region.")
