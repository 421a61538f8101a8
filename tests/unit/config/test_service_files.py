"""Services in files of their own."""

import pytest

from gslb.config.files.differences import setting_changes
from gslb.config.files.route_lines import RouteLines
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import FILE_BYTES_MAX
from gslb.config.load import load, load_settings
from tests.support.config.config_files import CLUSTER, loaded, problems, tolerated
from tests.support.config.json_schema import schema_errors

SHOP = "services:\n  shop.example.com:\n    regions: [east]\n"
MAIN = {"gslb.yaml": f"{CLUSTER}service_files: true\n"}
FILE = "services/shop.yaml"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "services/team").mkdir(parents=True)
    return tmp_path


def texts_of(folder, changes):
    loaded(folder, changes)
    texts = ConfigTexts(folder)
    load_settings(texts)
    return texts


@pytest.mark.parametrize("changes", [MAIN | {FILE: SHOP}, {"shop.yaml": SHOP}])
def test_a_service_in_its_own_file_is_also_in_the_saved_texts(folder, changes):
    saved = ConfigTexts(folder, texts_of(folder, changes).pack().unpack())
    config = load_settings(saved)
    assert config.services.keys() == {"www.example.com", "api.example.com", "shop.example.com"}
    assert config.regions.keys() == {"west", "east"}
    assert saved.yaml_version(FILE_BYTES_MAX) == ConfigTexts(folder).yaml_version(FILE_BYTES_MAX)
    assert [error for name in changes for error in schema_errors(folder / name)] == []


def test_the_folder_is_read_only_with_a_key_that_version_0_4_refuses(folder):
    [problem] = tolerated(folder, {FILE: SHOP})
    assert (problem.file, problem.message) == (str(folder / FILE), "this file would not be read")
    assert "service_files: true" in problem.remedy
    assert "shop.example.com" not in load(folder, environment={}).services


@pytest.mark.parametrize(
    ("file", "text", "error"),
    [
        (FILE, SHOP + "    ttl: x\n", ":4: services.shop.example.com.ttl.max: 'x'"),
        (FILE, SHOP.replace("east", "est"), ":3: services.shop.example.com.regions[0]: there is no"),
        (FILE, SHOP + "    check:\n", ":4: services.shop.example.com.check: this key has no value"),
        (FILE, SHOP.replace("shop", "api"), ":2: services.api.example.com: this service is defined"),
        (FILE, SHOP.replace("shop", "API"), ":2: services.API.example.com: API.example.com is api"),
        (FILE, SHOP + "log: {}\n", ":4: log: a file of services has no other keys"),
        (FILE, "regions: [east]\n", ":1: the file has no services"),
        (FILE, "services: [\n", ":2: this is not YAML"),
        ("services/shop.yml", SHOP, ": this file would not be read"),
        ("services/team/shop.yaml", SHOP, ": this file would not be read"),
        ("services/team/shop.yml", SHOP, ": this file would not be read"),
    ],
)  # fmt: skip
def test_an_error_names_the_file_of_the_service(folder, file, text, error):
    [problem] = problems(folder, MAIN | {file: text}) or tolerated(folder, MAIN)
    assert str(problem).startswith(f"{folder / file}{error}")


def test_a_config_map_that_lacks_the_folder_is_refused(tmp_path):
    assert problems(tmp_path, MAIN) == []
    (tmp_path / "..data").symlink_to(".")
    [problem] = problems(tmp_path, MAIN)
    assert "--from-file config/services" in problem.remedy
    assert problems(tmp_path, MAIN | {"shop.yaml": SHOP}) == []


def test_the_limit_on_aliases_is_for_all_files_of_services_together(folder):
    lists = [f"&a{n} [{', '.join([f'*a{n - 1}' if n else 'x'] * 9)}]" for n in range(6)]
    large = f"services: {{}}\nx: [{', '.join(lists)}]\n"
    [problem] = problems(folder, MAIN | {f"services/{name}.yaml": large for name in "ab"})
    assert "more than 1,000,000 values" in problem.message


def test_a_preview_shows_the_settings_of_a_service_wherever_it_is_written(folder):
    entry = SHOP.removeprefix("services:\n")
    before = texts_of(folder, {"gslb.yaml": MAIN["gslb.yaml"].replace("log:", f"{entry}log:")})
    after = texts_of(folder, MAIN | {FILE: SHOP + "    ttl: 20s\n"})
    [change] = setting_changes(before.contents, after.contents)
    assert (change.key, change.new) == ("services.shop.example.com.ttl", "20s")


def test_the_routes_of_a_service_are_found_in_its_file(folder):
    texts = texts_of(folder, MAIN | {FILE: SHOP + "    http: {routes: [{match: {}, pool: web}]}\n"})
    place = RouteLines(texts.contents).service("shop.example.com")
    assert (place.file, place.line) == (FILE, 4)
