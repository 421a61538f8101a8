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
      - {series: 'gslb_build_info{instance="r1", node="eu/a", role="region", version="1"}', values: '1x60'}
    alert_rule_test:
      - {eval_time: 5m, alertname: GslbAllEdgesDown, exp_alerts: []}
      - eval_time: 5m
        alertname: GslbEdgeDown
        exp_alerts:
          - exp_labels: {node: edge-1, severity: warning}
            exp_annotations: {summary: "edge edge-1 can't be reached; resolvers query the others"}
      - {eval_time: 5m, alertname: GslbOneEdgeLeft, exp_alerts: []}
      - eval_time: 8m
        alertname: GslbOneEdgeLeft
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "only one edge can be reached: if it fails, too, clients find no region"}
  - name: a pool whose requests fail pages
    interval: 5s
    input_series:
      - {series: 'gslb_http_requests_total{instance="r1", pool="web", code="2xx"}', values: '0+90x200'}
      - {series: 'gslb_http_requests_total{instance="r1", pool="web", code="5xx"}', values: '0+10x200'}
    alert_rule_test:
      - eval_time: 15m
        alertname: GslbServerErrors
        exp_alerts:
          - exp_labels: {instance: r1, pool: web, severity: critical}
            exp_annotations: {summary: "10% of pool web's responses are 5xx"}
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
            exp_annotations: {summary: "no edge answers DNS queries, or none arrive: run gslb delegation --verify"}
  - name: a planned drain pages nobody, even if the region's servers are stopped then
    interval: 5s
    input_series:
      - {series: 'gslb_build_info{instance="e1", node="edge-1", role="edge", version="1"}', values: '1x60'}
      - {series: 'gslb_build_info{instance="r1", node="eu/a", role="region", version="1"}', values: '1x60'}
      - {series: 'gslb_region_up{instance="e1", region="eu"}', values: '1x5 0x55'}
      - {series: 'gslb_region_state{instance="e1", region="eu", state="draining"}', values: '0x5 1x55'}
      - {series: 'gslb_region_up{instance="e1", region="us"}', values: '1x60'}
      - {series: 'gslb_service_regions_up{instance="e1", service="www"}', values: '2x5 1x55'}
      - {series: 'gslb_server_up{instance="r1", pool="web", server="a"}', values: '1x10 0x50'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'count_over_time(ALERTS{severity="critical"}[5m])', exp_samples: []}
  - name: a region that is down at every edge pages after its time, one that an edge sees up does not
    interval: 5s
    input_series:
      - {series: 'gslb_region_up{instance="e1", region="eu"}', values: '1x2 0x20'}
      - {series: 'gslb_region_up{instance="e2", region="eu"}', values: '1x2 0x20'}
      - {series: 'gslb_region_up{instance="e1", region="us"}', values: '1x2 0x20'}
      - {series: 'gslb_region_up{instance="e2", region="us"}', values: '1x22'}
    alert_rule_test:
      - {eval_time: 30s, alertname: GslbRegionDown, exp_alerts: []}
      - eval_time: 60s
        alertname: GslbRegionDown
        exp_alerts:
          - exp_labels: {region: eu, severity: critical}
            exp_annotations: {summary: "region eu is down at all edges; traffic goes to the other regions"}
  - name: a service whose regions are all down pages
    interval: 5s
    input_series:
      - {series: 'gslb_service_regions_up{instance="e1", service="www"}', values: '0x10'}
      - {series: 'gslb_service_regions_up{instance="e1", service="api"}', values: '1x10'}
    alert_rule_test:
      - eval_time: 30s
        alertname: GslbServiceAllDown
        exp_alerts:
          - exp_labels: {service: www, severity: critical}
            exp_annotations: {summary: "www has no region that is up: it fails open according to when_all_down"}
  - name: a pool without a server pages
    interval: 5s
    input_series:
      - {series: 'gslb_server_up{instance="r1", pool="web", server="a"}', values: '0x10'}
      - {series: 'gslb_server_up{instance="r1", pool="web", server="b"}', values: '0x10'}
      - {series: 'gslb_server_up{instance="r1", pool="api", server="a"}', values: '1x10'}
      - {series: 'gslb_server_up{instance="r1", pool="api", server="b"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 30s
        alertname: GslbPoolWithoutServers
        exp_alerts:
          - exp_labels: {instance: r1, pool: web, severity: critical}
            exp_annotations: {summary: "pool web at r1 has no server left"}
  - name: an isolated node, held regions and requests that nobody can serve page
    interval: 5s
    input_series:
      - {series: 'gslb_isolated{instance="e1"}', values: '1x30'}
      - {series: 'gslb_isolated{instance="e2"}', values: '0x30'}
      - {series: 'gslb_regions_held{instance="e1"}', values: '2x30'}
      - {series: 'gslb_regions_held{instance="e2"}', values: '0x30'}
      - {series: 'gslb_region_failover_total{instance="r1", result="no_region"}', values: '0+5x30'}
      - {series: 'gslb_region_failover_total{instance="r2", result="no_region"}', values: '7x30'}
    alert_rule_test:
      - eval_time: 30s
        alertname: GslbIsolated
        exp_alerts:
          - exp_labels: {instance: e1, severity: critical}
            exp_annotations: {summary: "e1 reaches no region and uses the last known good state"}
      - eval_time: 5s
        alertname: GslbRegionsHeld
        exp_alerts:
          - exp_labels: {instance: e1, severity: critical}
            exp_annotations: {summary: "e1 holds the state of regions: too many are failing at once"}
      - eval_time: 2m
        alertname: GslbRegionFailoverNowhere
        exp_alerts:
          - exp_labels: {instance: r1, severity: critical}
            exp_annotations: {summary: "r1 has requests that no region can serve"}

  - name: watchers are down only if no node sees one
    interval: 1m
    input_series:
      - {series: 'gslb_watchers_up{instance="e1",region="eu"}', values: "0x5"}
      - {series: 'gslb_watchers_up{instance="e1",region="us"}', values: "0x5"}
      - {series: 'gslb_watchers_up{instance="e2",region="us"}', values: "2x5"}
    alert_rule_test:
      - eval_time: 3m
        alertname: GslbWatchersDown
        exp_alerts:
          - exp_labels: {region: eu, severity: critical}
            exp_annotations: {summary: "no watcher reads the cluster of eu; its names don't follow their pods"}
