# Alerts for Folkmoot. A `critical` one should wake somebody, and a `warning` can wait for the day.
# The label `class` is that of the problem: `stop`, `operator` or `team`. A team's alert is never critical.
# Each keeps the label `namespace`, by which an AlertmanagerConfig routes them. Only `absent`
# has no labels, because it fires without any target.
# Most follow a problem that a server reports, so that `folkmoot cluster status` shows their cause.
# No rule counts refusals: they are ordinary answers, as for a lock that is held.
groups:
  - name: folkmoot
    rules:
      # 1 for a server that answers scrapes, and 0 for one that has stopped to. `up` lacks the ids,
      # so this rule keeps them from its previous result, for as long as the target is configured.
      - record: folkmoot:up
        expr: |
          group by (namespace, job, instance, cluster_id, server_id) (folkmoot_live)
          or on (job, instance) (0 * folkmoot:up and on (job, instance) up)

      - alert: FolkmootUnavailable
        expr: |
          group by (namespace, cluster_id) (folkmoot:up) unless on (cluster_id) folkmoot_staleness_seconds < 5
          or absent(folkmoot:up)
        for: 1m
        labels: {severity: critical, class: stop}
        annotations:
          summary: No server of cluster {{ $labels.cluster_id }} serves current data.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootunavailable

      - alert: FolkmootNoRedundancy
        expr: |
          max by (namespace, cluster_id) (folkmoot_failures_survived) == 0
          and on (cluster_id) folkmoot_servers{role="voter"} > 1
        for: 5m
        labels: {severity: critical, class: stop}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} stops if one more server fails.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootnoredundancy

      - alert: FolkmootStateDiffers
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="state-differs"}) == 1
        labels: {severity: critical, class: operator}
        annotations:
          summary: The servers of cluster {{ $labels.cluster_id }} had different states.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootstatediffers

      # A server that catches up has a low zxid too, so only current ones count.
      - alert: FolkmootZxidWentBack
        expr: |
          max by (namespace, cluster_id) (folkmoot_applied_zxid and folkmoot_staleness_seconds < 5)
          < max by (namespace, cluster_id) (max_over_time(folkmoot_applied_zxid[1d] offset 2m))
        labels: {severity: critical, class: operator}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has lost writes, and repeats fencing tokens.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootzxidwentback

      # Within the last hour, a cluster has left the targets of a job, and a new one has appeared.
      - alert: FolkmootClusterReplaced
        expr: |
          (group by (namespace, job, cluster_id) (max_over_time(folkmoot_live[1h])) unless on (job, cluster_id) folkmoot:up)
          and on (job) (folkmoot_live unless on (job, cluster_id) max_over_time(folkmoot_live[1h] offset 1h))
        labels: {severity: critical, class: operator}
        annotations:
          summary: A new cluster has taken the place of cluster {{ $labels.cluster_id }}.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootclusterreplaced

      # Each checkpoint makes room for a moment.
      - alert: FolkmootDiskFull
        expr: max_over_time(folkmoot_disk_full[1m]) == 1 or folkmoot_disk_free_bytes < 1024 * 1024
        for: 2m
        labels: {severity: critical, class: stop}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} has a full disk.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootdiskfull

      - alert: FolkmootMemoryFull
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="memory"}) == 1
        for: 2m
        labels: {severity: critical, class: operator}
        annotations:
          summary: The state of cluster {{ $labels.cluster_id }} has little or no room to grow.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmemoryfull

      - alert: FolkmootCertificateExpires
        expr: |
          folkmoot_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
          unless ignoring (code) folkmoot_problem_present{code="certificate"} == 0
        for: 10m
        labels: {severity: critical, class: operator}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} has a certificate that expires within a week.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootcertificateexpires

      - alert: FolkmootWorkSuspended
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="suspended"}) == 1
        labels: {severity: critical, class: operator}
        annotations:
          summary: The leader of cluster {{ $labels.cluster_id }} leaves work undone because of a bug.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootworksuspended

      # The leader also reports a server that Prometheus does not scrape.
      - alert: FolkmootServerDown
        expr: |
          folkmoot:up == 0
          or group by (namespace, cluster_id, server_id) (
            label_replace(folkmoot_peer_silence_seconds > 5, "server_id", "$1", "peer", "(.*)")
          ) unless on (cluster_id, server_id) folkmoot:up
        for: 2m
        labels: {severity: warning, class: stop}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} does not answer.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootserverdown

      - alert: FolkmootServerStale
        expr: folkmoot_staleness_seconds >= 5 and on (cluster_id) folkmoot_staleness_seconds < 5
        for: 2m
        labels: {severity: warning, class: stop}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} runs, but is behind the others.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootserverstale

      - alert: FolkmootInternalError
        expr: increase(folkmoot_problems_total{code="internal-error"}[10m]) > 0
        labels: {severity: warning, class: operator}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} has survived a bug.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootinternalerror

      - alert: FolkmootProblem
        expr: |
          folkmoot_problem_present{code!~"memory|suspended|ownerless|throttled|slow-.*|elections|expiries|disk-space|backup-old|state-differs|client-expiry"} == 1
          or increase(folkmoot_problems_total{code="buffers"}[10m]) > 0
        for: 2m
        labels:
          severity: warning
          class: >-
            {{ if match "^(buffers|client-expiry|connection-share|expiries|ownerless|policy-stopped|quota|replicas|stuck-events|throttled)$" $labels.code }}team
            {{- else if match "^(lock-out|plugin|restart|unfit)$" $labels.code }}stop
            {{- else }}operator{{ end }}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} reports the problem {{ $labels.code }}.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootproblem

      - alert: FolkmootSlowDisk
        expr: max without (code) (folkmoot_problem_present{code="slow-disk"}) == 1
        for: 10m
        labels: {severity: warning, class: operator}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} writes its log slowly.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootslowdisk

      - alert: FolkmootSlowCommits
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="slow-commits"}) == 1
        for: 5m
        labels: {severity: warning, class: operator}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} commits slowly.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootslowcommits

      - alert: FolkmootFrequentElections
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="elections"}) == 1
        labels: {severity: warning, class: operator}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} keeps changing its leader.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootfrequentelections

      - alert: FolkmootSessionsExpire
        expr: max by (namespace, cluster_id) (folkmoot_problem_present{code="expiries"}) == 1
        labels: {severity: warning, class: team}
        annotations:
          summary: Many sessions of cluster {{ $labels.cluster_id }} have expired.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootsessionsexpire

      - alert: FolkmootDiskFillsUp
        expr: max without (code) (folkmoot_problem_present{code="disk-space"}) == 1
        for: 5m
        labels: {severity: warning, class: operator}
        annotations:
          summary: Server {{ $labels.server_id }} of cluster {{ $labels.cluster_id }} has less than a tenth of its disk left.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootdiskfillsup

      # Only servers that make backups have an interval, and one recent backup suffices.
      - alert: FolkmootBackupOld
        expr: |
          min by (namespace, cluster_id) (folkmoot_problem_present{code="backup-old"} and ignoring (code) folkmoot_backup_interval_seconds) == 1
        for: 20m
        labels: {severity: warning, class: operator}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} has no recent backup.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootbackupold

      - alert: FolkmootMountThrottled
        expr: max by (namespace, cluster_id, mount) (max_over_time(folkmoot_throttled_mounts[1m])) > 0
        for: 5m
        labels: {severity: warning, class: team}
        annotations:
          summary: Cluster {{ $labels.cluster_id }} refuses calls of {{ or $labels.mount "a mount" }}.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmountthrottled

      - alert: FolkmootPartitionsOwnerless
        expr: max by (namespace, cluster_id, group) (folkmoot_ownerless_partitions) > 0
        for: 5m
        labels: {severity: warning, class: team}
        annotations:
          summary: Partitions of {{ or $labels.group "a group" }} in cluster {{ $labels.cluster_id }} have no owner.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootpartitionsownerless

      - alert: FolkmootMemberAwaited
        expr: max by (namespace, cluster_id, group, member, ends) (folkmoot_awaiting_partitions) > 0
        for: 5m
        labels: {severity: warning, class: team}
        annotations:
          summary: >-
            Partitions of {{ or $labels.group "a group" }} in cluster {{ $labels.cluster_id }} wait for the data of {{ or $labels.member "a member" }},
            until {{ if eq $labels.ends "command" }}you run `folkmoot partition accept-loss`{{ else }}its delay ends{{ end }}.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootmemberawaited

      - alert: FolkmootPartitionDataLost
        expr: time() - max by (namespace, cluster_id, group, on_loss) (folkmoot_partition_loss_timestamp_seconds) < 600
        labels: {severity: warning, class: team}
        annotations:
          summary: The map of {{ or $labels.group "a group" }} in cluster {{ $labels.cluster_id }} has given up the newest data of partitions.
          runbook_url: https://github.com/folkmoot/folkmoot/blob/main/docs/operate/alerts.md#folkmootpartitiondatalost
