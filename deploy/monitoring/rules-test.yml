# `promtool test rules rules-test.yml`. Each alert fires for the cluster `bad`, and stays quiet for
# `near`, which has its near miss. A value stands for one minute.
rule_files: [rules.yml]
evaluation_interval: 1m

tests:
  - name: all servers are stale or killed; an election takes a moment
    interval: 1m
    input_series:
      - {series: 'up{job="j", instance="a"}', values: 1x9}
      - {series: 'folkmoot_live{job="j", instance="a", cluster_id="bad", server_id="1"}', values: 1x9}
      - {series: 'folkmoot_staleness_seconds{job="j", instance="a", cluster_id="bad", server_id="1"}', values: 1 1 10+60x7}
      - {series: 'up{job="j", instance="b"}', values: 1 1 0x7}
      - {series: 'folkmoot_live{job="j", instance="b", cluster_id="killed", server_id="1"}', values: 1 1 stale}
      - {series: 'folkmoot_staleness_seconds{job="j", instance="b", cluster_id="killed", server_id="1"}', values: 1 1 stale}
      - {series: 'up{job="j", instance="c"}', values: 1x9}
      - {series: 'folkmoot_live{job="j", instance="c", cluster_id="near", server_id="1"}', values: 1x9}
      - {series: 'folkmoot_staleness_seconds{job="j", instance="c", cluster_id="near", server_id="1"}', values: 1x8 6}
    promql_expr_test:
      - eval_time: 9m
        expr: &firing count by (alertname, cluster_id, server_id, code, mount, group) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="FolkmootUnavailable", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootUnavailable", cluster_id="killed"}', value: 1}
          - {labels: '{alertname="FolkmootServerDown", cluster_id="killed", server_id="1"}', value: 1}

  - name: Prometheus has never reached a server
    interval: 1m
    input_series:
      - {series: 'up{job="j", instance="a"}', values: 0x9}
    promql_expr_test:
      - {eval_time: 2m, expr: *firing, exp_samples: [{labels: '{alertname="FolkmootUnavailable"}', value: 1}]}

  - name: a restored cluster takes over the address of a former one, and a target is removed
    interval: 1m
    input_series:
      - {series: 'up{job="j", instance="a"}', values: 1 1 0 0 1x5}
      - {series: 'folkmoot_live{job="j", instance="a", cluster_id="former", server_id="1"}', values: 1 1 stale}
      - {series: 'folkmoot_live{job="j", instance="a", cluster_id="near", server_id="1"}', values: _x4 1x5}
      - {series: 'folkmoot_staleness_seconds{job="j", instance="a", cluster_id="near", server_id="1"}', values: _x4 1x5}
      - {series: 'up{job="j", instance="b"}', values: 1 1 0 0 stale}
      - {series: 'folkmoot_live{job="j", instance="b", cluster_id="former", server_id="2"}', values: 1 1 stale}
    promql_expr_test:
      - {eval_time: 3m, expr: 'ALERTS{alertname="FolkmootClusterReplaced"}', exp_samples: []}
      - eval_time: 6m
        expr: ALERTS{alertstate="firing"}
        exp_samples:
          - labels: ALERTS{alertname="FolkmootClusterReplaced", alertstate="firing", severity="critical", class="operator", job="j", cluster_id="former"}
            value: 1

  - name: servers are down, stale and not scraped; a rolling restart of three servers raises nothing
    interval: 1m
    input_series:
      - {series: 'folkmoot_staleness_seconds{cluster_id="bad", server_id="1"}', values: 1x9}
      - {series: 'folkmoot_staleness_seconds{cluster_id="bad", server_id="2"}', values: 1 10+60x8}
      - {series: 'up{job="j", instance="bad"}', values: 1 0x8}
      - {series: 'folkmoot_live{job="j", instance="bad", cluster_id="bad", server_id="3"}', values: 1 stale}
      - {series: 'folkmoot_peer_silence_seconds{cluster_id="bad", server_id="1", peer="3"}', values: 0+60x9}
      - {series: 'folkmoot_peer_silence_seconds{cluster_id="bad", server_id="1", peer="4"}', values: 0+60x9}
      - {series: 'folkmoot_servers{cluster_id="bad", server_id="1", role="voter"}', values: 5x9}
      - {series: 'folkmoot_failures_survived{cluster_id="bad", server_id="1"}', values: 2 0x8}
      - {series: 'folkmoot_servers{cluster_id="single", server_id="1", role="voter"}', values: 1x9}
      - {series: 'folkmoot_failures_survived{cluster_id="single", server_id="1"}', values: 0x9}
      - {series: 'up{job="j", instance="a"}', values: 1 0 1x7}
      - {series: 'up{job="j", instance="b"}', values: 1x3 0 1x4}
      - {series: 'up{job="j", instance="c"}', values: 1x6 0 1 1}
      - {series: 'folkmoot_live{job="j", instance="a", cluster_id="near", server_id="1"}', values: 1 stale 1x7}
      - {series: 'folkmoot_live{job="j", instance="b", cluster_id="near", server_id="2"}', values: 1x3 stale 1x4}
      - {series: 'folkmoot_live{job="j", instance="c", cluster_id="near", server_id="3"}', values: 1x6 stale 1 1}
      - {series: 'folkmoot_staleness_seconds{cluster_id="near", server_id="1"}', values: 1 stale Inf 1x6}
      - {series: 'folkmoot_staleness_seconds{cluster_id="near", server_id="2"}', values: 1x3 stale Inf 1x3}
      - {series: 'folkmoot_staleness_seconds{cluster_id="near", server_id="3"}', values: 1x6 stale Inf 1}
      - {series: 'folkmoot_applied_zxid{cluster_id="near", server_id="1"}', values: 900 stale 0 903+1x6}
      - {series: 'folkmoot_servers{cluster_id="near", server_id="1", role="voter"}', values: 3x9}
      - {series: 'folkmoot_failures_survived{cluster_id="near", server_id="2"}', values: 1 0 0 1 stale}
      - {series: 'folkmoot_failures_survived{cluster_id="near", server_id="1"}', values: _x4 0 0 1 0 0 1}
    promql_expr_test:
      - eval_time: 9m
        expr: &ever count by (alertname, cluster_id, server_id, code, mount, group) (last_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples:
          - {labels: '{alertname="FolkmootNoRedundancy", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootServerStale", cluster_id="bad", server_id="2"}', value: 1}
          - {labels: '{alertname="FolkmootServerDown", cluster_id="bad", server_id="3"}', value: 1}
          - {labels: '{alertname="FolkmootServerDown", cluster_id="bad", server_id="4"}', value: 1}

  - name: states differ, and all data is lost; the only server replays its log
    interval: 1m
    input_series:
      - &scraped {series: 'folkmoot_live{job="j", instance="a", cluster_id="other", server_id="1"}', values: 1x60}
      - &current {series: 'folkmoot_staleness_seconds{cluster_id="other", server_id="1"}', values: 1x60}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="state-differs"}', values: 0x4 1x4}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="state-differs"}', values: 0x9}
      - {series: 'folkmoot_applied_zxid{cluster_id="bad", server_id="1"}', values: 900x4 0+1x4}
      - {series: 'folkmoot_staleness_seconds{cluster_id="bad", server_id="1"}', values: 1x9}
      - {series: 'folkmoot_applied_zxid{cluster_id="near", server_id="1"}', values: 900x4 100 500 900x2}
      - {series: 'folkmoot_staleness_seconds{cluster_id="near", server_id="1"}', values: 1x4 Inf Inf 1x2}
    promql_expr_test:
      - eval_time: 9m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootStateDiffers", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootZxidWentBack", cluster_id="bad"}', value: 1}

  - name: disks and memory are full, and problems last; they pass within a minute
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_disk_full{cluster_id="bad", server_id="1"}', values: 0 1 0 1 0 1 0x9}
      - {series: 'folkmoot_disk_full{cluster_id="near", server_id="1"}', values: 0 1 0x9}
      - {series: 'folkmoot_disk_free_bytes{cluster_id="bad", server_id="2"}', values: 4096x15}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="3", code="disk-space"}', values: 1x15}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="3", code="disk-space"}', values: 0x11 1x3}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="memory"}', values: 1x15}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="memory"}', values: 0 1 1 0x12}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="audit"}', values: 1x15}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="audit"}', values: 0 1 1 0x12}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="client-expiry"}', values: 1x15}
      - {series: 'folkmoot_problems_total{cluster_id="bad", server_id="1", code="buffers"}', values: 0 1x14}
      - {series: 'folkmoot_problems_total{cluster_id="near", server_id="1", code="audit"}', values: 0 1x14}
    promql_expr_test:
      - eval_time: 15m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootDiskFull", cluster_id="bad", server_id="1"}', value: 1}
          - {labels: '{alertname="FolkmootDiskFull", cluster_id="bad", server_id="2"}', value: 1}
          - {labels: '{alertname="FolkmootDiskFillsUp", cluster_id="bad", server_id="3"}', value: 1}
          - {labels: '{alertname="FolkmootMemoryFull", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootProblem", cluster_id="bad", server_id="1", code="audit"}', value: 1}
          - {labels: '{alertname="FolkmootProblem", cluster_id="bad", server_id="1", code="buffers"}', value: 1}

  - name: the alert of a problem has its class
    interval: 1m
    input_series:
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="quota"}', values: 1x5}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="plugin"}', values: 1x5}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="audit"}', values: 1x5}
    promql_expr_test:
      - eval_time: 5m
        expr: count by (code, class) (ALERTS{alertname="FolkmootProblem", alertstate="firing"})
        exp_samples:
          - {labels: '{code="quota", class="team"}', value: 1}
          - {labels: '{code="plugin", class="stop"}', value: 1}
          - {labels: '{code="audit", class="operator"}', value: 1}

  - name: the cluster lacks a service, voters and its history
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="lost-service"}', values: 0 1x14}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="voters"}', values: 0 1x14}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="history"}', values: 0 1x14}
    promql_expr_test:
      - eval_time: 15m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootProblem", cluster_id="bad", server_id="1", code="lost-service"}', value: 1}
          - {labels: '{alertname="FolkmootProblem", cluster_id="bad", server_id="1", code="voters"}', value: 1}
          - {labels: '{alertname="FolkmootProblem", cluster_id="bad", server_id="1", code="history"}', value: 1}

  - name: a server survives a bug, and work is suspended
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_problems_total{cluster_id="bad", server_id="1", code="internal-error"}', values: 0 1x14}
      - {series: 'folkmoot_problems_total{cluster_id="near", server_id="1", code="internal-error"}', values: 0x15}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="2", code="suspended"}', values: 0 1x14}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="2", code="suspended"}', values: 0x15}
    promql_expr_test:
      - eval_time: 15m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootInternalError", cluster_id="bad", server_id="1", code="internal-error"}', value: 1}
          - {labels: '{alertname="FolkmootWorkSuspended", cluster_id="bad"}', value: 1}

  - name: syncs and commits are slow; a burst of slow ones passes
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="slow-disk"}', values: 1x20}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="slow-disk"}', values: 0x4 1x3 0x11}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="slow-commits"}', values: 1x20}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="slow-commits"}', values: 0x4 1 1 0x13}
    promql_expr_test:
      - eval_time: 20m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootSlowDisk", cluster_id="bad", server_id="1"}', value: 1}
          - {labels: '{alertname="FolkmootSlowCommits", cluster_id="bad"}', value: 1}

  - name: leaders and sessions keep changing; they do not
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="elections"}', values: 0x9 1x10}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="elections"}', values: 0x20}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="expiries"}', values: 0x9 1x4 0x5}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="expiries"}', values: 0x20}
    promql_expr_test:
      - eval_time: 20m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootFrequentElections", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootSessionsExpire", cluster_id="bad"}', value: 1}

  - name: backups and certificates are old; a first backup takes its time, and one server makes none
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="1", code="backup-old"}', values: 1x40}
      - {series: 'folkmoot_problem_present{cluster_id="bad", server_id="2", code="backup-old"}', values: 0x40}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="1", code="backup-old"}', values: 0x9 1x9 0x20}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="2", code="backup-old"}', values: 1x40}
      - {series: 'folkmoot_backup_interval_seconds{cluster_id="bad", server_id="1"}', values: 3600x40}
      - {series: 'folkmoot_backup_interval_seconds{cluster_id="near", server_id="1"}', values: 3600x40}
      - {series: 'folkmoot_backup_interval_seconds{cluster_id="near", server_id="2"}', values: 3600x40}
      - {series: 'folkmoot_certificate_expiry_timestamp_seconds{cluster_id="bad", server_id="1"}', values: 518400x40}
      - {series: 'folkmoot_certificate_expiry_timestamp_seconds{cluster_id="near", server_id="1"}', values: 691200x40}
      - {series: 'folkmoot_certificate_expiry_timestamp_seconds{cluster_id="near", server_id="2"}', values: 86400x40}
      - {series: 'folkmoot_problem_present{cluster_id="near", server_id="2", code="certificate"}', values: 0x40}
    promql_expr_test:
      - eval_time: 40m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootBackupOld", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootCertificateExpires", cluster_id="bad", server_id="1"}', value: 1}

  - name: a mount is throttled, and partitions have no owner; a burst, and a member that restarts
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_throttled_mounts{cluster_id="bad", server_id="1", mount="/a"}', values: 1 0 1 0 1 0 1 0 1 0}
      - {series: 'folkmoot_throttled_mounts{cluster_id="near", server_id="1"}', values: 0 1 1 0x6}
      - {series: 'folkmoot_ownerless_partitions{cluster_id="bad", server_id="1", group="g"}', values: 3x9}
      - {series: 'folkmoot_ownerless_partitions{cluster_id="near", server_id="1"}', values: 0 8 8 0 8 8 0x3}
    promql_expr_test:
      - eval_time: 9m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootMountThrottled", cluster_id="bad", mount="/a"}', value: 1}
          - {labels: '{alertname="FolkmootPartitionsOwnerless", cluster_id="bad", group="g"}', value: 1}
    alert_rule_test:
      - eval_time: 9m
        alertname: FolkmootMountThrottled
        exp_alerts:
          - exp_labels: {severity: warning, class: team, cluster_id: bad, mount: /a}
            exp_annotations:
              summary: Cluster bad refuses calls of /a.
              runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmountthrottled

  - name: a member is awaited, and data is lost; a short restart, and an earlier loss
    interval: 1m
    input_series:
      - *scraped
      - *current
      - {series: 'folkmoot_awaiting_partitions{cluster_id="bad", server_id="1", group="g", member="a", ends="command"}', values: 3x9}
      - {series: 'folkmoot_awaiting_partitions{cluster_id="bad", server_id="1", ends="timeout"}', values: 3x9}
      - {series: 'folkmoot_awaiting_partitions{cluster_id="near", server_id="1", ends="command"}', values: 0 8 8 8 0x5}
      - {series: 'folkmoot_partition_loss_timestamp_seconds{cluster_id="bad", server_id="1", group="g", on_loss="wait"}', values: _ _ 100x7}
      - {series: 'folkmoot_partition_loss_timestamp_seconds{cluster_id="near", server_id="1", group="g", on_loss="wait"}', values: -600x9}
      - {series: 'folkmoot_partition_loss_timestamp_seconds{cluster_id="bad", server_id="1", on_loss="continue"}', values: _ _ 100x7}
    promql_expr_test:
      - eval_time: 9m
        expr: *ever
        exp_samples:
          - {labels: '{alertname="FolkmootMemberAwaited", cluster_id="bad", group="g"}', value: 1}
          - {labels: '{alertname="FolkmootMemberAwaited", cluster_id="bad"}', value: 1}
          - {labels: '{alertname="FolkmootPartitionDataLost", cluster_id="bad", group="g"}', value: 1}
          - {labels: '{alertname="FolkmootPartitionDataLost", cluster_id="bad"}', value: 1}
      - eval_time: 9m
        expr: count by (group) (ALERTS{on_loss="wait"})
        exp_samples: [{labels: '{group="g"}', value: 1}]
    alert_rule_test:
      - eval_time: 9m
        alertname: FolkmootMemberAwaited
        exp_alerts:
          - exp_labels: {severity: warning, class: team, cluster_id: bad, group: g, member: a, ends: command}
            exp_annotations:
              summary: Partitions of g in cluster bad wait for the data of a, until you run `folkmoot partition accept-loss`.
              runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmemberawaited
          - exp_labels: {severity: warning, class: team, cluster_id: bad, ends: timeout}
            exp_annotations:
              summary: Partitions of a group in cluster bad wait for the data of a member, until its delay ends.
              runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmemberawaited
