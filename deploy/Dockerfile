# One image for every role: `gslb edge …` or `gslb region …` is the command.
#   docker build -f deploy/Dockerfile -t gslb .
ARG PYTHON=python:3.15.1-slim-trixie
FROM ${PYTHON} AS build
# The compiler is for the DNS server's C module, and stays in this stage.
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
WORKDIR /src
COPY requirements.txt ./
RUN python -m venv /opt/gslb \
    && /opt/gslb/bin/pip install --no-cache-dir --disable-pip-version-check --no-deps --require-hashes -r requirements.txt
COPY pyproject.toml README.md LICENSE ./
COPY deploy/hatch_build.py deploy/
COPY gslb gslb
COPY regions regions
COPY data data
RUN /opt/gslb/bin/pip install --no-cache-dir --disable-pip-version-check --no-deps --no-build-isolation . \
    && /opt/gslb/bin/pip check \
    && /opt/gslb/bin/python -P -c 'import gslb.edge.dns._speedups' \
    && ln -s "$(/opt/gslb/bin/python -P -c 'from gslb.common.packaged_data import geo_database; print(geo_database())')" /opt/gslb/gslb-geo.mmdb

FROM ${PYTHON}
RUN apt-get update && apt-get install --yes --no-install-recommends tini && rm -r /var/lib/apt/lists/*
RUN groupadd --system --gid 10001 gslb \
    && useradd --system --uid 10001 --gid gslb --no-create-home --home-dir /var/lib/gslb gslb \
    && install -d -o gslb -g gslb -m 0700 /var/lib/gslb
COPY --from=build /opt/gslb /opt/gslb
ENV PATH=/opt/gslb/bin:$PATH PYTHONDONTWRITEBYTECODE=1 GSLB_HEALTH=http://127.0.0.1:9470/healthz
USER 10001:10001
WORKDIR /var/lib/gslb
VOLUME /var/lib/gslb
# 9470 is the admin address of the sample configurations here; set GSLB_HEALTH if yours differs.
# The empty ProxyHandler ignores HTTP_PROXY, since a proxy can't reach the container's loopback.
HEALTHCHECK --interval=5s --timeout=3s --start-period=10s --retries=3 \
    CMD ["python", "-c", "import os, urllib.request as r; r.build_opener(r.ProxyHandler({})).open(os.environ['GSLB_HEALTH'], timeout=2)"]
# The node stops its own workers, after draining them for 10 seconds.
STOPSIGNAL SIGTERM
# As PID 1, Python would miss a TERM while it starts, and leave the orphans of `exec` checks and hooks as zombies.
ENTRYPOINT ["tini", "-s", "--", "gslb"]
CMD ["--help"]
