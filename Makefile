# Each target installs what it needs: Python packages in .venv, and Debian packages if the user is root or sudo needs
# no password. `make` without a target lists them all.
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
.PHONY: help .venv demo check test test-all lint format reference lint-ci docs guards image screenshots bench compare-failures sessions clients drill-report simulate soak attack combinations differential failover-load deployment apps testssl acme-faults kubernetes fuzz fuzz-codec fuzz-udp lock newest clean fresh oldest

help:  ## list the targets
	@grep -hE '^[a-z.-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## */\t/' | expand -t 18

.venv: .venv/.tools  ## install gslb, the test tools and the linters in .venv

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

.cache/kubernetes/.installed: .ci/kubernetes.txt
	@command -v micromamba >/dev/null || { echo "Kubernetes comes from conda-forge: install micromamba first" >&2; exit 1; }
	rm -rf $(@D)
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --channel conda-forge --file $<
	@touch $@

demo: .venv/.runtime  ## run two edges and three regions on loopback, with a dashboard that can kill a region (Ctrl-C stops them)
	@exec $(BIN)/gslb demo

fresh:  ## run `make demo` and `make test` as an ordinary user on a new, minimal Debian; FRESH=--help lists the options
	.ci/apt mmdebstrap:mmdebstrap
	python3 -m tests.fresh $(if $(strip $(PYTHON)),--python $(PYTHON)) $(FRESH)

check: .venv/.runtime  ## check the configuration in regions/
	@$(BIN)/gslb check

lint: .venv/.tools .cache/biome/.installed  ## run ruff, mypy --strict, the import contracts, and Biome for JavaScript and CSS
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIOME) check --error-on-warnings

reference: .venv/.runtime  ## regenerate docs/configuration.md and docs/metrics.md from the code
	@$(BIN)/python -m gslb.config.reference > docs/configuration.md
	@$(BIN)/python -m gslb.common.telemetry > docs/metrics.md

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
# Most tests of `make test` compute, and most of the others wait. There are port ranges for eight workers.
workers = $(shell n=$$(($$(nproc) + $(1))); echo $$((n < 8 ? n : 8)))

test: .venv/.tools  ## run the tests that need nothing outside .venv, as any user; PYTEST="-k dns" runs some
	$(BIN)/pytest --basic $(REPEATABLE) $(IN_PARALLEL) $(call workers,2) $(PYTEST)

test-all: .venv/.tools  ## run all tests, also those that need other programs, root or real time; lists what it had to skip
	@.ci/apt $$($(BIN)/python -m tests.support.needs) || true
	@# Debian has no Traefik and no Helm. Without them and without micromamba, their tests are skipped.
	@command -v traefik .cache/traefik/bin/traefik >/dev/null || ! command -v micromamba >/dev/null \
		|| micromamba create -qy -p $(CURDIR)/.cache/traefik -c conda-forge 'traefik=3' || true
	@command -v helm .cache/helm/bin/helm >/dev/null || ! command -v micromamba >/dev/null \
		|| micromamba create -qy -p $(CURDIR)/.cache/helm -c conda-forge $$(grep helm .ci/kubernetes.txt) || true
	$(BIN)/pytest $(REPEATABLE) $(IN_PARALLEL) $(call workers,3) $(PYTEST)

guards: .venv/.tools  ## remove each guard from a copy of the code: a test must fail
	.ci/apt redis-server:redis-server
	$(BIN)/pytest --numprocesses 3 --require-programs -m guards tests/repo/test_guards.py $(PYTEST)

image: .venv/.tools  ## build the image without Docker, in a separate Debian root, and test it
	.ci/apt buildah:buildah mmdebstrap:mmdebstrap
	$(BIN)/pytest -m image tests/repo/test_image.py

screenshots: .venv/.tools  ## take screenshots of the dashboard in light, dark and phone width, and an animation of a failover; TO=folder
	.ci/apt redis-server:redis-server chromium:chromium img2webp:webp
	$(BIN)/python -m tests.support.screenshots $(or $(TO),screenshots)

bench: .venv/.tools  ## compare CPU time with gdnsd, Knot, nginx and HAProxy; BENCH="--only dns" runs a part
	.ci/apt gdnsd:gdnsd nginx:nginx haproxy:haproxy dnsperf:dnsperf wrk:wrk taskset:util-linux \
		h2load:nghttp2-client openssl:openssl knotd:knot /usr/share/doc/knot-module-geoip:knot-module-geoip
	$(BIN)/python tests/bench/run.py $(BENCH)

