# Run with: promtool test rules deploy/monitoring/alerts.test.yml
# Most faults start at minute 15 and end at minute 30.
rule_files: [alerts.yml]
tests:
  - name: Down
    interval: 1m
    input_series:
      - series: 'starling_responsive{job="starling",instance="a"}'
        values: 1+0x14 0+0x14 1+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StarlingDown"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: ReplicationLag
    interval: 1m
    input_series:
      - series: 'starling_replication_lag_changes{job="starling",instance="a"}'
        values: 0+0x14 5+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StarlingReplicationLag"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: CertificateInvalid
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="certificate-invalid"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="StarlingCertificateInvalid"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: CertificateRenewal
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="certificate-expiring"}'
        values: 0+0x14 1+0x14 0+0x5
      - series: 'starling_warnings{job="starling",instance="a",code="certificate-not-reloaded"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 24m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StarlingCertificateRenewal"}', value: 2}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: WritesFailing
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="no-room"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="StarlingWritesFailing"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: StorageLow
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="low-room"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="StarlingStorageLow"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: MemoryLow
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="low-memory"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="StarlingMemoryLow"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: Integrity
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="fork"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="StarlingIntegrity"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: NotJoined
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="not-joined"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StarlingNotJoined"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: RecoveryNeeded
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="hidden-changes"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="StarlingRecoveryNeeded"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: SiteBehind fires once for two hubs
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="falling-behind"}'
        values: 1+0x14 0+0x5
      - series: 'starling_warnings{job="starling",instance="b",code="falling-behind"}'
        values: 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="StarlingSiteBehind"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples: []
  - name: HostsStopped fires once for two hubs
    interval: 1m
    input_series:
      - series: 'starling_hosts_stopped{job="starling",instance="a"}'
        values: 1+0x69 0+0x5
      - series: 'starling_hosts_stopped{job="starling",instance="b"}'
        values: 1+0x69 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="StarlingHostsStopped"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 71m
        exp_samples: []
  - name: HostSilent fires once for two hubs, and names the host
    interval: 1m
    input_series:
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="north-3",key="5f949c3f"}'
        values: 0+60x69 0+0x5
      - series: 'starling_host_silent_seconds{job="starling",instance="b",host="north-3",key="5f949c3f"}'
        values: 0+60x69 0+0x5
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="north-1",key="9e8739df"}'
        values: 0+0x75
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples: []
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 66m
        exp_samples:
          - {labels: '{alertname="StarlingHostSilent",host="north-3"}', value: 1}
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 71m
        exp_samples: []
  - name: HostSilent does not fire while one of two hubs hears the host
    interval: 1m
    input_series:
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="north-3",key="5f949c3f"}'
        values: 0+60x75
      - series: 'starling_host_silent_seconds{job="starling",instance="b",host="north-3",key="5f949c3f"}'
        values: 0+0x75
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []
  - name: HostSilent fires although another host of that name is up
    interval: 1m
    input_series:
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="north-3",key="5f949c3f"}'
        values: 0+60x75
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="north-3",key="9e8739df"}'
        values: 0+0x75
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="StarlingHostSilent",host="north-3"}', value: 1}
  - name: HostSilent names the silent host although the targets have a label host
    interval: 1m
    input_series:
      - series: 'starling_host_silent_seconds{job="starling",instance="a",host="hub-1",exported_host="north-3",key="5f949c3f"}'
        values: 0+60x75
      - series: 'starling_host_silent_seconds{job="starling",instance="b",host="hub-2",exported_host="north-3",key="5f949c3f"}'
        values: 0+60x75
    promql_expr_test:
      - expr: count by (alertname, host) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="StarlingHostSilent",host="north-3"}', value: 1}
  - name: NotForgetting
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="erase-pending"}'
        values: 1+0x69 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="StarlingNotForgetting"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 71m
        exp_samples: []
  - name: NotSynced
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="not-synced"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StarlingNotSynced"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: a host with a withdrawn secret
    interval: 1m
    input_series:
      - series: 'starling_warnings{job="starling",instance="a",code="revoked"}'
        values: 1+0x14
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="StarlingNotJoined"}', value: 1}
  - name: a failed scrape
    interval: 1m
    input_series:
      - series: 'up{job="starling",instance="a"}'
        values: 1+0x14 0+0x14 1+0x5
      - series: 'up{job="other"}'
        values: 0+0x14 0+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StarlingDown"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: one of three nodes is cut off
    interval: 1m
    input_series:
      - series: 'starling_members{job="starling",instance="a",state="alive"}'
        values: 2+0x14 0+0x14 2+0x5
      - series: 'starling_members{job="starling",instance="a",state="away"}'
        values: 0+0x14 2+0x14 0+0x5
      - series: 'starling_members{job="starling",instance="b",state="alive"}'
        values: 2+0x14 1+0x14 2+0x5
      - series: 'starling_members{job="starling",instance="b",state="away"}'
        values: 0+0x14 1+0x14 0+0x5
      - series: 'starling_members{job="starling",instance="c",state="alive"}'
        values: 2+0x14 1+0x14 2+0x5
      - series: 'starling_members{job="starling",instance="c",state="away"}'
        values: 0+0x14 1+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StarlingIsolated"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="StarlingIsolated"}', value: 1}
          - {labels: '{alertname="StarlingMembersAway"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: a single node is not isolated
    interval: 1m
    input_series:
      - series: 'starling_members{job="starling",instance="a",state="alive"}'
        values: 0+0x14 0+0x14 0+0x5
      - series: 'starling_members{job="starling",instance="a",state="away"}'
        values: 0+0x14 0+0x14 0+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
  - name: Isolated before the heartbeats of distant members are overdue
    interval: 1m
    input_series:
      - series: 'starling_members{job="starling",instance="a",state="alive"}'
        values: 30+0x14 29+0x14 30+0x5
      - series: 'starling_peers_connected{job="starling",instance="a"}'
        values: 1+0x14 0+0x14 1+0x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="StarlingIsolated"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples: []
