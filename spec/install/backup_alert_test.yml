# Tests KvserverNoBackup, which needs days of samples, and therefore a longer evaluation interval than alerts_test.yml.
rule_files: [../../lua/install/alerts.yml]
evaluation_interval: 1h
tests:
  - name: backups stop after two days, and refused requests do not count
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _ 1+0x23 2+0x175
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="401"}'
        values: 1+1x200
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 100h
        exp_samples: [{labels: '{}', value: 49}] # since hour 52

  - name: etcdctl and kvctl use different nodes
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - {series: 'up{job="kvserver",instance="b"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _ 1+0x199
      - series: 'kvserver_http_requests_total{job="kvserver",instance="b",route="/v3/maintenance/snapshot",status="200"}'
        values: _x25 1+0x175
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 100h
        exp_samples: [{labels: '{}', value: 49}] # since hour 52

  - name: the node restarts between its backups, and after the last one
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _ 1+0x9 _x14 1+0x9 _x14 1+0x9
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 100h
        exp_samples: [{labels: '{}', value: 25}] # since hour 76

  - name: the node restarts just before each backup
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _ 1+0x199
      - series: 'process_start_time_seconds{job="kvserver",instance="a"}'
        values: _ 3590+0x23 89990+0x23 176390+0x151
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 100h
        exp_samples: [{labels: '{}', value: 25}] # since hour 76

  - name: a failed scrape is no backup
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x22 0 0 1+0x175}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _ 1+0x21 _x2 1+0x175
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 200h
        exp_samples: []

  - name: occasional backups cause no alert
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: _x23 1 2 3+0x71 4+0x103
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 200h
        exp_samples: []

  - name: hourly backups move to a new leader
    interval: 1h
    input_series:
      - {series: 'up{job="kvserver",instance="a"}', values: 1+0x200}
      - {series: 'up{job="kvserver",instance="b"}', values: 1+0x200}
      - series: 'kvserver_http_requests_total{job="kvserver",instance="a",route="/backup",status="200"}'
        values: 1+1x50 51+0x149
      - series: 'kvserver_http_requests_total{job="kvserver",instance="b",route="/backup",status="200"}'
        values: _x51 1+1x149
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="KvserverNoBackup"}[200h]))
        eval_time: 200h
        exp_samples: []
