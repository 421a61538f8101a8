# Each target installs what it needs: Python packages in .venv, and Debian packages if the user is root or sudo needs
# no password. `make` without a target lists them. Long runs are in tests/lab/Makefile.
SHELL := /bin/bash
PYTHON ?=  # the interpreter of .venv; .ci/venv chooses one
BIN := .venv/bin
TOOLS := .cache/tools/bin
BIOME := .cache/biome/node_modules/.bin/biome
# Debian has nginx and other servers there, which are not in an ordinary user's PATH.
export PATH := $(PATH):/usr/sbin:/sbin
unexport PYTHONDONTWRITEBYTECODE  # without cached bytecode the tests need a fifth more CPU time

# Both environment targets write to .venv.
.NOTPARALLEL:
.PHONY: help .venv .cache/uv demo lint reference size format lint-ci docs test check test-all coverage programs bytecode bench simulate situations recording dist audit lock clean

help:  ## list the targets
	@grep -hE '^[a-z.-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## */\t/' | expand -t 12

.venv: .venv/.tools

# The installation compiles the optional C module, if there is a compiler.
SPEEDUPS := deploy/hatch_build.py gslb/edge/dns/_speedups.c

.venv/.runtime: pyproject.toml requirements-demo.txt .ci/venv $(SPEEDUPS)
	@PYTHON="$(PYTHON)" .ci/venv .venv requirements-demo.txt
	@touch $@

.venv/.tools: pyproject.toml requirements-dev.txt .ci/venv $(SPEEDUPS)
	@PYTHON="$(PYTHON)" .ci/venv .venv requirements-dev.txt
	@touch .venv/.runtime $@

# These tools are in .cache, so that `make demo` and `make test` don't install them.
.cache/tools/.installed: .ci/requirements-tools.txt .ci/venv
	@PYTHON="$(PYTHON)" .ci/venv .cache/tools
	$(TOOLS)/python -m pip --quiet --disable-pip-version-check install --no-deps --require-hashes --requirement $<
	$(TOOLS)/python -m pip check
	@touch $@

# Always the newest release, because an older one may not know the newest Python.
.cache/uv:
	@PYTHON="$(PYTHON)" .ci/venv $@
	$@/bin/python -m pip --quiet --disable-pip-version-check install --only-binary :all: --upgrade uv

.cache/biome/.installed: .ci/biome/package.json .ci/biome/package-lock.json
	.ci/apt npm:npm
	mkdir -p $(@D) && cp $^ $(@D)
	npm ci --prefix $(@D) --ignore-scripts --no-audit --no-fund --loglevel error
	@touch $@

# Debian has no actionlint, and its wrapper on PyPI downloads the program during the installation.
.cache/actionlint/.installed: .ci/actionlint.txt
	@command -v micromamba >/dev/null || { echo "actionlint comes from conda-forge: install micromamba first" >&2; exit 1; }
	rm -rf $(@D)
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --channel conda-forge --file $<
	@touch $@

demo: .venv/.runtime  ## run two edges and three regions on loopback, with a dashboard that can kill a region (Ctrl-C stops them)
	@exec $(BIN)/gslb demo

lint: .venv/.tools .cache/biome/.installed  ## run ruff, mypy --strict, the import contracts, and Biome for JavaScript and CSS
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIOME) check --error-on-warnings

reference: .venv/.runtime  ## regenerate the references of the configuration, the metrics and the commands from the code
	@sed -i '/^<!-- Generated/,$$d' docs/reference/configuration.md
	@$(BIN)/python -m gslb.config.reference >> docs/reference/configuration.md
	@$(BIN)/python -m gslb.common.telemetry > docs/reference/metrics.md
	@$(BIN)/python -m gslb.cli.reference > docs/reference/commands.md

size: .venv/.runtime  ## count the lines of gslb/ and of the tests, and the configuration keys, options and alerts
	@$(BIN)/python .ci/size.py