compare-failures: .venv/.tools  ## count client errors when servers fail behind gslb, nginx and HAProxy; PAIRWISE=1 tries more gslb settings
	.ci/apt nginx:nginx haproxy:haproxy taskset:util-linux
	$(BIN)/python -m tests.failures --runs $(or $(RUNS),5) $(if $(PAIRWISE),--pairwise) $(FAILURES)

sessions: .venv/.tools  ## count the sessions that users of a shop lose in each event; SESSIONS="--only reload" runs some, SESSIONS=--docs updates the table in docs/sessions.md
	.ci/apt redis-server:redis-server chromium:chromium
	$(BIN)/pytest -m browser tests/sessions
	$(BIN)/python -m tests.sessions $(SESSIONS)

clients: .venv/.tools  ## measure when clients of a failed region are served again, with gslb and other products; CLIENTS=--help lists the options
	.ci/apt ip:iproute2 nft:nftables nginx:nginx unbound:unbound curl:curl go:golang-go java:default-jdk-headless \
		chromium:chromium dig:bind9-dnsutils nsd:nsd knotd:knot gdnsd:gdnsd pdns_server:pdns-server \
		/usr/share/doc/pdns-backend-bind:pdns-backend-bind /usr/share/doc/pdns-backend-geoip:pdns-backend-geoip
	@# Debian has no CoreDNS. Without it and without micromamba, the table lacks this product.
	-command -v coredns .cache/coredns/bin/coredns || micromamba create -qy -p .cache/coredns -c conda-forge coredns
	PATH="$$PATH:$(CURDIR)/.cache/coredns/bin" $(BIN)/python -m tests.clients $(CLIENTS)

drill-report: .venv/.runtime  ## run each drill RUNS times and print percentiles; KINDS="kill,slow" runs some
	.ci/apt redis-server:redis-server
	$(BIN)/gslb drill eu-west --runs $(or $(RUNS),50) --kinds $(or $(KINDS),all) --for 10s

attack: .venv/.tools  ## attack a cluster from every position during a region failure; ATTACK=--short tries one of each class
	.ci/apt redis-server:redis-server
	$(BIN)/python -m tests.attack $(ATTACK)

combinations: .venv/.tools  ## start every pair of documented settings with real nodes; COMBINATIONS="--seed 1" uses other combinations
	.ci/apt haproxy:haproxy curl:curl
	$(BIN)/python -m tests.combinations $(COMBINATIONS)

differential: .venv/.tools  ## send generated legitimate load through nginx and gslb for MINUTES; DIFFERENTIAL=--ci takes a minute, --help lists the options
	.ci/apt nginx:nginx ip:iproute2
	$(BIN)/python -m tests.differential --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(DIFFERENTIAL)

failover-load: .venv/.tools  ## kill a region with 5,000 busy TLS clients, which all reconnect at once; FAILOVER=--help lists the options
	.ci/apt ip:iproute2
	$(BIN)/python -m tests.differential.failover $(FAILOVER)

deployment: .venv/.tools  ## run the tutorial's cluster on three continents through loss and power-offs; DEPLOYMENT=--up leaves it running, --help lists the options
	.ci/apt ip:iproute2 nft:nftables systemd-analyze:systemd redis-server:redis-server nsd:nsd unbound:unbound \
		pebble:pebble dig:bind9-dnsutils curl:curl
	exec $(BIN)/python -m tests.lab.deployment $(DEPLOYMENT)

apps: .venv/.tools  ## run git, S3, Django, etcd, a browser and databases behind gslb; APPS="--only git" runs some
	.ci/apt ip:iproute2 curl:curl git:git lighttpd:lighttpd etcd:etcd-server etcdctl:etcd-client chromium:chromium \
		/usr/lib/python3/dist-packages/gunicorn:python3-gunicorn /usr/lib/python3/dist-packages/django:python3-django \
		/usr/lib/python3/dist-packages/boto3:python3-boto3 redis-server:redis-server \
		/usr/sbin/mariadbd:mariadb-server-core mariadb:mariadb-client-core \
		/usr/share/doc/postgresql:postgresql patroni:patroni /usr/lib/python3/dist-packages/etcd:python3-etcd
	@# Debian has no SeaweedFS. Without it and without micromamba, S3 fails.
	-command -v weed .cache/seaweedfs/bin/weed || micromamba create -qy -p .cache/seaweedfs -c conda-forge seaweedfs
	PATH="$$PATH:$(CURDIR)/.cache/seaweedfs/bin" $(BIN)/python -m tests.apps $(APPS)

testssl: .venv/.tools  ## scan a TLS listener and nginx with testssl.sh: it must find nothing more in gslb; TESTSSL="--protocols" runs some sections
	.ci/apt testssl:testssl.sh nginx:nginx
	$(BIN)/python -m tests.testssl $(TESTSSL)

