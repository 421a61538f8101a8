import sys

import pytest

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.common.plugins import Registry
from gslb.errors import UnknownName

PLUG_IN = """
from {package}_registry import REGISTRY


@REGISTRY.register("{name}")
class Plug:
    pass
"""


@pytest.fixture
def package(tmp_path, monkeypatch):
    """A package of two plug-ins, and the registry they register with."""
    name = f"plugs_{tmp_path.name}"
    folder = tmp_path / name
    folder.mkdir()
    (folder / "__init__.py").touch()
    (tmp_path / f"{name}_registry.py").write_text(
        f"from gslb.common.plugins import Registry\n\nREGISTRY = Registry('plug', {name!r})\n"
    )
    for plug in ("zebra", "ant"):
        (folder / f"{plug}.py").write_text(PLUG_IN.format(package=name, name=plug))
    monkeypatch.syspath_prepend(tmp_path)
    yield name
    for module in [module for module in sys.modules if module.startswith(name)]:
        del sys.modules[module]


def registry(package):
    return __import__(f"{package}_registry").REGISTRY


def test_every_file_of_the_package_is_found_by_its_name(package):
    assert list(registry(package).known()) == ["ant", "zebra"]
    assert registry(package).get("zebra").name == "zebra"


def test_nothing_is_imported_before_it_is_asked_for(package):
    plugins = registry(package)
    assert f"{package}.ant" not in sys.modules
    plugins.known()
    assert f"{package}.ant" in sys.modules


def test_an_unknown_name_is_reported_with_the_known_ones(package):
    with pytest.raises(
        UnknownName, match="unknown plug 'zebar'; did you mean 'zebra'\\? known: ant, zebra"
    ):
        registry(package).get("zebar")


def test_known_returns_a_copy_of_the_registry(package):
    registry(package).known().clear()
    assert list(registry(package).known()) == ["ant", "zebra"]


def test_two_classes_of_one_name_are_a_mistake():
    plugins = Registry("plug", "none")
    plugins.register("ant")(type("First", (), {}))
    with pytest.raises(ValueError, match="two classes register the plug 'ant'"):
        plugins.register("ant")(type("Second", (), {}))


@pytest.mark.parametrize("name", ["least_request", "LEAST_REQUEST", "least-request", "p2c"])
def test_algorithms_have_the_names_that_other_balancers_use(name):
    assert ALGORITHMS.get(name) is ALGORITHMS.get("power_of_two")


def test_the_nearest_name_may_be_an_alias():
    with pytest.raises(
        UnknownName, match="did you mean 'least_conn'\\? known: consistent_hash, ip_hash, "
    ) as caught:
        ALGORITHMS.get("least_con")
    assert "least_conn," not in str(caught.value)


def test_an_alias_gives_the_same_class_and_is_not_listed(package):
    plugins = registry(package)
    bee = plugins.register("bee", "wasp")(type("Bee", (), {}))
    assert (plugins.get("bee"), plugins.get("wasp"), bee.name) == (bee, bee, "bee")
    assert list(plugins.known()) == ["ant", "bee", "zebra"]
    with pytest.raises(ValueError, match="two classes register the plug 'wasp'"):
        plugins.register("wasp")(type("Second", (), {}))


def test_an_algorithm_without_its_base_class_is_refused():
    class First: ...

    with pytest.raises(TypeError, match=r"algorithm 'first' must inherit from gslb.*\.Algorithm"):
        ALGORITHMS.register("first")(First)
    assert "first" not in ALGORITHMS.known()