format: .venv/.tools .cache/biome/.installed  ## format the Python code, the JavaScript and the CSS
	$(BIN)/ruff format .
	$(BIOME) format --write

lint-ci: .cache/actionlint/.installed .cache/tools/.installed  ## check the GitHub Actions workflows and the pre-commit configuration
	.cache/actionlint/bin/actionlint -shellcheck .cache/actionlint/bin/shellcheck .github/workflows/*.yaml
	$(TOOLS)/pre-commit validate-config .pre-commit-config.yaml

docs: .cache/tools/.installed  ## build the documentation site in build/site
	NO_MKDOCS_2_WARNING=1 $(TOOLS)/mkdocs build --strict --config-file .ci/mkdocs.yaml

# The same order and the same random inputs in each run. SEED=7 tries another order.
REPEATABLE = --randomly-seed $(or $(SEED),1) --hypothesis-profile repeatable
# A worker takes whole files, so that their tests share a cluster. One that crashes isn't replaced: no test runs twice.
IN_PARALLEL = --dist loadfile --no-loadscope-reorder --max-worker-restart 0 --numprocesses
# The duration of a test decides which target runs it. The report has all durations.
REPORT = $@
DURATIONS = --durations 5 --junitxml build/$(REPORT).xml
# Most tests of `make test` compute, and most of the others wait. Each worker takes 15 s to collect them.
# There are port ranges for eight workers.
workers = $(shell n=$$(($$(nproc) + $(1))); echo $$((n < 8 ? n : 8)))

test: .venv/.tools  ## run the tests that need nothing outside .venv, as any user; PYTEST="-k dns" runs some
	$(BIN)/pytest --basic $(REPEATABLE) $(DURATIONS) $(IN_PARALLEL) $(call workers,1) $(PYTEST)

check: lint  ## run what a pull request must pass, in about eight minutes: lint, make test, a scenario of each rule, some pairs of settings
	$(BIN)/pytest --basic --rules $(REPEATABLE) $(DURATIONS) $(IN_PARALLEL) $(call workers,1)
	$(MAKE) -C tests/lab combinations COMBINATIONS=--share

EXTRA_WORKERS = 3
test-all: programs  ## run all tests, also those that need other programs, root or real time; lists what it had to skip
	$(BIN)/pytest $(REPEATABLE) $(DURATIONS) $(IN_PARALLEL) $(call workers,$(EXTRA_WORKERS)) $(PYTEST)

# A few tests that measure time or list imports fail under coverage.py.
coverage: programs  ## report the branches that no test takes, also in the simulator and in nodes; PYTEST="tests/unit" runs some
	rm -rf build/coverage
	-$(BIN)/coverage run -m pytest $(REPEATABLE) $(IN_PARALLEL) $(call workers,1) $(PYTEST)
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage html --quiet --directory build/coverage/html
	@$(BIN)/coverage json --quiet -o - | $(BIN)/python .ci/coverage_by_package.py
	@echo "The lines and branches of each file are in build/coverage/html/index.html."

programs: .venv/.tools  ## install the programs that the tests need
	@.ci/apt $$($(BIN)/python -m tests.support.needs) || true
	@command -v uv .cache/uv/bin/uv >/dev/null || $(MAKE) --silent .cache/uv || true
	@# Debian has none of these. Without them and without micromamba, their tests are skipped.
	@for package in traefik=3 $$(grep helm .ci/kubernetes.txt) coredns consul oauth2-proxy; do \
		name=$${package%%=*}; name=$${name#kubernetes-}; \
		command -v $$name .cache/$$name/bin/$$name >/dev/null || ! command -v micromamba >/dev/null \
			|| micromamba create -qy -p $(CURDIR)/.cache/$$name -c conda-forge $$package || true; \
	done

# In a new clone, each worker of pytest would do this for itself, at the same time. Errors are left to the tests.
bytecode: .venv/.tools  ## compile gslb and the tests, which takes a minute in a new clone
	-$(BIN)/python -m compileall -qq gslb
	-$(BIN)/pytest --collect-only >/dev/null

bench: .venv/.tools  ## compare CPU time and memory with nginx, HAProxy, Caddy, gdnsd and Knot; BENCH=--help lists the options
	.ci/apt gdnsd:gdnsd nginx:nginx haproxy:haproxy dnsperf:dnsperf caddy:caddy taskset:util-linux \
		h2load:nghttp2-client curl:curl node:nodejs redis-server:redis-server \
		ip:iproute2 openssl:openssl knotd:knot /usr/share/doc/knot-module-geoip:knot-module-geoip
	$(BIN)/python -m tests.lab.bench $(BENCH)

MINUTES ?= 30
simulate: .venv/.tools  ## run whole clusters on a virtual clock through random faults for MINUTES; SEED=7 replays one, SIMULATE=--help lists the options
	$(BIN)/python -m tests.simulation $(if $(SEED),--seed $(SEED),--minutes $(MINUTES)) $(SIMULATE)

situations: .venv/.tools  ## play the table of situations, and update docs/concepts/situations.md; ROWS="db*" plays some, ROWS=--control tests the verdicts
	set -f; $(BIN)/python -m tests.simulation --situations $(ROWS)

recording: .venv/.tools  ## record what this version sends, stores and prints in a new folder of tests/recordings, for the tests of later ones
	$(BIN)/python -m tests.simulation --record

dist: .venv/.runtime .cache/tools/.installed  ## build the source archive and the wheels in dist, and try each wheel
	.ci/dist

# nghttp2 is compiled into ngh2, where pip-audit doesn't see it. requirements-dev.txt includes the other two lock files.
audit: .cache/tools/.installed  ## look for known vulnerabilities in the locked packages and in nghttp2; needs GitHub's command gh
	status=0; \
	for lock in requirements-dev.txt .ci/requirements-tools.txt; do \
		$(TOOLS)/pip-audit --strict --disable-pip --requirement $$lock || status=1; \
	done; \
	gh api 'repos/nghttp2/nghttp2/security-advisories?state=published&per_page=100' \
		| $(TOOLS)/python .ci/audit_nghttp2.py && exit $$status

# Wheels only: to build a package from source, pip would fetch the newest release of its build dependencies.
LOCK := .cache/uv/bin/uv --quiet pip compile --upgrade --universal --generate-hashes --no-annotate \
	--only-binary :all: --emit-build-options --custom-compile-command "make lock"
OLDEST_PYTHON = $(firstword $(shell deploy/pythons list))
lock: .cache/uv  ## lock the newest release of each package, with its hashes, in requirements*.txt; fails if a wheel is missing
	$(LOCK) pyproject.toml --all-extras --output-file requirements-dev.txt
	$(LOCK) pyproject.toml --extra build --extra tracing --extra demo --constraint requirements-dev.txt --output-file requirements-demo.txt
	$(LOCK) pyproject.toml --extra build --extra tracing --constraint requirements-dev.txt --output-file requirements.txt
	$(LOCK) --group tools --python-version $(OLDEST_PYTHON) --output-file .ci/requirements-tools.txt
	$(LOCK) --group servers --python-version $(OLDEST_PYTHON) --output-file tests/lab/interop/servers/requirements.txt
	PATH="$(CURDIR)/.cache/uv/bin:$$PATH" .ci/check-wheels requirements*.txt \
		.ci/requirements-tools.txt tests/lab/interop/servers/requirements.txt

clean:  ## remove .venv and all generated files
	rm -rf .venv .gslb build dist *.egg-info .coverage .cache gslb/edge/dns/*.so
	find . -name __pycache__ -prune -exec rm -rf {} + -o -name '.*_cache' -prune -exec rm -rf {} +
