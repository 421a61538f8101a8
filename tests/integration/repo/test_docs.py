"""The documents say what is so: commands exist, YAML is accepted, links lead somewhere.

Commands: every line that begins with `gslb` or `make` in a ```console, ```bash or ```sh block. YAML: a ```yaml block
whose first line is a comment naming a file under `regions/` is that file whole; any other block is a part of the
configuration, wherever it fits: from the top of a file, or below a service, a balancer, a pool, an edge. A block that
is not gslb's (Kubernetes, Prometheus) names its own file in its first comment, or the tool in ```yaml NAME.
"""

import contextlib
import json
import re
import shlex
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, reduce
from operator import getitem
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner
from ruamel.yaml import YAML

from gslb.cli.main import cli
from gslb.cli.offline import explain_offline
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.table import route_tables
from gslb.config.schema.alerts import RulesSection
from gslb.config.validate.access_notes import access_notes
from gslb.config.validate.guard_notes import guard_notes
from gslb.config.validate.guards import all_ways
from tests.support.config.json_schema import schema_errors
from tests.support.repo import failover_times, features
from tests.support.repo.primary_designs import DESIGNS, apply_design

ROOT = Path(__file__).resolve().parents[3]
PAGES = sorted(
    {
        ROOT / "tests/README.md",
        ROOT / "tests/lab/README.md",
        *ROOT.glob("*.md"),
        *(ROOT / "docs").rglob("*.md"),
        *(ROOT / "gslb").rglob("*.md"),
    }
    | {*(ROOT / "data").glob("*.md"), *(ROOT / "deploy").rglob("*.md")}
)
FENCE = re.compile(r"^```(\w*)[ ]?(.*?)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SAMPLE_REGION = "eu-west"
SAMPLE_SERVICE = "www.example.com"


@dataclass(frozen=True)
class Block:
    """A fenced block: its language, what else stands there, its text, and where it is."""

    language: str
    words: str
    text: str
    where: str

    def __str__(self) -> str:
        return self.where


def blocks(*languages: str) -> list[Block]:
    all_blocks = []
    for page in PAGES:
        text = page.read_text()
        for match in FENCE.finditer(text):
            line = text.count("\n", 0, match.start()) + 2
            where = f"{page.relative_to(ROOT)}:{line}"
            all_blocks.append(Block(match[1], match[2], match[3], where))
    return [block for block in all_blocks if block.language in languages]


# Commands


def commands() -> Iterator[tuple[str, list[str]]]:
    """(where, words) of every `gslb` and `make` in the shell blocks, also behind `$`, sudo, a path, &&, | or ;."""
    for block in blocks("console", "bash", "sh"):
        prompted = "\n$ " in "\n" + block.text
        joined = block.text.replace("\\\n", " ")
        for line in joined.splitlines():
            if prompted and not line.startswith("$ "):
                continue  # what a command printed
            args = shlex.split(line.removeprefix("$ "), comments=True)
            for part in split(args):
                yield block.where, part


def split(args: list[str]) -> Iterator[list[str]]:
    part: list[str] = []
    remaining = iter([*args, "&&"])
    for word in remaining:
        if re.fullmatch(r"[12&]?>>?", word):
            next(remaining)  # the file that gets the output
        elif word in {"&&", "||", "|", ";", "&"}:
            yield from wanted(part)
            part = []
        else:
            part.append(word.removesuffix(";"))


def wanted(part: list[str]) -> Iterator[list[str]]:
    while part and (part[0] in {"sudo", "nice"} or re.fullmatch(r"[A-Z_]+=.*", part[0])):
        part = part[1:]
    if part and Path(part[0]).name in {"gslb", "make"}:
        yield [Path(part[0]).name, *part[1:]]


def understood(args: list[str]) -> None:
    """Click takes these words; the command is not run."""
    command: click.Command = cli
    context = click.Context(cli, info_name="gslb")
    while isinstance(command, click.Group) and args and not args[0].startswith("-"):
        subcommand = command.get_command(context, args[0])
        assert subcommand is not None, f"no command {args[0]!r}"
        command = subcommand
        context = click.Context(subcommand, parent=context, info_name=args[0])
        args = args[1:]
    with contextlib.suppress(click.exceptions.Exit):  # --help and --version print and end
        command.make_context(context.info_name, list(args), parent=context.parent)


GSLB = sorted({(where, shlex.join(args[1:])) for where, args in commands() if args[0] == "gslb"})
MAKE = sorted({(where, shlex.join(args[1:])) for where, args in commands() if args[0] == "make"})


@pytest.mark.parametrize(("where", "line"), GSLB, ids=[f"{where} {line}" for where, line in GSLB])
def test_a_documented_command_exists(where: str, line: str) -> None:
    try:
        understood(shlex.split(line))
    except click.UsageError as error:
        pytest.fail(f"{where}: gslb {line}: {error.format_message()}")


@pytest.mark.parametrize(("where", "line"), MAKE, ids=[f"{where} {line}" for where, line in MAKE])
def test_a_documented_target_exists(where: str, line: str) -> None:
    folder, arguments = re.fullmatch(r"(?:-C (\S+))?(.*)", line).groups(".")
    makefile = (ROOT / folder / "Makefile").read_text()
    targets = set(re.findall(r"^([a-z.-]+):", makefile, re.MULTILINE))
    named_targets = {
        word for word in shlex.split(arguments) if "=" not in word and not word.startswith("-")
    }
    assert named_targets <= targets, where


@pytest.mark.parametrize(
    "line",
    [
        "edgy",
        "edge --nam edge-1",
        "edge",
        "explain www.example.com",
        "zone clams",
        "check config extra",
        "drill x --kind y",
    ],
)
def test_a_wrong_command_would_be_noticed(line: str) -> None:
    with pytest.raises((click.UsageError, AssertionError)):
        understood(line.split())


def test_each_problem_has_a_paragraph() -> None:
    explained = re.findall(
        r"^## (\w+)$", (ROOT / "docs/reference/problems.md").read_text(), re.MULTILINE
    )
    assert sorted(explained) == sorted(RulesSection.model_fields)


@pytest.mark.parametrize("name", RulesSection.model_fields)
def test_the_section_of_a_problem_has_the_default_level_and_delay(name: str) -> None:
    page = (ROOT / "docs/reference/problems.md").read_text()
    section = page.partition(f"\n## {name}\n")[2].partition("\n## ")[0]
    stated = re.search(
        r"\*\*When it fires\.\*\* It (pages|opens a ticket) (?:at once|after (\d+) (s|minute))",
        section,
    )
    assert stated
    level = "page" if stated[1] == "pages" else "ticket"
    delay_s = int(stated[2] or 0) * (60 if stated[3] == "minute" else 1)
    rule = RulesSection.model_fields[name].default
    assert (level, delay_s) == (rule.level, rule.for_s)


def test_the_handwritten_configuration_is_a_whole_cluster(tmp_path: Path) -> None:
    """It names no GeoIP database, so this also shows that the shipped one is the default."""
    files = [block for block in YAML_BLOCKS if block.where.startswith("docs/howto/by-hand.md")]
    for block in files:
        (tmp_path / Path(named_file(block)).name).write_text(block.text)
    for name, digits in (("cluster.key", "01234567"), ("cookie.key", "89abcdef")):
        (tmp_path / name).touch(mode=0o600)
        (tmp_path / name).write_text(digits * 8)
    (tmp_path / "redis.url").touch(mode=0o600)
    (tmp_path / "redis.url").write_text("redis://:PASSWORD@10.0.0.5:6379/0")
    checked = CliRunner().invoke(cli, ["check", "--config", str(tmp_path)])
    assert checked.exit_code == 0, checked.output
    for client, region in (("81.2.69.142", "eu-west"), ("8.8.8.8", "us-east")):
        # the command would ask a running demo
        explained = explain_offline(tmp_path, "www.example.com", client)
        assert [row.name for row in explained.regions if row.selected] == [region]


def test_the_copies_of_the_failover_times_are_current() -> None:
    for file, text in failover_times.copies().items():
        assert file.read_text() == text, "run `python -m tests.support.repo.failover_times`"


@pytest.mark.parametrize(
    ("row", "source_row"),
    [
        ("CPU time of an HTTP/1.1 request", "full stack, HTTP/1.1"),
        ("Memory after a load test", "memory after the HTTP/2 load"),
    ],
)
def test_the_costs_in_the_readme_are_the_measured_ones(row: str, source_row: str) -> None:
    def figures(page: str, title: str) -> list[str]:
        line = (ROOT / page).read_text().split(f"\n| {title} ")[1].partition("\n")[0]
        return re.findall(r"\| ([\d.,]+ (?:µs|MiB))", line)

    measured = figures("docs/concepts/performance.md", source_row)
    assert len(measured) == 4
    assert figures("README.md", row) == measured


def notes_in(output: str) -> list[str]:
    """The notes of `gslb check`, except that on alerts: no example can have a real receiver."""
    return re.findall(r"^note: (?!alerts go nowhere)(.*)", output, re.MULTILINE)


def test_the_sample_gets_no_notes() -> None:
    checked = CliRunner().invoke(cli, ["check", str(ROOT / "regions")])
    assert (checked.exit_code, notes_in(checked.output)) == (0, [])


@pytest.mark.parametrize("design", [None, *DESIGNS])
def test_the_cluster_of_the_tutorial_gets_no_notes_with_any_design_for_one_primary(
    design: str | None, tmp_path: Path
) -> None:
    [init] = (line for where, line in GSLB if "/tutorial.md" in where and line.startswith("init"))
    with contextlib.chdir(tmp_path):
        created = CliRunner().invoke(cli, init)
    assert created.exit_code == 0, created.output
    if design:
        apply_design(design, tmp_path / "my-cluster")
    checked = CliRunner().invoke(cli, ["check", "--config", str(tmp_path / "my-cluster/config")])
    assert checked.exit_code == 0, checked.output
    assert "warning" not in checked.output.lower()
    assert notes_in(checked.output) == []


# The feature page


def test_each_example_of_a_feature_has_a_test() -> None:
    tested = {
        name
        for file in (ROOT / "tests").rglob("*.py")
        for name in re.findall(r'\bexample\(\s*"(.+?)"\s*\)', file.read_text())
    }
    assert tested == features.FEATURES.keys()


def test_ci_runs_the_examples_of_the_lab() -> None:
    commands = features.example("Chaos tests") + "\n" + features.example("Load tests")
    in_ci = re.findall(r'make [^"#\n]*[^"#\s]', (ROOT / ".ci/run").read_text())
    assert set(commands.splitlines()) <= set(in_ci)


def test_the_figures_of_the_feature_page_are_those_of_their_sources() -> None:
    assert len(features.AIMS) == 7
    for row in features.AIMS.values():
        page, _, anchor = row["link"].partition("#")
        source = (features.PAGE.parent / page).read_text()
        if anchor:
            source = source.split(f"# {anchor.replace('-', ' ').capitalize()}\n")[1].split("\n#")[0]
        figures = re.findall(r"\*\*(.+?)\*\*", row["text"])
        assert [figure for figure in figures if figure not in source] == [], row["name"]

    results = (ROOT / "docs/concepts/performance.md").read_text()
    times_us = re.findall(r"\| full stack, HTTP/[\d.]+ \| (\d+) µs", results)
    cores = " to ".join(f"{int(time_us) * 100_000 / 1e6:.0f}" for time_us in times_us)
    assert f"{cores} cores" in features.AIMS["100,000 requests a second"]["text"]


# Configuration


def homes() -> list[tuple[str, tuple[str, ...]]]:
    """Where a part may belong: (file, the keys above it)."""
    region = f"{SAMPLE_REGION}.yaml"
    pools = tuple(plain(ROOT / "regions" / region)["balancer"]["pools"])
    return [
        ("gslb.yaml", ()),
        (region, ()),
        ("gslb.yaml", ("services", SAMPLE_SERVICE)),
        ("gslb.yaml", ("edge",)),
        (region, ("balancer",)),
        (region, ("balancer", "pools")),
        (region, ("balancer", "pools", pools[0])),
    ]


@cache
def plain(path: Path) -> Any:
    return YAML(typ="safe", pure=True).load(path.read_text())


def merged(old: Any, new: Any) -> Any:
    """Mappings key by key; all else is replaced."""
    if isinstance(old, dict) and isinstance(new, dict):
        return {**old, **{key: merged(old.get(key), value) for key, value in new.items()}}
    return new


def problems(
    folder: Path,
    file: str,
    content: str,
    page: str | None = None,
    regions: dict[str, Any] | None = None,
) -> list[str]:
    """What the loader says of the sample with this file in it; if nothing, what the JSON Schema says,
    and the notes about access. The sample also gets the new regions of `page`.
    """
    from gslb.config.load import load
    from gslb.errors import ConfigError

    for name in ("regions", "data"):
        shutil.rmtree(folder / name, ignore_errors=True)
    shutil.copytree(ROOT / "regions", folder / "regions", ignore=shutil.ignore_patterns(".*"))
    (folder / "data").mkdir()
    (folder / "data/gslb-geo.mmdb").symlink_to(ROOT / "data/gslb-geo.mmdb")
    if file != "gslb.yaml":  # some settings of a region need this secret, such as `allow`
        secret = {"secrets": {"cookie": {"file": "new.key"}}}
        signed = merged(plain(ROOT / "regions/gslb.yaml"), secret)
        (folder / "regions/gslb.yaml").write_text(json.dumps(signed, default=str))
    (folder / "regions" / file).write_text(content)
    for name, region in (regions or {}).items():
        (folder / "regions" / name).write_text(json.dumps(region))
    for block in YAML_BLOCKS:
        other = folder / named_file(block)
        is_new_region = other.parent.name == "regions" and not other.exists()
        if is_new_region and block.where.partition(":")[0] == page:
            other.write_text(block.text)
    # the documents name them
    for name in ("cluster", "cookie", "new", "old", "acme", "certbot", "pagerduty", "provider"):
        (folder / f"regions/{name}.key").write_text("0" * 64)
    (folder / "regions/redis.url").write_text("redis://:PASSWORD@10.0.0.5:6379/0")
    (folder / "regions/slack.url").write_text("https://hooks.slack.com/services/T0/B0/x")
    try:
        config = load(folder / "regions", environment={})
    except ConfigError as error:
        return [str(problem) for problem in error.problems]
    # An example stands for all regions, so those of the sample aren't compared with it.
    alone = config.model_copy(update={"services": {}})
    tables = route_tables(config, compile_plan(config))
    ways = [
        f"{way.sample} gets around a guard"
        for way in all_ways(alone, tables)
        if file == "gslb.yaml" or way.sample.host not in config.services
    ]
    gaps = [*ways, *map(str, (*guard_notes(alone, tables), *access_notes(alone, tables)))]
    return [*schema_errors(folder / "regions" / file), *gaps]


def as_site(folder: Path, part: dict[str, Any]) -> list[str]:
    """The problems of a service and its `balancer`, in regions without routes, as after `gslb init`."""
    secret = {"secrets": {"cookie": {"file": "new.key"}}}
    main = merged(plain(ROOT / "regions/gslb.yaml"), secret) | {"services": part["services"]}
    main = merged(main, {"zones": {"example.com": {"records": []}}})
    main["services"][SAMPLE_SERVICE]["regions"] = []
    regions = {}
    for name in ("eu-west", "us-east", "ap-south"):
        region = merged(
            plain(ROOT / f"regions/{name}.yaml"), {"balancer": part.get("balancer", {})}
        )
        regions[f"{name}.yaml"] = merged(region, {"balancer": {"routes": []}})
        main["services"][SAMPLE_SERVICE]["regions"].append(name)
    return problems(folder, "gslb.yaml", json.dumps(main), regions=regions)


def as_part(folder: Path, text: str) -> list[str]:
    """The problems of a part where it fits best: none if it fits anywhere."""
    part = YAML(typ="safe", pure=True).load(text)
    if "http" in part.get("services", {}).get(SAMPLE_SERVICE, ()):
        return as_site(folder, part)
    best = None

    def unknown_keys(home: tuple[str, tuple[str, ...]]) -> int:
        return len(part.keys() - reduce(getitem, home[1], plain(ROOT / "regions" / home[0])).keys())

    for file, above in sorted(homes(), key=unknown_keys):  # the likely ones first
        nested = part
        for key in reversed(above):
            nested = {key: nested}
        document = merged(plain(ROOT / "regions" / file), nested)
        errors = problems(folder, file, json.dumps(document, default=str))
        if not errors:
            return []
        best = errors if best is None or len(errors) < len(best) else best
    return best or []


YAML_BLOCKS = [block for block in blocks("yaml") if not block.words]


def named_file(block: Block) -> str:
    """The file that the first comment names, if it does."""
    match = re.match(r"#\s*([\w./-]+\.ya?ml)\b", block.text)
    return match[1] if match else ""


@pytest.mark.parametrize("block", YAML_BLOCKS, ids=str)
def test_documented_yaml_is_accepted(block: Block, tmp_path: Path) -> None:
    file = named_file(block)
    if not file:
        assert as_part(tmp_path, block.text) == []
    elif Path(file).parent.name == "regions":
        page = block.where.partition(":")[0]
        assert problems(tmp_path, Path(file).name, block.text, page) == []
    else:
        assert list(YAML(typ="safe", pure=True).load_all(block.text))


@pytest.mark.parametrize(
    ("text", "accepted"),
    [
        ("steering: [nearest]", True),
        ("steering: [nearst]", False),
        ("services:\n  www.example.com:\n    ttl: {min: 5s, max: 10s}", True),
        ("services:\n  www.example.com:\n    tll: {min: 5s, max: 10s}", False),
        ("workers: 2", True),
        ("algorithm: least_connections", True),
        ("algorithm: least_conections", False),
        ("capacity: 20000", True),
        ("routes: [{match: {path: [/a, /a/*]}, respond: {status: 403}}, {pool: web}]", True),
        ("routes: [{match: {path: /a/*}, respond: {status: 403}}, {pool: web}]", False),
    ],
)
def test_a_wrong_part_would_be_noticed(text: str, accepted: bool, tmp_path: Path) -> None:
    assert (as_part(tmp_path, text) == []) is accepted


# Links


def links() -> list[tuple[Path, str]]:
    all_links = []
    for page in PAGES:
        prose = FENCE.sub("", page.read_text())
        prose = re.sub(r"`[^`\n]*`", "", prose)
        all_links += [(page, match[1]) for match in re.finditer(r"\[[^\]]*\]\(([^)\s]+)\)", prose)]
    return [(page, target) for page, target in all_links if not re.match(r"[a-z]+:", target)]


@cache
def anchors(page: Path) -> set[str]:
    """The anchors of a page's headings, as GitHub makes them."""
    headings = re.findall(r"^#+ +(.+)$", FENCE.sub("", page.read_text()), re.MULTILINE)
    return {
        re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-") for heading in headings
    }


def leads_somewhere(page: Path, target: str) -> bool:
    name, _, anchor = target.partition("#")
    there = (page.parent / name).resolve() if name else page
    return (
        there.exists() and there.is_relative_to(ROOT) and (not anchor or anchor in anchors(there))
    )


def test_a_link_leads_somewhere() -> None:
    all_links = links()
    assert len(all_links) > 300
    assert [
        f"{page.relative_to(ROOT)}: {target}"
        for page, target in all_links
        if not leads_somewhere(page, target)
    ] == []


def test_pages_that_messages_and_comments_name_exist() -> None:
    named = {
        target
        for module in (ROOT / "gslb").rglob("*.py")
        for target in re.findall(r"\bdocs/[\w/-]+\.md(?:#[\w-]+)?", module.read_text())
    }
    assert named
    assert [target for target in named if not leads_somewhere(ROOT / "README.md", target)] == []


def test_paths_in_the_prose_exist() -> None:
    """`tests/…`, `deploy/…`, `docs/…` and `.ci/…` in backticks, unless they hold a pattern or a placeholder."""
    named_paths = {
        (page.relative_to(ROOT).as_posix(), match[1])
        for page in PAGES
        for match in re.finditer(r"`((?:tests|deploy|docs|\.ci|gslb)/[\w./-]+)`", page.read_text())
    }
    assert sorted((page, path) for page, path in named_paths if not (ROOT / path).exists()) == []


def test_every_page_of_docs_is_reached_from_the_readme() -> None:
    """By one more click at most: the README links the list of all pages."""
    readme = ROOT / "README.md"
    listing = ROOT / "docs/README.md"
    all_links = [
        (page, target.partition("#")[0]) for page, target in links() if page in {readme, listing}
    ]
    linked = {(page.parent / target).resolve() for page, target in all_links}
    assert listing in linked
    assert [
        page.name for page in (ROOT / "docs").rglob("*.md") if page.resolve() not in linked
    ] == []


ARCHITECTURE = (ROOT / "gslb/ARCHITECTURE.md").read_text()
RULES = (ROOT / "gslb/RULES.md").read_text()


def test_the_architecture_lists_the_packages() -> None:
    packages = {module.parent.name for module in (ROOT / "gslb").glob("*/__init__.py")}
    assert set(re.findall(r"^\| `(\w+)/` \|", ARCHITECTURE, re.MULTILINE)) == packages


@pytest.mark.parametrize("page", [ARCHITECTURE, RULES], ids=["architecture", "rules"])
def test_the_architecture_names_files_and_folders_that_exist(page: str) -> None:
    paths = {f"/{path.as_posix()}" for path in (ROOT / "gslb").rglob("*")}
    named_paths = re.findall(r"`([\w/]+\.py|[\w/]+/)`", page)
    assert named_paths
    missing = [
        name
        for name in named_paths
        if not (ROOT / name).exists()
        and not any(path.endswith(f"/{name.rstrip('/')}") for path in paths)
    ]
    assert missing == []


def test_each_rule_has_a_statement_a_reason_an_example_code_and_tests() -> None:
    rules = re.findall(r"^### Rule (\d+)\n([^#].*?)(?=^#|\Z)", RULES, re.MULTILINE | re.DOTALL)
    assert sorted(int(number) for number, _ in rules) == list(range(1, len(rules) + 1))
    form = r"\*\*[^*]+\*\* - Reason: .+ - Example: .+ - Code: .*`gslb/.+ - Tests: `tests/.+"
    assert [
        number for number, text in rules if not re.fullmatch(form, " ".join(text.split()))
    ] == []


def test_the_map_leads_to_every_rule() -> None:
    linked = set(re.findall(r"\(RULES\.md#rule-(\d+)\)", ARCHITECTURE))
    assert linked == set(re.findall(r"^### Rule (\d+)$", RULES, re.MULTILINE))


def test_the_examples_of_tests_are_tests_that_run() -> None:
    examples = FENCE.findall((ROOT / "tests/README.md").read_text())
    assert examples
    for _, _, text in examples:
        comment, _, code = text.partition("\n")
        assert code in (ROOT / comment.removeprefix("# ")).read_text()


def test_documents_are_finished() -> None:
    unfinished = [
        f"{page.relative_to(ROOT)}: {word}"
        for page in PAGES
        for word in re.findall(r"\b(?:PLACEHOLDER|TODO|TBD|FIXME)[\w-]*", page.read_text())
    ]
    assert unfinished == []
