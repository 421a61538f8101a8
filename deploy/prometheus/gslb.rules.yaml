# Alerting rules for the metrics of all nodes (docs/metrics.md). promtool check rules deploy/prometheus/gslb.rules.yaml
groups:
  - name: gslb
    rules:
      - record: gslb:http_request_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (le, pool) (rate(gslb_http_request_seconds_bucket[5m])))

      # ------------------------------------------------------------ edge availability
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
      - alert: GslbEdgeDown
        expr: >-
          max by (node) (last_over_time(gslb_build_info{role="edge"}[1d]))
          unless max by (node) (gslb_build_info{role="edge"})
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "edge {{ $labels.node }} can't be reached; resolvers query the others"}
      - alert: GslbNoDnsAnswers
        expr: >-
          sum(rate(gslb_dns_answers_total[5m])) == 0
          and sum(rate(gslb_dns_queries_total{transport="udp"}[1d])) > 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "no edge answers DNS queries, or none arrive: run gslb delegation --verify"}
      - alert: GslbEdgeWithoutDnsAnswers
        expr: >-
          sum by (instance) (rate(gslb_dns_answers_total[5m])) == 0
          and sum by (instance) (rate(gslb_dns_queries_total{transport="udp"}[1d])) > 0
          and on () sum(rate(gslb_dns_answers_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} answers no DNS queries, but other edges do"}

      # ------------------------------------------------------------ client impact
      - alert: GslbServiceAllDown
        expr: max by (service) (gslb_service_regions_up) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} has no region that is up: it fails open according to when_all_down"
      - alert: GslbPoolWithoutServers
        expr: >-
          sum by (instance, pool) (gslb_server_up) == 0
          unless on (instance) (label_replace(gslb_build_info, "region", "$1", "node", "(.*)/.*")
          and on (region) gslb_region_state{state="draining"} == 1)
        for: 15s
        labels: {severity: critical}
        annotations: {summary: "pool {{ $labels.pool }} at {{ $labels.instance }} has no server left"}
      - alert: GslbServerErrors
        expr: >-
          sum by (instance, pool) (rate(gslb_http_requests_total{code="5xx"}[5m]))
          / sum by (instance, pool) (rate(gslb_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $value | humanizePercentage }} of pool {{ $labels.pool }}'s responses are 5xx"}
      - alert: GslbServfail
        expr: sum by (instance) (rate(gslb_dns_answers_total{rcode="SERVFAIL"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} answers SERVFAIL"}

      # ------------------------------------------------------------ failover
      - alert: GslbRegionDown
        expr: >-
          max by (region) (gslb_region_up) == 0
          unless max by (region) (gslb_region_state{state="draining"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "region {{ $labels.region }} is down at all edges; traffic goes to the other regions"}
      - alert: GslbEdgesDisagree
        expr: max by (region) (gslb_region_up) != min by (region) (gslb_region_up)
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "edges disagree about region {{ $labels.region }}"}
      - alert: GslbRegionsHeld
        expr: gslb_regions_held > 0
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} holds the state of regions: too many are failing at once"}
      - alert: GslbObserverSuspect
        expr: gslb_suspect_observers > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} ignores observers that see no region up while others do"}
      - alert: GslbRegionShort
        expr: gslb_own_capacity_ratio < 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} reports that it can serve {{ $value | humanizePercentage }} of its clients"}
      - alert: GslbRegionFailoverNowhere
        expr: sum by (instance) (rate(gslb_region_failover_total{result="no_region"}[1m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has requests that no region can serve"}
      - alert: GslbIsolated
        expr: gslb_isolated == 1
        for: 15s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} reaches no region and uses the last known good state"}
      - alert: GslbWatchersDown
        expr: max by (region) (gslb_watchers_up) == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "no watcher reads the cluster of {{ $labels.region }}; its names don't follow their pods"}
      - alert: GslbStateStale
        expr: gslb_state_stale == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} uses the last known good state from disk"}

      # ------------------------------------------------------------ not urgent
      - alert: GslbStoreAway
        expr: gslb_store_up == 0
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} can't reach {{ $labels.endpoint }}; it continues without it"}
      - alert: GslbReloadRefused
        expr: increase(gslb_config_reloads_total{result="refused"}[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} refused a configuration; run gslb check"}
      - alert: GslbWorkersReplaced
        expr: sum by (instance) (increase(gslb_worker_restarts_total[15m])) > 2
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} keeps replacing processes"}
      - alert: GslbWorkerDown
        expr: gslb_worker_up == 0
        for: 30s
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.role }} {{ $labels.index }} of {{ $labels.instance }} is not running"}
      - alert: GslbGeoDatabaseBroken
        expr: gslb_geo_database_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} can't read its GeoIP file and uses the previous one"}
      - alert: GslbServerDown
        expr: gslb_server_up == 0
        for: 5m
        labels: {severity: info}
        annotations: {summary: "server {{ $labels.server }} of pool {{ $labels.pool }} is out"}
