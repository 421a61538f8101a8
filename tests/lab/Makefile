# The long runs: see README.md. `make -C tests/lab` lists them. Each installs what it needs.
ROOT := $(abspath ../..)
# All recipes run at the top of the repository.
SHELL := /usr/bin/env
.SHELLFLAGS := --chdir=../.. bash -c
MAKEFLAGS += --no-print-directory
BIN := .venv/bin
MINUTES ?= 30
OLDEST_PYTHON := $(firstword $(shell deploy/pythons list))
export PATH := $(PATH):/usr/sbin:/sbin
unexport PYTHONDONTWRITEBYTECODE

.NOTPARALLEL:
.PHONY: help .venv fresh guards image screenshots cluster clients overload drill-report attack combinations differential failover-load deployment primary apps servers paths testssl acme-faults kubernetes fuzz fuzz-codec fuzz-framing fuzz-udp soak newest python-release oldest

help:  ## list the targets
	@grep -E '^[a-z-]+:.*##' tests/lab/Makefile | sed -E 's/:[^#]*## */\t/' | expand -t 18

.venv:
	@$(MAKE) --silent .venv

../../.cache/kubernetes/.installed: ../../.ci/kubernetes.txt
	@command -v micromamba >/dev/null || { echo "Kubernetes comes from conda-forge: install micromamba first" >&2; exit 1; }
	rm -rf .cache/kubernetes
	micromamba create --quiet --yes --prefix $(ROOT)/.cache/kubernetes --channel conda-forge --file .ci/kubernetes.txt
	@touch .cache/kubernetes/.installed

# The Django of Debian 12 has no CONN_HEALTH_CHECKS.
../../.cache/django/.installed: deployment/primary/requirements.txt | .venv
	rm -rf .cache/django
	$(BIN)/python -m pip --quiet install --target .cache/django --requirement tests/lab/$<
	@touch .cache/django/.installed

../../.cache/servers/.installed: interop/servers/requirements.txt | .venv
	rm -rf .cache/servers
	$(BIN)/python -m pip --quiet install --require-hashes --no-deps --target .cache/servers --requirement tests/lab/$<
	@touch .cache/servers/.installed

fresh:  ## run `make demo` and `make test` as an ordinary user on a new, minimal Debian; FRESH=--help lists the options
	.ci/apt mmdebstrap:mmdebstrap
	"$$(deploy/pythons choose)" -m tests.lab.deployment.fresh $(FRESH)

guards: .venv  ## remove each guard from a copy of the code: a test must fail
	.ci/apt redis-server:redis-server
	$(BIN)/pytest --numprocesses 3 --require-programs -m guards tests/integration/repo/test_guards.py $(PYTEST)

image: .venv  ## build the image without Docker, in a separate Debian root, and test it
	.ci/apt buildah:buildah mmdebstrap:mmdebstrap
	$(BIN)/pytest -m image tests/integration/repo/test_image.py

screenshots: .venv  ## take screenshots of the dashboard in light, dark and phone width, and an animation of a failover; TO=folder
	.ci/apt redis-server:redis-server chromium:chromium img2webp:webp
	$(BIN)/python -m tests.lab.screenshots $(or $(TO),screenshots)

cluster: .venv  ## measure the traffic and the CPU time of nodes in clusters of 5 to 102; CLUSTER=--help lists the options
	.ci/apt ip:iproute2 nft:nftables redis-server:redis-server
	$(BIN)/python -m tests.lab.bench.cluster_cost $(CLUSTER)

clients: .venv  ## measure when clients of a failed region are served again, with gslb and gdnsd; CLIENTS=--help lists the options
	.ci/apt ip:iproute2 nft:nftables nginx:nginx unbound:unbound curl:curl go:golang-go java:default-jdk-headless \
		chromium:chromium firefox-esr:firefox-esr certutil:libnss3-tools dig:bind9-dnsutils gdnsd:gdnsd
	$(BIN)/python -m tests.lab.bench.clients $(CLIENTS)

overload: .venv  ## overload gunicorn, Node and nginx behind gslb and HAProxy, with and without a limit; OVERLOAD=--help lists the options
	.ci/apt ip:iproute2 haproxy:haproxy nginx:nginx node:nodejs /usr/lib/python3/dist-packages/gunicorn:python3-gunicorn
	exec $(BIN)/python -m tests.lab.bench.overload $(OVERLOAD)

