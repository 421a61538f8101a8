# How Prometheus scrapes gslb: every node's admin address. promtool check config prometheus.yaml
# For a cluster from `gslb init`, run `gslb generate prometheus` instead: docs/howto/admin.md
# Unless gslb.yaml has `admin: {metrics: open}`, add `authorization: {credentials_file: gslb.token}` to the job, with a
# token from `gslb generate token prometheus`. With `admin.tls`, add `scheme: https` and a `tls_config`.
global:
  scrape_interval: 5s          # a region fails over within seconds
  evaluation_interval: 5s
rule_files: [gslb.rules.yaml]
scrape_configs:
  - job_name: gslb
    static_configs:
      - targets: ["192.0.2.53:9470", "198.51.100.53:9470"]      # edges
        labels: {role: edge}
      - targets: ["192.0.2.10:9471", "198.51.100.10:9471"]      # regions
        labels: {role: region}
