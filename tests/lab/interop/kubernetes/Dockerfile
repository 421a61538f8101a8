# Stands in for the images of Redis, of an application and of a pod's sandbox ("pause").
ARG PYTHON
FROM ${PYTHON}
RUN apt-get update && apt-get install --yes --no-install-recommends redis-server && rm -r /var/lib/apt/lists/*
COPY web_server.py /
ENTRYPOINT ["sleep", "infinity"]