drill-report: .venv  ## run each drill RUNS times, until one fails; KINDS="kill delay" runs some
	.ci/apt redis-server:redis-server
	for kind in $(or $(KINDS),kill servers slow errors blackhole delay flap partition redis-loss); do \
		for run in $$(seq $(or $(RUNS),1)); do $(BIN)/gslb drill eu-west --kind $$kind --for 10s || exit; done; \
	done

attack: .venv  ## attack a cluster from every position during a region failure; ATTACK=--short tries one of each class
	.ci/apt redis-server:redis-server
	$(BIN)/python -m tests.lab.chaos.attack $(ATTACK)

combinations: .venv  ## test all pairs of settings with real nodes; COMBINATIONS=--share runs a few rows, --help lists the options
	.ci/apt redis-server:redis-server
	$(BIN)/python -m tests.lab.combinations $(COMBINATIONS)

differential: .venv  ## send generated legitimate load through nginx and gslb for MINUTES; DIFFERENTIAL=--ci takes a minute, --help lists the options
	.ci/apt nginx:nginx ip:iproute2 \
		/usr/lib/python3/dist-packages/gunicorn:python3-gunicorn /usr/lib/python3/dist-packages/django:python3-django
	$(BIN)/python -m tests.lab.interop.differential --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(DIFFERENTIAL)

failover-load: .venv  ## kill a region with 5,000 busy TLS clients, which all reconnect at once; FAILOVER=--help lists the options
	.ci/apt ip:iproute2
	$(BIN)/python -m tests.lab.interop.differential.failover $(FAILOVER)

deployment: .venv  ## run the tutorial's cluster on three continents through loss and power-offs; DEPLOYMENT=--up leaves it running, --help lists the options
	.ci/apt ip:iproute2 nft:nftables systemd-analyze:systemd redis-server:redis-server nsd:nsd unbound:unbound \
		pebble:pebble dig:bind9-dnsutils curl:curl
	exec $(BIN)/python -m tests.lab.deployment $(DEPLOYMENT)

primary: .venv ../../.cache/django/.installed  ## move the primary database of Django under load, in that deployment; PRIMARY=--help lists the options
	.ci/apt ip:iproute2 nft:nftables systemd-analyze:systemd redis-server:redis-server nsd:nsd unbound:unbound \
		pebble:pebble dig:bind9-dnsutils curl:curl chromium:chromium etcd:etcd-server \
		/usr/share/doc/postgresql:postgresql patroni:patroni /usr/lib/python3/dist-packages/etcd:python3-etcd
	exec $(BIN)/python -m tests.lab.deployment.primary $(PRIMARY)

apps: .venv  ## run git, S3, Django, etcd, a browser and databases behind gslb; APPS="--only git" runs some
	.ci/apt ip:iproute2 curl:curl git:git lighttpd:lighttpd etcd:etcd-server etcdctl:etcd-client chromium:chromium \
		/usr/lib/python3/dist-packages/gunicorn:python3-gunicorn /usr/lib/python3/dist-packages/django:python3-django \
		/usr/lib/python3/dist-packages/boto3:python3-boto3 redis-server:redis-server \
		/usr/sbin/mariadbd:mariadb-server-core mariadb:mariadb-client-core \
		/usr/lib/galera:galera-4 wsrep_sst_rsync:mariadb-server rsync:rsync \
		/usr/share/doc/postgresql:postgresql patroni:patroni /usr/lib/python3/dist-packages/etcd:python3-etcd
	@# Debian has no SeaweedFS. Without it and without micromamba, S3 fails.
	-command -v weed .cache/seaweedfs/bin/weed || micromamba create -qy -p .cache/seaweedfs -c conda-forge seaweedfs
	PATH="$$PATH:$(ROOT)/.cache/seaweedfs/bin" $(BIN)/python -m tests.lab.interop.apps $(APPS)

servers: .venv ../../.cache/servers/.installed  ## reload, restart and overload real servers behind gslb, nginx and HAProxy; SERVERS=--help lists the options
	.ci/apt ip:iproute2 nginx:nginx haproxy:haproxy node:nodejs puma:puma /usr/share/doc/ruby-rack:ruby-rack \
		apache2:apache2-bin /usr/lib/apache2/modules/libphp8.2.so:libapache2-mod-php8.2 \
		uwsgi:uwsgi-core /usr/lib/uwsgi/plugins/python3_plugin.so:uwsgi-plugin-python3
	exec $(BIN)/python -m tests.lab.interop.servers $(SERVERS)

