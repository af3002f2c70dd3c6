# Tests of the alert rules: `promtool test rules deploy/prometheus/alerts.test.yml`.
#
# Each alert has a test named "ALERT fires ..." and one named "ALERT is silent ...". The tests query
# the series ALERTS, so they do not repeat the annotations. A silent test counts every evaluation up
# to its end.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: RgroupsSplitView fires in a split
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7x20
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: 7x3 9x16
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 3x3 4x16
      - series: rgroups_view_id{group="shop", instance="b"}
        values: 3x3 4x16
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSplitView", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsSplitView fires in a split while commands join and leave on both sides
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 10 _ 22 _ 34 _ 46 _ 58 _ 70 _ 82 _ 94 _ 106 _ 118 _ 130 _ 142 _
      - series: rgroups_view_id{group="shop", instance="b"}
        values: _ 16 _ 28 _ 40 _ 52 _ 64 _ 76 _ 88 _ 100 _ 112 _ 124 _ 136 _ 148
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSplitView", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsSplitView fires in a split with a scrape interval of 1 min
    interval: 1m
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7x5
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: 9x5
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSplitView", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsSplitView fires if a member has missed its exclusion
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 10 _ 22 _ 34 _ 46 _ 58 _ 70 _ 82 _ 94 _ 106 _ 118 _ 130 _ 142 _
      - series: rgroups_view_id{group="shop", instance="b"}
        values: _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSplitView", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsSplitView is silent while commands join and leave between the scrapes
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7 _ 7
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 10 _ 22 _ 34 _ 46 _ 58 _ 70 _ 82 _ 94 _ 106 _ 118 _ 130 _ 142 _
      - series: rgroups_view_id{group="shop", instance="b"}
        values: _ 16 _ 28 _ 40 _ 52 _ 64 _ 76 _ 88 _ 100 _ 112 _ 124 _ 136 _ 148
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSplitView", alertstate="firing"}[1d])
        eval_time: 5m
        exp_samples: []

  - name: RgroupsSplitView is silent while the coordinator changes between the scrapes
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 0 _ 0 _ 1 _ 2 _ 2 _ 3 _ 4 _ 4 _ 5 _ 6 _ 6 _ 7 _
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: _ 0 _ 1 _ 1 _ 2 _ 3 _ 3 _ 4 _ 5 _ 5 _ 6 _ 7 _ 7
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 0 _ 0 _ 1 _ 2 _ 2 _ 3 _ 4 _ 4 _ 5 _ 6 _ 6 _ 7 _
      - series: rgroups_view_id{group="shop", instance="b"}
        values: _ 0 _ 1 _ 1 _ 2 _ 3 _ 3 _ 4 _ 5 _ 5 _ 6 _ 7 _ 7
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSplitView", alertstate="firing"}[1d])
        eval_time: 5m
        exp_samples: []

  - name: RgroupsSplitView is silent after a restart of all members
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7 _ 7 _ 7 _ 7 _ 7 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: _ 7 _ 7 _ 7 _ 7 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9 _ 9
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 50 _ 50 _ 50 _ 50 _ 50 _ 1 _ 1 _ 1 _ 1 _ 1 _ 1 _ 1 _
      - series: rgroups_view_id{group="shop", instance="b"}
        values: _ 50 _ 50 _ 50 _ 50 _ 1 _ 1 _ 1 _ 1 _ 1 _ 1 _ 1 _ 1
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSplitView", alertstate="firing"}[1d])
        eval_time: 5m
        exp_samples: []

  - name: RgroupsSplitView is silent in a split of 30 s
    interval: 15s
    input_series:
      - series: rgroups_coordinator_fingerprint{group="shop", instance="a"}
        values: 7x20
      - series: rgroups_coordinator_fingerprint{group="shop", instance="b"}
        values: 7x7 9 9 7x10
      - series: rgroups_view_id{group="shop", instance="a"}
        values: 3x7 4 4 5x10
      - series: rgroups_view_id{group="shop", instance="b"}
        values: 3x7 4 4 5x10
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSplitView", alertstate="firing"}[1d])
        eval_time: 5m
        exp_samples: []

  - name: RgroupsNodeNotJoined fires while a node joins
    interval: 1m
    input_series:
      - series: rgroups_joined{group="shop", instance="a"}
        values: 0x10
      - series: up{instance="a"}
        values: 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsNodeNotJoined", alertstate="firing"})
        eval_time: 6m
        exp_samples: [{value: 1}]

  - name: RgroupsNodeNotJoined fires while a node restarts after each failed join
    interval: 1m
    input_series:
      - series: rgroups_joined{group="shop", instance="a"}
        values: 0 stale _x4 0 stale _x4
      - series: up{instance="a"}
        values: 1 0x4 1 0x4
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsNodeNotJoined", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{value: 1}]

  - name: RgroupsNodeNotJoined is silent if the join completes after 4 min
    interval: 1m
    input_series:
      - series: rgroups_joined{group="shop", instance="a"}
        values: 0x3 1x10
      - series: up{instance="a"}
        values: 1x14
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsNodeNotJoined", alertstate="firing"}[1d])
        eval_time: 14m
        exp_samples: []

  - name: RgroupsNodeNotJoined is silent if a joining node is removed
    interval: 1m
    input_series:
      - series: rgroups_joined{group="shop", instance="a"}
        values: 0 stale
      - series: up{instance="a"}
        values: 1 stale
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsNodeNotJoined", alertstate="firing"}[1d])
        eval_time: 14m
        exp_samples: []

  - name: RgroupsSenderBlocked fires under lasting backpressure
    interval: 15s
    input_series:
      - series: rgroups_blocked_by{group="shop", instance="a", peer="B"}
        values: 0 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSenderBlocked", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsSenderBlocked is silent under brief backpressure
    interval: 15s
    input_series:
      - series: rgroups_blocked_by{group="shop", instance="a", peer="B"}
        values: 0 1 1 0 1 1 0x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSenderBlocked", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsQuorumLost fires without a quorum
    interval: 15s
    input_series:
      - series: rgroups_store_available{group="shop", instance="a"}
        values: 1 0x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsQuorumLost", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsQuorumLost is silent during elections
    interval: 15s
    input_series:
      - series: rgroups_store_available{group="shop", instance="a"}
        values: 1 0 0 1 0 0 1x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsQuorumLost", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsStoreConflict fires in a lasting conflict
    interval: 15s
    input_series:
      - series: rgroups_store_conflict{group="shop", instance="a"}
        values: 0 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStoreConflict", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsStoreConflict is silent if an empty store yields
    interval: 15s
    input_series:
      - series: rgroups_store_conflict{group="shop", instance="a"}
        values: 0 1 1 0 1 1 0x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStoreConflict", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsStateLost fires after a loss
    interval: 1m
    input_series:
      - series: rgroups_state_losses_total{group="shop", instance="a"}
        values: 0x70 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStateLost", alertstate="firing"})
        eval_time: 75m
        exp_samples: [{value: 1}]

  - name: RgroupsStateLost fires after a loss before the first scrape
    interval: 1m
    input_series:
      - series: rgroups_state_losses_total{group="shop", instance="a"}
        values: 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStateLost", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{value: 1}]

  - name: RgroupsStateLost is silent without a loss
    interval: 1m
    input_series:
      - series: rgroups_state_losses_total{group="shop", instance="a"}
        values: 0x30 stale _x5 0x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStateLost", alertstate="firing"}[1d])
        eval_time: 80m
        exp_samples: []

  - name: RgroupsStoreReplaced fires after a restart of all members without data
    interval: 1m
    input_series:
      - series: rgroups_store_info{group="shop", instance="a", id="1-a"}
        values: 1x5 stale
      - series: rgroups_store_info{group="shop", instance="a", id="2-b"}
        values: _x8 1x10
      - series: rgroups_store_bytes{group="shop", instance="a"}
        values: 500x5 stale _ 0x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStoreReplaced", alertstate="firing"})
        eval_time: 12m
        exp_samples: [{value: 1}]

  - name: RgroupsStoreReplaced is silent after a restart of all members with data
    interval: 1m
    input_series:
      - series: rgroups_store_info{group="shop", instance="a", id="1-a"}
        values: 1x5 stale _x5 1x10
      - series: rgroups_store_bytes{group="shop", instance="a"}
        values: 500x5 stale _x5 500x10
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStoreReplaced", alertstate="firing"}[1d])
        eval_time: 20m
        exp_samples: []

  - name: RgroupsStoreReplaced is silent if an empty store yields
    interval: 1m
    input_series:
      - series: rgroups_store_info{group="shop", instance="a", id="1-a"}
        values: 1x5 stale
      - series: rgroups_store_info{group="shop", instance="a", id="2-b"}
        values: _x6 1x10
      - series: rgroups_store_bytes{group="shop", instance="a"}
        values: 0x5 500x10
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStoreReplaced", alertstate="firing"}[1d])
        eval_time: 15m
        exp_samples: []

  - name: RgroupsVotersMissing fires if a voter stays away
    interval: 1m
    input_series:
      - series: rgroups_store_reachable_voters{group="shop", instance="a"}
        values: 3 2x10
      - series: rgroups_store_target_voters{group="shop", instance="a"}
        values: 3x20
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsVotersMissing", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{value: 1}]

  - name: RgroupsVotersMissing is silent during the restart of a voter
    interval: 1m
    input_series:
      - series: rgroups_store_reachable_voters{group="shop", instance="a"}
        values: 3 2x3 3x10
      - series: rgroups_store_target_voters{group="shop", instance="a"}
        values: 3x20
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsVotersMissing", alertstate="firing"}[1d])
        eval_time: 8m
        exp_samples: []

  - name: RgroupsStoreCorrupt fires for a corrupt replica
    interval: 15s
    input_series:
      - series: rgroups_store_corrupt_replicas{group="shop", instance="a"}
        values: 0 1x5
      - series: rgroups_store_disputed_replicas{group="shop", instance="a"}
        values: 0x6
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStoreCorrupt", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{value: 1}]

  - name: RgroupsStoreCorrupt fires for disputed replicas
    interval: 15s
    input_series:
      - series: rgroups_store_corrupt_replicas{group="shop", instance="a"}
        values: 0x6
      - series: rgroups_store_disputed_replicas{group="shop", instance="a"}
        values: 0 2x5
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStoreCorrupt", alertstate="firing"})
        eval_time: 1m
        exp_samples: [{value: 1}]

  - name: RgroupsStoreCorrupt is silent for intact replicas
    interval: 15s
    input_series:
      - series: rgroups_store_corrupt_replicas{group="shop", instance="a"}
        values: 0x6
      - series: rgroups_store_disputed_replicas{group="shop", instance="a"}
        values: 0x6
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStoreCorrupt", alertstate="firing"}[1d])
        eval_time: 1m
        exp_samples: []

  - name: RgroupsStorageFailed fires if the storage keeps failing
    interval: 15s
    input_series:
      - series: rgroups_store_storage_failed{group="shop", instance="a"}
        values: 1 0 1 0 1 0 1 0 1 0 1 0
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStorageFailed", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsStorageFailed is silent if the storage recovers at once
    interval: 15s
    input_series:
      - series: rgroups_store_storage_failed{group="shop", instance="a"}
        values: 0 1 0x10
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStorageFailed", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsDiskStalled fires in a lasting stall
    interval: 15s
    input_series:
      - series: rgroups_store_storage_stalled{group="shop", instance="a"}
        values: 0 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsDiskStalled", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsDiskStalled is silent in brief stalls
    interval: 15s
    input_series:
      - series: rgroups_store_storage_stalled{group="shop", instance="a"}
        values: 0 1 1 0 1 1 0x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsDiskStalled", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsSlowSyncs fires if syncs take 300 ms
    interval: 15s
    input_series:
      - series: rgroups_store_sync_seconds{group="shop", instance="a"}
        values: 0.3x40
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsSlowSyncs", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{value: 1}]

  - name: RgroupsSlowSyncs is silent after one slow sync
    interval: 15s
    input_series:
      - series: rgroups_store_sync_seconds{group="shop", instance="a"}
        values: 0.2x4 5 0.2x40
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsSlowSyncs", alertstate="firing"}[1d])
        eval_time: 9m
        exp_samples: []

  - name: RgroupsVoterLagging fires if a voter stays behind
    interval: 1m
    input_series:
      - series: rgroups_store_voter_lag_entries{group="shop", instance="a", voter="B"}
        values: 1001x10
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsVoterLagging", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{value: 1}]

  - name: RgroupsVoterLagging is silent if a voter catches up
    interval: 1m
    input_series:
      - series: rgroups_store_voter_lag_entries{group="shop", instance="a", voter="B"}
        values: 50000 9000 1000x10
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsVoterLagging", alertstate="firing"}[1d])
        eval_time: 5m
        exp_samples: []

  - name: RgroupsVotersNotSpread fires if the voters stay on one host
    interval: 1m
    input_series:
      - series: rgroups_store_voters_spread{group="shop", instance="a"}
        values: 0x15
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsVotersNotSpread", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{value: 1}]

  - name: RgroupsVotersNotSpread is silent while a voter moves
    interval: 1m
    input_series:
      - series: rgroups_store_voters_spread{group="shop", instance="a"}
        values: 0x8 1x10
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsVotersNotSpread", alertstate="firing"}[1d])
        eval_time: 15m
        exp_samples: []

  - name: RgroupsStoreAlmostFull fires above 80 % of the quota
    interval: 1m
    input_series:
      - series: rgroups_store_bytes{group="shop", instance="a"}
        values: 801x10
      - series: rgroups_store_quota_bytes{group="shop", instance="a"}
        values: 1000x10
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsStoreAlmostFull", alertstate="firing"})
        eval_time: 8m
        exp_samples: [{value: 1}]

  - name: RgroupsStoreAlmostFull is silent at 80 % of the quota
    interval: 1m
    input_series:
      - series: rgroups_store_bytes{group="shop", instance="a"}
        values: 800x10
      - series: rgroups_store_quota_bytes{group="shop", instance="a"}
        values: 1000x10
      - series: rgroups_store_is_leader{group="shop", instance="a"}
        values: 1x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsStoreAlmostFull", alertstate="firing"}[1d])
        eval_time: 8m
        exp_samples: []

  - name: RgroupsMemberStopped fires if the member stays stopped
    interval: 15s
    input_series:
      - series: rgroups_live{group="shop", instance="a"}
        values: 1 0x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsMemberStopped", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsMemberStopped is silent if a scrape meets a pause
    interval: 15s
    input_series:
      - series: rgroups_live{group="shop", instance="a"}
        values: 1 0 0 1 0 0 1x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsMemberStopped", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []

  - name: RgroupsCertificateExpiring fires if the renewal is overdue
    interval: 15s
    input_series:
      - series: rgroups_certificate_renewal_overdue{group="shop", instance="a"}
        values: 0 1x10
    promql_expr_test:
      - expr: count(ALERTS{alertname="RgroupsCertificateExpiring", alertstate="firing"})
        eval_time: 2m
        exp_samples: [{value: 1}]

  - name: RgroupsCertificateExpiring is silent if the certificate is renewed
    interval: 15s
    input_series:
      - series: rgroups_certificate_renewal_overdue{group="shop", instance="a"}
        values: 0 1 1 0 1 1 0x5
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="RgroupsCertificateExpiring", alertstate="firing"}[1d])
        eval_time: 2m
        exp_samples: []
