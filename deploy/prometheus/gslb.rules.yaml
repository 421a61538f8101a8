# Alerting rules for the metrics of all nodes (docs/reference/metrics.md). promtool check rules deploy/prometheus/gslb.rules.yaml
groups:
  - name: gslb
    rules:
      # The alerts of gslb (docs/reference/problems.md). Remove these two if gslb sends them to Alertmanager itself.
      - alert: GslbPage
        expr: max by (rule, subject) (gslb_alert_firing{level="page"}) == 1
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.rule }} {{ $labels.subject }}: run gslb status"}
      - alert: GslbTicket
        expr: max by (rule, subject) (gslb_alert_firing{level="ticket"}) == 1
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.rule }} {{ $labels.subject }}: run gslb status"}

      # Dead nodes, which can't report themselves
      - alert: GslbAllEdgesDown
        expr: count(last_over_time(gslb_build_info{role="edge"}[1d])) unless count(gslb_build_info{role="edge"})
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "none of {{ $value }} edges can be reached: without them, clients find no region"}
      - alert: GslbOneEdgeLeft
        expr: >-
          count(max by (node) (gslb_build_info{role="edge"})) == 1
          and count(max by (node) (last_over_time(gslb_build_info{role="edge"}[1d]))) > 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "only one edge can be reached: if it fails, too, clients find no region"}
      - alert: GslbNodeDown
        expr: max by (instance) (up{job="gslb"}) == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "the node at {{ $labels.instance }} can't be reached"}

      # Vanished traffic
      - alert: GslbNoDnsAnswers
        expr: >-
          sum(rate(gslb_dns_answers_total[5m])) == 0
          and sum(rate(gslb_dns_queries_total{transport="udp"}[1d])) > 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "no edge answers DNS queries, or none arrive: run gslb zone delegation --verify"}
      - alert: GslbEdgeWithoutDnsAnswers
        expr: >-
          sum by (instance) (rate(gslb_dns_answers_total[5m])) == 0
          and sum by (instance) (rate(gslb_dns_queries_total{transport="udp"}[1d])) > 0
          and on () sum(rate(gslb_dns_answers_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} answers no DNS queries, but other edges do"}