paths: .venv  ## look for a spelling of a restricted path that passes, with real servers; SEED=7 tries others
	.ci/apt nginx:nginx go:golang-go node:nodejs /usr/share/nodejs/express:node-express javac:default-jdk-headless \
		/usr/share/java/tomcat10-embed-core.jar:libtomcat10-embed-java \
		/usr/lib/python3/dist-packages/gunicorn:python3-gunicorn /usr/lib/python3/dist-packages/flask:python3-flask
	$(BIN)/python -m tests.lab.interop.paths $(if $(SEED),--seed $(SEED))

testssl: .venv  ## scan a TLS listener and nginx with testssl.sh: it must find nothing more in gslb; TESTSSL="--protocols" runs some sections
	.ci/apt testssl:testssl.sh nginx:nginx
	$(BIN)/python -m tests.lab.interop.testssl $(TESTSSL)

acme-faults: .venv  ## order certificates from Pebble while an edge is killed, Redis is lost and the clock jumps
	.ci/apt pebble:pebble redis-server:redis-server unbound:unbound knotd:knot nsd:nsd
	$(BIN)/pytest -s --require-programs tests/lab/chaos/acme_faults.py

kubernetes: .venv ../../.cache/kubernetes/.installed  ## test the watcher and the Helm chart with two real Kubernetes clusters; PYTEST="-k 'not size'" is shorter
	.ci/apt ip:iproute2 nft:nftables mmdebstrap:mmdebstrap buildah:buildah containerd:containerd runc:runc \
		/usr/lib/cni/ptp:containernetworking-plugins
	PATH="$(ROOT)/.cache/kubernetes/bin:$$PATH" $(BIN)/pytest -s -p no:randomly --require-programs \
		tests/lab/interop/kubernetes/chart.py tests/lab/interop/kubernetes/watcher.py $(PYTEST)

fuzz: .venv  ## search for inputs that are slow to process, for MINUTES
	$(BIN)/python -m tests.lab.fuzz.messages --minutes $(MINUTES) $(FUZZ)

fuzz-codec: .venv  ## fuzz the codec of HTTP/2 under AddressSanitizer, for MINUTES; FUZZ=--planted tests the fuzzer
	.ci/apt clang:clang llvm-cov:llvm cmake:cmake /usr/share/doc/libclang-rt-dev:libclang-rt-dev
	$(BIN)/python -m tests.lab.fuzz.codec --minutes $(MINUTES) $(FUZZ)

fuzz-framing: .venv  ## fuzz HTTP/1.1 for MINUTES: h11 and llhttp must read what the proxy forwards as it did
	$(BIN)/python -m tests.lab.fuzz.framing --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

fuzz-udp: .venv  ## fuzz the compiled UDP loop under AddressSanitizer, and compare it with the Python loop, for MINUTES
	.ci/apt gcc:gcc
	$(BIN)/python -m tests.lab.fuzz.udp --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(FUZZ)

soak: .venv  ## run a cluster under load for MINUTES, with a fault or a change every 20 s: nothing may keep growing; SEED=7 repeats one
	.ci/apt redis-server:redis-server ip:iproute2
	$(BIN)/python -m tests.lab.chaos.soak --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

newest:  ## run lint and the tests with the newest release of each package, in .cache/newest
	PYTHON="$(PYTHON)" .ci/venv .cache/newest
	.cache/newest/bin/python -m pip --quiet install --upgrade --upgrade-strategy eager --editable '.[build,test,lint]'
	$(MAKE) --assume-old=.venv/.tools BIN=.cache/newest/bin lint test-all

python-release:  ## fail if a Python has been released that is newer than the supported ones
	@$(MAKE) --silent .cache/uv
	PATH="$(ROOT)/.cache/uv/bin:$$PATH" .ci/check-python-release

# Old releases have no wheels for a newer Python. pip fails if a lower bound can't be installed exactly.
oldest:  ## run the tests with the lowest release of each package that pyproject.toml allows, in .cache/oldest
	PYTHON="$(or $(PYTHON),python$(OLDEST_PYTHON))" .ci/venv .cache/oldest
	sed -nE 's/^[^#"]*"([a-z0-9.-]+)(\[[a-z]+\])?>=([0-9.]+).*/\1==\3/p' pyproject.toml > .cache/oldest/bounds.txt
	.cache/oldest/bin/python -m pip --quiet install --only-binary :all: --constraint .cache/oldest/bounds.txt \
		--editable '.[build,test]'
	$(MAKE) --assume-old=.venv/.tools BIN=.cache/oldest/bin test-all
