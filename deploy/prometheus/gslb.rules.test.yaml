# Unit tests for the paging alerts. promtool test rules gslb.rules.test.yaml
rule_files: [gslb.rules.yaml]
evaluation_interval: 5s
tests:
  - name: a dead edge is a ticket while two others live, and then the next one pages
    interval: 5s
    input_series:
      - {series: 'gslb_build_info{instance="e1", node="edge-1", role="edge", version="1"}', values: '1x10 stale'}
      - {series: 'gslb_build_info{instance="e2", node="edge-2", role="edge", version="1"}', values: '1x60 stale'}
      - {series: 'gslb_build_info{instance="e3", node="edge-3", role="edge", version="1"}', values: '1x120'}
      - {series: 'up{instance="e1", job="gslb"}', values: '1x10 0x110'}
      - {series: 'gslb_build_info{instance="r1", node="eu/a", role="region", version="1"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 5m, alertname: GslbAllEdgesDown, exp_alerts: []}
      - eval_time: 5m
        alertname: GslbNodeDown
        exp_alerts:
          - exp_labels: {instance: e1, severity: warning}
            exp_annotations: {summary: "the node at e1 can't be reached"}
      - {eval_time: 5m, alertname: GslbOneEdgeLeft, exp_alerts: []}
      - eval_time: 8m
        alertname: GslbOneEdgeLeft
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "only one edge can be reached: if it fails, too, clients find no region"}
  - name: an alert of gslb fires once with its level, unless it is pending
    interval: 5s
    input_series:
      - {series: 'gslb_alert_firing{instance="e1", level="page", rule="region_down", subject="eu"}', values: '1x5'}
      - {series: 'gslb_alert_firing{instance="e2", level="page", rule="region_down", subject="eu"}', values: '1x5'}
      - {series: 'gslb_alert_firing{instance="e1", level="page", rule="latency", subject="eu/web"}', values: '0x5'}
      - {series: 'gslb_alert_firing{instance="e1", level="ticket", rule="override_stale", subject="us"}', values: '1x5'}
    alert_rule_test:
      - eval_time: 10s
        alertname: GslbPage
        exp_alerts:
          - exp_labels: {rule: region_down, subject: eu, severity: critical}
            exp_annotations: {summary: "region_down eu: run gslb status"}
      - eval_time: 10s
        alertname: GslbTicket
        exp_alerts:
          - exp_labels: {rule: override_stale, subject: us, severity: warning}
            exp_annotations: {summary: "override_stale us: run gslb status"}
  - name: all edges dead page
    interval: 5s
    input_series:
      - {series: 'gslb_build_info{instance="e1", node="edge-1", role="edge", version="1"}', values: '1x10 stale'}
      - {series: 'gslb_build_info{instance="e2", node="edge-2", role="edge", version="1"}', values: '1x20 stale'}
      - {series: 'gslb_build_info{instance="r1", node="eu/a", role="region", version="1"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 2m, alertname: GslbAllEdgesDown, exp_alerts: []}
      - eval_time: 2m30s
        alertname: GslbAllEdgesDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "none of 2 edges can be reached: without them, clients find no region"}
  - name: edges that live but answer nothing page; one of several is a ticket
    interval: 5s
    input_series:
      - {series: 'gslb_dns_queries_total{instance="e1", transport="udp"}', values: '0+2000x120 240000x240'}
      - {series: 'gslb_dns_queries_total{instance="e2", transport="udp"}', values: '0+2000x240 480000x120'}
      - {series: 'gslb_dns_answers_total{instance="e1", rcode="NOERROR"}', values: '0+2000x120 240000x240'}
      - {series: 'gslb_dns_answers_total{instance="e2", rcode="NOERROR"}', values: '0+2000x240 480000x120'}
    alert_rule_test:
      - {eval_time: 20m, alertname: GslbNoDnsAnswers, exp_alerts: []}
      - eval_time: 20m30s
        alertname: GslbEdgeWithoutDnsAnswers
        exp_alerts:
          - exp_labels: {instance: e1, severity: warning}
            exp_annotations: {summary: "e1 answers no DNS queries, but other edges do"}
      - eval_time: 27m
        alertname: GslbNoDnsAnswers
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "no edge answers DNS queries, or none arrive: run gslb zone delegation --verify"}
