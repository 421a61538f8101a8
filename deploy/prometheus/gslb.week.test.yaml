# A normal week, with daily cycles, a marketing mail and a deploy, must not page.
# promtool test rules gslb.week.test.yaml
rule_files: [gslb.rules.yaml]
evaluation_interval: 15m
tests:
  - name: a calm week
    interval: 1m
    input_series:
      - {series: 'gslb_build_info{instance="e1", node="edge-1", role="edge", version="1"}', values: '1x4000 stale'}
      - {series: 'gslb_build_info{instance="e1", node="edge-1", role="edge", version="2"}', values: '_x4001 1x6078'}
      - {series: 'gslb_build_info{instance="e2", node="edge-2", role="edge", version="1"}', values: '1x4010 stale'}
      - {series: 'gslb_build_info{instance="e2", node="edge-2", role="edge", version="2"}', values: '_x4011 1x6068'}
      # nights with a query in ten minutes, days with two a second; the mail is on the third day
      - series: 'gslb_dns_queries_total{instance="e1", transport="udp"}'
        values: &queries '0+120x720 86400+0.1x720 86472+120x720 172872+0.1x720 172944+9000x120 1252944+120x600 0+0.1x720 72+120x720 86472+0.1x720 86544+120x720 172944+0.1x720 173016+120x720 259416+0.1x720 259488+120x720 345888+0.1x720'
      - {series: 'gslb_dns_answers_total{instance="e1", rcode="NOERROR"}', values: *queries}
      - {series: 'gslb_dns_answers_total{instance="e2", rcode="NOERROR"}', values: *queries}
      - {series: 'gslb_dns_queries_total{instance="e2", transport="udp"}', values: *queries}
    promql_expr_test:
      - {eval_time: 7d, expr: 'count_over_time(ALERTS{alertstate="firing"}[7d])', exp_samples: []}