acme-faults: .venv/.tools  ## order certificates from Pebble while an edge is killed, Redis is lost and the clock jumps
	.ci/apt pebble:pebble redis-server:redis-server unbound:unbound knotd:knot nsd:nsd
	$(BIN)/pytest -s --require-programs tests/e2e/acme_faults.py

kubernetes: .venv/.tools .cache/kubernetes/.installed  ## test the watcher and the Helm chart with two real Kubernetes API servers; PYTEST="-k 'not size'" is shorter
	.ci/apt ip:iproute2 redis-server:redis-server
	PATH="$(CURDIR)/.cache/kubernetes/bin:$$PATH" $(BIN)/pytest -s -p no:randomly --require-programs tests/kubernetes/proof.py $(PYTEST)

fuzz: .venv/.tools  ## search for inputs that are slow to process, for MINUTES
	$(BIN)/python -m tests.attack.fuzz --minutes $(MINUTES)

fuzz-codec: .venv/.tools  ## fuzz the codec of HTTP/2 under AddressSanitizer, for MINUTES; FUZZ=--planted tests the fuzzer
	.ci/apt clang:clang llvm-cov:llvm cmake:cmake /usr/share/doc/libclang-rt-dev:libclang-rt-dev
	$(BIN)/python -m tests.codec --minutes $(MINUTES) $(FUZZ)

fuzz-udp: .venv/.tools  ## fuzz the compiled UDP loop under AddressSanitizer, and compare it with the Python loop, for MINUTES
	.ci/apt gcc:gcc /usr/share/doc/python3-dev:python3-dev
	$(BIN)/python -m tests.attack.fuzz_udp --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(FUZZ)

MINUTES ?= 30
soak: .venv/.tools  ## run a cluster under load for MINUTES, with a random fault every 20 s; SEED=7 repeats one
	.ci/apt redis-server:redis-server ip:iproute2
	$(BIN)/python -m tests.chaos.soak --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

simulate: .venv/.tools  ## run whole clusters on a virtual clock through random faults for MINUTES; SEED=7 replays one, SIMULATE=--help lists the options
	$(BIN)/python -m tests.simulation $(if $(SEED),--seed $(SEED),--minutes $(MINUTES)) $(SIMULATE)

# Wheels only: to build a package from source, pip would fetch the newest release of its build dependencies.
LOCK := .cache/lock/bin/uv --quiet pip compile --upgrade --universal --generate-hashes --no-annotate \
	--only-binary :all: --emit-build-options --custom-compile-command "make lock"
lock:  ## lock the newest release of each package, with its hashes, in requirements*.txt
	PYTHON="$(PYTHON)" .ci/venv .cache/lock
	.cache/lock/bin/python -m pip --quiet install --upgrade uv
	$(LOCK) pyproject.toml --all-extras --output-file requirements-dev.txt
	$(LOCK) pyproject.toml --extra build --extra demo --constraint requirements-dev.txt --output-file requirements-demo.txt
	$(LOCK) pyproject.toml --extra build --constraint requirements-dev.txt --output-file requirements.txt
	$(LOCK) --group tools --python-version 3.11 --output-file .ci/requirements-tools.txt

newest:  ## run lint and the tests with the newest release of each package, in .cache/newest
	PYTHON="$(PYTHON)" .ci/venv .cache/newest
	.cache/newest/bin/python -m pip --quiet install --upgrade --upgrade-strategy eager --editable '.[build,test,lint]'
	$(MAKE) --assume-old=.venv/.tools BIN=.cache/newest/bin lint test-all

# Needs Python 3.11: old releases have no wheels for newer ones. pip fails if a lower bound can't be installed exactly.
oldest:  ## run the tests with the lowest release of each package that pyproject.toml allows, in .cache/oldest
	PYTHON="$(PYTHON)" .ci/venv .cache/oldest
	sed -nE 's/^[^#"]*"([a-z0-9.-]+)(\[[a-z]+\])?>=([0-9.]+).*/\1==\3/p' pyproject.toml > .cache/oldest/bounds.txt
	.cache/oldest/bin/python -m pip --quiet install --only-binary :all: --constraint .cache/oldest/bounds.txt \
		--editable '.[build,test]'
	$(MAKE) --assume-old=.venv/.tools BIN=.cache/oldest/bin test-all

clean:  ## remove .venv and all generated files
	rm -rf .venv .gslb build dist *.egg-info .coverage .cache gslb/edge/dns/*.so
	find . -name __pycache__ -prune -exec rm -rf {} + -o -name '.*_cache' -prune -exec rm -rf {} +
