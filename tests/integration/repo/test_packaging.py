"""What travels in a wheel, and whether it can do without the checkout it was made in."""

import importlib.metadata
import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import tomllib
import warnings
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from gslb import __version__

ROOT = Path(__file__).resolve().parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel of this checkout, built with the tools of the environment that runs the tests."""
    return build_wheel(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="session")
def sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source archive, as the release workflow builds it."""
    folder = tmp_path_factory.mktemp("sdist")
    command = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", str(folder)]
    environment = os.environ | {"GSLB_REPOSITORY_URL": "https://example.com/team/gslb"}
    subprocess.run(command, cwd=ROOT, env=environment, check=True)
    return next(folder.glob("*.tar.gz"))


def build_wheel(source: Path, folder: Path) -> Path:
    command = [
        sys.executable,
        "-m",
        "pip",
        "wheel",
        "--quiet",
        "--no-deps",
        "--no-build-isolation",
        "--no-index",
    ]
    done = subprocess.run(
        [*command, "-w", str(folder), str(source)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    [built] = folder.glob("*.whl")
    return built


@pytest.fixture(scope="session")
def unpacked(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("unpacked")
    shutil.unpack_archive(wheel, folder, "zip")
    return folder


def python(unpacked: Path, where: Path, *args: str) -> subprocess.CompletedProcess[str]:
    """Python with the unpacked wheel and the dependencies, but without the checkout's own `gslb`."""
    packages = sysconfig.get_path("purelib")
    # -S leaves out the .pth file of an editable install; the path lists what is left by hand
    start = f"import sys; sys.path[:0] = [{str(unpacked)!r}]; sys.path.append({packages!r}); "
    return subprocess.run(
        [sys.executable, "-I", "-S", "-c", start + args[0], *args[1:]],
        cwd=where,
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


def tracked(folder: str) -> list[str]:
    """The files of `folder` that git knows and that are there."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", folder], cwd=ROOT, capture_output=True, text=True, check=True
    )
    return [name for name in listed.stdout.split("\0") if name and (ROOT / name).exists()]


@pytest.mark.needs("git")
@pytest.mark.slow
def test_samples_data_and_licences_travel(unpacked: Path) -> None:
    names = {
        path.relative_to(unpacked).as_posix() for path in unpacked.rglob("*") if path.is_file()
    }
    shipped = unpacked / "gslb/_shipped"
    for folder in ("regions", "data"):
        for name in set(tracked(folder)) - set(tracked("data/geoip")):
            assert (shipped / name).read_bytes() == (ROOT / name).read_bytes()
    assert {"gslb/_shipped/regions/gslb.yaml", "gslb/_shipped/data/gslb-geo.mmdb"} <= names
    assert not (shipped / "data/geoip").exists()
    assert "gslb/steering/cables.toml" in names
    licences = {name for name in names if ".dist-info/licenses/" in name}
    assert {Path(name).name for name in licences} >= {"LICENSE", "LICENSE-DB-IP.txt"}
    assert not [name for name in names if name.startswith("tests/")]


@pytest.mark.needs("git")
@pytest.mark.slow
def test_every_module_and_data_file_of_the_package_travels(unpacked: Path) -> None:
    assert [name for name in tracked("gslb") if not (unpacked / name).exists()] == []


@pytest.mark.slow
def test_the_wheel_finds_its_own_samples_from_any_folder(unpacked: Path, tmp_path: Path) -> None:
    done = python(
        unpacked,
        tmp_path,
        "from gslb.common.packaged_data import geo_database, "
        "regions_directory\nprint(regions_directory())\nprint(geo_database())",
    )
    assert done.returncode == 0, done.stderr
    regions, database = map(Path, done.stdout.split())
    assert regions == unpacked / "gslb/_shipped/regions"
    assert database == unpacked / "gslb/_shipped/data/gslb-geo.mmdb"
    # as regions/gslb.yaml names it
    assert (regions / "../data/gslb-geo.mmdb").resolve() == database.resolve()


@pytest.mark.slow
def test_the_shipped_sample_has_no_mistake(unpacked: Path, tmp_path: Path) -> None:
    args = ["check", "--config", str(unpacked / "gslb/_shipped/regions")]
    done = python(
        unpacked,
        tmp_path,
        f"import sys; sys.argv[1:] = {args}; from gslb.cli.main import main; main()",
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_without_a_configured_database_the_wheel_uses_its_own(
    unpacked: Path, tmp_path: Path
) -> None:
    for sample in (ROOT / "regions").glob("*.yaml"):
        text = re.sub(r"^geo:.*\n  database:.*\n", "", sample.read_text(), flags=re.MULTILINE)
        assert "mmdb" not in text
        (tmp_path / sample.name).write_text(text)
    program = (
        "from pathlib import Path; from gslb.config.load import load; "
        "print(load(Path(), environment={}).geo.database)"
    )
    done = python(unpacked, tmp_path, program)
    assert done.stdout == f"{unpacked}/gslb/_shipped/data/gslb-geo.mmdb\n", done.stderr


@pytest.mark.needs("git")
def test_the_sdist_has_all_that_deploy_install_uses(sdist: Path) -> None:
    with tarfile.open(sdist) as archive:
        modes = {member.name.partition("/")[2]: member.mode for member in archive}
    needed = (
        "deploy",
        "docs",
        "gslb",
        "regions",
        "data",
        "requirements.txt",
        "README.md",
        "LICENSE",
    )
    assert [name for path in needed for name in tracked(path) if name not in modes] == []
    assert modes["deploy/install"] == 0o755


@pytest.mark.slow
def test_the_page_on_pypi_has_no_relative_link(sdist: Path) -> None:
    with tarfile.open(sdist) as archive:
        page = archive.extractfile(f"gslb_server-{__version__}/PKG-INFO").read().decode()
    links = re.findall(r"\]\(([^)]*)\)", page)
    assert [link for link in links if not link.startswith(("https://", "#"))] == []
    assert f"https://example.com/team/gslb/blob/v{__version__}/docs/README.md" in links
    assert f"https://example.com/team/gslb/raw/v{__version__}/docs/failover.webp" in links


WHICH_LOOP = (
    "from gslb.edge.dns import speedups; print(bool(speedups.MODULE), speedups.WHY_NOT_COMPILED)"
)


@pytest.mark.needs("gcc", "python-headers")
def test_the_sdist_builds_the_compiled_loop_and_no_bad_binary_is_used(
    sdist: Path, tmp_path: Path
) -> None:
    wheel = build_wheel(sdist, tmp_path)
    assert "-cp315-abi3-linux_" in wheel.name
    shutil.unpack_archive(wheel, tmp_path, "zip")
    assert python(tmp_path, tmp_path, WHICH_LOOP).stdout == "True \n"

    (tmp_path / "gslb/edge/dns/_speedups.c").write_text("/* a later version */")
    assert re.match(r"False .* from another version", python(tmp_path, tmp_path, WHICH_LOOP).stdout)
    (tmp_path / "gslb/edge/dns/_speedups.abi3.so").write_text("damaged")
    assert re.match(r"False .* can't be loaded", python(tmp_path, tmp_path, WHICH_LOOP).stdout)


@pytest.mark.slow
@pytest.mark.parametrize("compiler", ["no-such-compiler", "false"])
def test_without_a_working_compiler_the_wheel_is_pure(compiler, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("CC", compiler)
    wheel = build_wheel(ROOT, tmp_path)
    assert wheel.name.endswith("-py3-none-any.whl")
    shutil.unpack_archive(wheel, tmp_path, "zip")
    assert re.match(r"False .* with a C compiler", python(tmp_path, tmp_path, WHICH_LOOP).stdout)


def test_in_a_checkout_the_samples_are_the_top_level_folders() -> None:
    from gslb.common.packaged_data import geo_database, regions_directory

    assert regions_directory() == ROOT / "regions"
    assert geo_database() == ROOT / "data/gslb-geo.mmdb"


def locked(file: str) -> dict[str, tuple[str, bool]]:
    """Each package of a lock file, with its version, and whether it has hashes."""
    pins = re.findall(
        r"^([\w.-]+)==(\S+)(.*)\n( +--hash=sha256:\w{64})?", (ROOT / file).read_text(), re.MULTILINE
    )
    return {normal(name): (version, bool(hashes)) for name, version, _, hashes in pins}


def test_the_lock_files_have_what_is_declared() -> None:
    extras = PROJECT["optional-dependencies"]
    run, demo, development = (locked(f"requirements{kind}.txt") for kind in ("", "-demo", "-dev"))
    assert run.items() <= demo.items() <= development.items()
    assert "fakeredis" not in run
    assert all(hashes for _, hashes in development.values())
    for pins, declared in (
        (run, PROJECT["dependencies"] + extras["build"] + extras["tracing"]),
        (demo, extras["demo"]),
        (development, [dependency for extra in extras.values() for dependency in extra]),
    ):
        for requirement in map(Requirement, declared):
            if requirement.marker and not requirement.marker.evaluate():
                continue
            version, _ = pins.get(normal(requirement.name), ("", False))
            assert version and version in requirement.specifier, f"{requirement}: run `make lock`"


GROUP_LOCKS = {
    "tools": ".ci/requirements-tools.txt",
    "servers": "tests/lab/interop/servers/requirements.txt",
}
LOCK_FILES = [*ROOT.glob("requirements*.txt"), *(ROOT / name for name in GROUP_LOCKS.values())]


@pytest.mark.parametrize("group", GROUP_LOCKS)
def test_a_dependency_group_has_a_lock_file_of_its_own(group: str) -> None:
    pins = locked(GROUP_LOCKS[group])
    assert all(hashes for _, hashes in pins.values())
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())["dependency-groups"][group]
    for requirement in map(Requirement, declared):
        version, _ = pins[normal(requirement.name)]
        assert version in requirement.specifier, f"{requirement}: run `make lock`"
        assert normal(requirement.name) not in locked("requirements-dev.txt")


def test_make_oldest_pins_each_package_to_its_lower_bound() -> None:
    planned = subprocess.run(
        ["make", "-C", "tests/lab", "-n", "oldest"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    [command] = re.findall(r"^(sed .*) > ", planned, re.MULTILINE)
    pins = subprocess.run(
        shlex.split(command), cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.split()
    extras = [
        dependency for extra in PROJECT["optional-dependencies"].values() for dependency in extra
    ]
    unpinned = {
        package.name
        for package in map(Requirement, PROJECT["dependencies"] + extras)
        if not any(
            bound.operator == "==" or f"{package.name}=={bound.version}" in pins
            for bound in package.specifier
        )
    }
    assert unpinned == {"pydantic-core"}  # pydantic pins it


def test_contributing_explains_each_dependency_and_no_other() -> None:
    text = (ROOT / "CONTRIBUTING.md").read_text()
    table = text.partition("| package | for |\n| --- | --- |\n")[2].partition("\n\n")[0]
    cells = re.findall(r"^\| ([^|(]+)", table, re.MULTILINE)
    explained = {normal(name.strip()) for cell in cells for name in cell.split(",")}
    extras = PROJECT["optional-dependencies"]
    needed = PROJECT["dependencies"] + extras["demo"] + extras["tracing"]
    assert explained == {normal(Requirement(dependency).name) for dependency in needed}


def test_the_lock_files_name_no_registry() -> None:
    """Everybody installs from the registry that their pip is set up for."""
    for file in LOCK_FILES:
        assert "://" not in file.read_text()


def test_the_lock_files_allow_only_wheels() -> None:
    """To build a package from source, pip would fetch build dependencies that are not locked."""
    for file in LOCK_FILES:
        assert re.findall(r"^-.*", file.read_text(), re.MULTILINE) == ["--only-binary :all:"]


def test_locked_installations_resolve_nothing_and_are_checked() -> None:
    scripts = [
        ROOT / name for name in ("Makefile", ".ci/venv", "deploy/Dockerfile", "deploy/install")
    ]
    for file in (*scripts, *ROOT.glob("docs/**/*.md"), *ROOT.glob(".github/workflows/*")):
        text = file.read_text()
        for command in re.findall(r"pip.*install.* (?:-r|--requirement) .*", text):
            assert "--no-deps --require-hashes" in command, file
            assert "pip check" in text, file
        for command in re.findall(r"pip.*(?:install|wheel) .* \.(?!\S)", text):
            assert "--no-deps --no-build-isolation" in command, file


def test_only_the_warnings_of_our_own_modules_are_errors() -> None:
    def warn(module: str) -> None:
        warnings.warn_explicit("this is deprecated", DeprecationWarning, "x.py", 1, module)

    with pytest.raises(DeprecationWarning):
        warn("gslb.store.redis")
    with warnings.catch_warnings(record=True) as seen:
        warn("redis.client")
    assert len(seen) == 1


def normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def imported() -> set[str]:
    """The distributions that the package imports, one per import name where several share one."""
    owners = importlib.metadata.packages_distributions()
    names = {
        name
        for path in (ROOT / "gslb").rglob("*.py")
        for name in re.findall(
            r"^\s*(?:lazy )?(?:import|from)\s+(\w+)", path.read_text(), re.MULTILINE
        )
    }
    return {normal(owner) for name in names - {"gslb"} for owner in owners.get(name, [])}


def test_what_is_imported_is_declared_and_the_reverse() -> None:
    """A package that only comes along with another one may stop coming along; one that nobody uses is a burden."""
    declared = {normal(re.match(r"[\w.-]+", item)[0]) for item in PROJECT["dependencies"]}
    declared.add("fakeredis")  # in the extra `demo`: only the demo's own store imports it
    # OpenTelemetry's distributions share one import name, so those that come along look imported.
    tracing = {Requirement(one).name for one in PROJECT["optional-dependencies"]["tracing"]}
    assert tracing <= imported()
    assert {name for name in imported() if not name.startswith("opentelemetry-")} == declared


@pytest.mark.parametrize(
    ("options", "answer", "continues"),
    [
        ("--purge", "", False),
        ("--purge", "\n", False),
        ("--purge", "y\n", True),
        ("--purge --yes", "", True),
    ],
)
def test_a_purge_asks_before_it_deletes_keys(tmp_path, options, answer, continues):
    # It runs as an ordinary user who has no installation, so that it can't delete anything.
    (tmp_path / "id").write_text("#!/bin/sh\necho 1000\n")
    (tmp_path / "id").chmod(0o755)
    done = subprocess.run(
        ["/bin/sh", ROOT / "deploy/uninstall", *options.split()],
        input=answer,
        env={"PATH": str(tmp_path), "HOME": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ("not installed" if continues else "nothing was changed") in done.stderr
