# `promtool test rules alerts_test.yml`. Each alert fires for the instance `bad`, and not for the instance `good`.
rule_files:
  - alerts.yml

tests:
  - name: EntangleProcessDown
    interval: 1m
    input_series:
      - { series: 'up{instance="bad",job="entangle"}', values: 0+0x90 }
      - { series: 'up{instance="good",job="entangle"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleProcessDown
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, job: entangle }
            exp_annotations:
              summary: Prometheus cannot scrape bad
              runbook_url: docs/troubleshooting.md#entangleprocessdown

  - name: EntangleNodeNotReady
    interval: 1m
    input_series:
      - { series: 'entangle_ready{instance="bad"}', values: 0+0x90 }
      - { series: 'entangle_ready{instance="good"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleNodeNotReady
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: bad refuses requests
              runbook_url: docs/troubleshooting.md#entanglenodenotready

  - name: EntangleMemberUnreachable
    interval: 1m
    input_series:
      - { series: 'entangle_members_reachable{instance="bad"}', values: 2+0x90 }
      - { series: 'entangle_members{instance="bad"}', values: 3+0x90 }
      - { series: 'entangle_members_reachable{instance="good"}', values: 3+0x90 }
      - { series: 'entangle_members{instance="good"}', values: 3+0x90 }
    alert_rule_test:
      - alertname: EntangleMemberUnreachable
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: bad cannot reach every member
              runbook_url: docs/troubleshooting.md#entanglememberunreachable

  - name: EntangleNoFailureTolerated
    interval: 1m
    input_series:
      - { series: 'entangle_failures_tolerated{instance="bad"}', values: 0+0x90 }
      - { series: 'entangle_members{instance="bad"}', values: 3+0x90 }
      - { series: 'entangle_failures_tolerated{instance="good"}', values: 0+0x90 }
      - { series: 'entangle_members{instance="good"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleNoFailureTolerated
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: The cluster of bad cannot lose another member
              runbook_url: docs/troubleshooting.md#entanglenofailuretolerated

  - name: EntangleGroupUnavailable
    interval: 1m
    input_series:
      - { series: 'entangle_group_health{instance="bad",group="eu",state="unavailable"}', values: 1+0x90 }
      - { series: 'entangle_group_health{instance="good",group="eu",state="unavailable"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleGroupUnavailable
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad, group: eu, state: unavailable }
            exp_annotations:
              summary: Objects of the group eu cannot be read
              runbook_url: docs/troubleshooting.md#entanglegroupunavailable

  - name: EntangleGroupDegraded
    interval: 1m
    input_series:
      - { series: 'entangle_group_health{instance="bad",group="eu",state="degraded"}', values: 1+0x90 }
      - { series: 'entangle_group_health{instance="good",group="eu",state="degraded"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleGroupDegraded
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, group: eu, state: degraded }
            exp_annotations:
              summary: The group eu is degraded
              runbook_url: docs/troubleshooting.md#entanglegroupdegraded

  - name: EntangleHealthUnknown
    interval: 1m
    input_series:
      - { series: 'entangle_group_health{instance="bad",group="eu",state="unknown"}', values: 1+0x90 }
      - { series: 'entangle_group_health{instance="good",group="eu",state="unknown"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleHealthUnknown
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, group: eu, state: unknown }
            exp_annotations:
              summary: The health of the group eu is unknown
              runbook_url: docs/troubleshooting.md#entanglehealthunknown

  - name: EntangleRegionHoldsOnlyCopy
    interval: 1m
    input_series:
      - { series: 'entangle_region_loss_keeps_older_writes{instance="bad",lost_region="east"}', values: 0+0x90 }
      - { series: 'entangle_region_loss_keeps_older_writes{instance="bad",lost_region="west"}', values: 1+0x90 }
      - { series: 'entangle_region_loss_keeps_older_writes{instance="good",lost_region="only"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleRegionHoldsOnlyCopy
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, lost_region: east }
            exp_annotations:
              summary: Objects would be lost with the region east
              runbook_url: docs/troubleshooting.md#entangleregionholdsonlycopy

  - name: EntangleJobFaulty
    interval: 1m
    input_series:
      - { series: 'entangle_job_faulty{instance="bad",name="repair"}', values: 1+0x90 }
      - { series: 'entangle_job_faulty{instance="good",name="repair"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleJobFaulty
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, name: repair }
            exp_annotations:
              summary: The job repair of bad keeps failing or makes no progress
              runbook_url: docs/troubleshooting.md#entanglejobfaulty

  - name: EntangleJobPanicked
    interval: 1m
    input_series:
      - { series: 'entangle_job_panics_total{instance="bad",name="repair"}', values: 1+0x90 }
      - { series: 'entangle_job_panics_total{instance="good",name="repair"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleJobPanicked
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, name: repair }
            exp_annotations:
              summary: The job repair of bad has panicked
              runbook_url: docs/troubleshooting.md#entanglejobpanicked

  - name: EntangleBackupOld
    interval: 1m
    input_series:
      - { series: 'entangle_backup_age_seconds{instance="bad"}', values: 200000+0x90 }
      - { series: 'entangle_backup_age_seconds{instance="good"}', values: 90000+0x90 }
    alert_rule_test:
      - alertname: EntangleBackupOld
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The last backup of bad is over 48 hours old
              runbook_url: docs/troubleshooting.md#entanglebackupold

  - name: EntangleBackupMissing
    interval: 1m
    input_series:
      - { series: 'entangle_backup_recorded{instance="bad"}', values: 0+0x3000 }
      - { series: 'entangle_backup_recorded{instance="good"}', values: 1+0x3000 }
    alert_rule_test:
      - alertname: EntangleBackupMissing
        eval_time: 3000m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: No backup of bad is recorded
              runbook_url: docs/troubleshooting.md#entanglebackupmissing

  - name: EntangleScheduledBackupFailing
    interval: 1m
    input_series:
      - { series: 'entangle_backup_task_failures{instance="bad",task="backup"}', values: 2+0x90 }
      - { series: 'entangle_backup_task_overdue{instance="bad",task="drill"}', values: 1+0x90 }
      - { series: 'entangle_backup_task_failures{instance="good",task="backup"}', values: 0+0x90 }
      - { series: 'entangle_backup_task_overdue{instance="good",task="backup"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleScheduledBackupFailing
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, task: backup }
            exp_annotations:
              summary: The scheduled backup of bad has failed or is overdue
              runbook_url: docs/troubleshooting.md#entanglescheduledbackupfailing
          - exp_labels: { severity: warning, instance: bad, task: drill }
            exp_annotations:
              summary: The scheduled drill of bad has failed or is overdue
              runbook_url: docs/troubleshooting.md#entanglescheduledbackupfailing

  - name: EntangleBackupKeyChanged
    interval: 1m
    input_series:
      - { series: 'entangle_backup_key_changed{instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_backup_key_changed{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleBackupKeyChanged
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The access key that backs up bad has changed
              runbook_url: docs/troubleshooting.md#entanglebackupkeychanged

  - name: EntangleClockOffset
    interval: 1m
    input_series:
      - { series: 'entangle_clock_offset_seconds{instance="bad"}', values: -2+0x90 }
      - { series: 'entangle_clock_offset_seconds{instance="good"}', values: 0.02+0x90 }
    alert_rule_test:
      - alertname: EntangleClockOffset
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The clock of bad differs from those of the other members
              runbook_url: docs/troubleshooting.md#entangleclockoffset

  - name: EntangleClusterTimeOffset
    interval: 1m
    input_series:
      - { series: 'entangle_cluster_time_offset_seconds{instance="bad"}', values: 7200+0x90 }
      - { series: 'entangle_cluster_time_offset_seconds{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleClusterTimeOffset
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The timestamps of writes differ from the clock of bad
              runbook_url: docs/troubleshooting.md#entangleclustertimeoffset

  - name: EntangleServerErrors
    interval: 1m
    input_series:
      - { series: 'entangle_s3_requests_total{instance="bad",status="503"}', values: 0+10x90 }
      - { series: 'entangle_s3_requests_total{instance="bad",status="200"}', values: 0+100x90 }
      - { series: 'entangle_s3_requests_total{instance="bad",status="501"}', values: 0+0x90 }
      - { series: 'entangle_s3_requests_total{instance="good",status="503"}', values: 0+1x90 }
      - { series: 'entangle_s3_requests_total{instance="good",status="200"}', values: 0+100x90 }
      - { series: 'entangle_s3_requests_total{instance="good",status="501"}', values: 0+50x90 }
    alert_rule_test:
      - alertname: EntangleServerErrors
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: Over 5 % of the requests at bad fail
              runbook_url: docs/troubleshooting.md#entangleservererrors

  - name: EntangleDiskFillingUp
    interval: 1m
    input_series:
      - { series: 'entangle_disk_free_bytes{instance="bad"}', values: 100000-100x90 }
      - { series: 'entangle_disk_reserve_bytes{instance="bad"}', values: 1000+0x90 }
      - { series: 'entangle_disk_free_bytes{instance="good"}', values: 100000-10x90 }
      - { series: 'entangle_disk_reserve_bytes{instance="good"}', values: 1000+0x90 }
    alert_rule_test:
      - alertname: EntangleDiskFillingUp
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The disk of bad will be full within a day
              runbook_url: docs/troubleshooting.md#entanglediskfillingup

  - name: EntangleDiskFull
    interval: 1m
    input_series:
      - { series: 'entangle_disk_free_bytes{instance="bad"}', values: 900+0x90 }
      - { series: 'entangle_disk_reserve_bytes{instance="bad"}', values: 1000+0x90 }
      - { series: 'entangle_disk_free_bytes{instance="good"}', values: 1100+0x90 }
      - { series: 'entangle_disk_reserve_bytes{instance="good"}', values: 1000+0x90 }
    alert_rule_test:
      - alertname: EntangleDiskFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: bad refuses writes because its disk is full
              runbook_url: docs/troubleshooting.md#entanglediskfull

  - name: EntangleDiskFull above the reserve
    interval: 1m
    input_series:
      - { series: 'entangle_disk_full{instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_disk_full{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleDiskFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: bad refuses writes because its disk is full
              runbook_url: docs/troubleshooting.md#entanglediskfull

  - name: EntangleGroupFillingUp
    interval: 1m
    input_series:
      - { series: 'entangle_group_full_in_seconds{group="bad"}', values: 500000+0x90 }
      - { series: 'entangle_group_full_in_seconds{group="good"}', values: 700000+0x90 }
      - { series: 'entangle_group_full_in_seconds{group="full"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleGroupFillingUp
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, group: bad }
            exp_annotations:
              summary: A member of the group bad will be full within a week
              runbook_url: docs/troubleshooting.md#entanglegroupfillingup

  - name: EntangleNoSpaceForRepair
    interval: 1m
    input_series:
      - { series: 'entangle_group_rebuild_shortfall_bytes{group="bad"}', values: 5+0x90 }
      - { series: 'entangle_group_rebuild_shortfall_bytes{group="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleNoSpaceForRepair
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, group: bad }
            exp_annotations:
              summary: The group bad lacks the space to restore redundancy after a failure
              runbook_url: docs/troubleshooting.md#entanglenospaceforrepair

  - name: EntangleQuotaNearlyFull with unfinished uploads
    interval: 1m
    input_series:
      - { series: 'entangle_bucket_bytes{bucket="bad"}', values: 50+0x90 }
      - { series: 'entangle_bucket_upload_bytes{bucket="bad"}', values: 45+0x90 }
      - { series: 'entangle_bucket_quota_bytes{bucket="bad"}', values: 100+0x90 }
    alert_rule_test:
      - alertname: EntangleQuotaNearlyFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, bucket: bad }
            exp_annotations:
              summary: The bucket bad has used over 90 % of its quota
              runbook_url: docs/troubleshooting.md#entanglequotanearlyfull

  - name: EntangleSlowDisk
    interval: 1m
    input_series:
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="bad",le="0.1"}', values: 0+50x90 }
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="bad",le="0.25"}', values: 0+100x90 }
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="bad",le="+Inf"}', values: 0+100x90 }
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="good",le="0.1"}', values: 0+99x90 }
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="good",le="0.25"}', values: 0+100x90 }
      - { series: 'entangle_journal_flush_duration_seconds_bucket{instance="good",le="+Inf"}', values: 0+100x90 }
    alert_rule_test:
      - alertname: EntangleSlowDisk
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: Journal flushes at bad take over 100 ms
              runbook_url: docs/troubleshooting.md#entangleslowdisk

  - name: EntangleDiskStalled
    interval: 1m
    input_series:
      - { series: 'entangle_disk_stalled{instance="bad",disk="/data"}', values: 1x90 }
      - { series: 'entangle_disk_stalled{instance="good",disk="/data"}', values: 0x90 }
    alert_rule_test:
      - alertname: EntangleDiskStalled
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad, disk: /data }
            exp_annotations:
              summary: The data disk /data of bad has stalled
              runbook_url: docs/troubleshooting.md#entanglediskstalled

  - name: EntangleSlowDiskOperations
    interval: 1m
    input_series:
      - { series: 'entangle_disk_oldest_operation_seconds{instance="bad",disk="/data",part="body"}', values: 0+60x90 }
      - { series: 'entangle_disk_oldest_operation_seconds{instance="good",disk="/data",part="body"}', values: 0x88 9 0 }
    alert_rule_test:
      - alertname: EntangleSlowDiskOperations
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, disk: /data }
            exp_annotations:
              summary: Operations on /data at bad take over 2 s
              runbook_url: docs/troubleshooting.md#entangleslowdiskoperations

  - name: EntangleSlowMember
    interval: 1m
    input_series:
      - { series: 'entangle_peer_slow{instance="bad",replica="2"}', values: 1x90 }
      - { series: 'entangle_peer_slow{instance="good",replica="2"}', values: 0x88 1 0 }
    alert_rule_test:
      - alertname: EntangleSlowMember
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, replica: "2" }
            exp_annotations:
              summary: Member 2 responds slowly to bad
              runbook_url: docs/troubleshooting.md#entangleslowmember

  - name: EntangleMemberLagging
    interval: 1m
    input_series:
      - { series: 'entangle_lagging{instance="bad"}', values: 1x90 }
      - { series: 'entangle_lagging{instance="good"}', values: 0x88 1 0 }
    alert_rule_test:
      - alertname: EntangleMemberLagging
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: bad is too far behind to vote in time
              runbook_url: docs/troubleshooting.md#entanglememberlagging

  - name: EntangleMemberCannotCatchUp
    interval: 1m
    input_series:
      - { series: 'entangle_lag_outpaced{instance="bad"}', values: 1x90 }
      - { series: 'entangle_lag_outpaced{instance="good"}', values: 0x88 1 0 }
    alert_rule_test:
      - alertname: EntangleMemberCannotCatchUp
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: Writes arrive faster than bad can catch up
              runbook_url: docs/troubleshooting.md#entanglemembercannotcatchup

  - name: EntangleOverloaded
    interval: 1m
    input_series:
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="bad",step="propose",le="0.1"}', values: 0+50x90 }
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="bad",step="propose",le="0.25"}', values: 0+100x90 }
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="bad",step="propose",le="+Inf"}', values: 0+100x90 }
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="good",step="propose",le="0.1"}', values: 0+99x90 }
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="good",step="propose",le="0.25"}', values: 0+100x90 }
      - { series: 'entangle_write_step_duration_seconds_bucket{instance="good",step="propose",le="+Inf"}', values: 0+100x90 }
    alert_rule_test:
      - alertname: EntangleOverloaded
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, step: propose }
            exp_annotations:
              summary: Writes at bad wait over 100 ms for the CPU
              runbook_url: docs/troubleshooting.md#entangleoverloaded

  - name: EntangleOutOfMemoryBudget
    interval: 1m
    input_series:
      - { series: 'entangle_memory_refusals_total{instance="bad"}', values: 0+5x90 }
      - { series: 'entangle_memory_refusals_total{instance="good"}', values: 5+0x90 }
    alert_rule_test:
      - alertname: EntangleOutOfMemoryBudget
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: bad refuses requests for lack of memory
              runbook_url: docs/troubleshooting.md#entangleoutofmemorybudget

  - name: EntangleLinkRelayed
    interval: 1m
    input_series:
      - { series: 'entangle_mesh_link_relayed{instance="bad",peer="b"}', values: 1+0x90 }
      - { series: 'entangle_mesh_link_relayed{instance="good",peer="b"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleLinkRelayed
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, peer: b }
            exp_annotations:
              summary: bad reaches b through a relay
              runbook_url: docs/troubleshooting.md#entanglelinkrelayed

  - name: EntangleQkdUnavailable
    interval: 1m
    input_series:
      - { series: 'entangle_mesh_qkd_state{instance="bad",peer="b",state="fallback"}', values: 1+0x90 }
      - { series: 'entangle_mesh_qkd_state{instance="bad",peer="c",state="active"}', values: 1+0x90 }
      - { series: 'entangle_mesh_qkd_state{instance="good",peer="c",state="active"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleQkdUnavailable
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, peer: b, state: fallback }
            exp_annotations:
              summary: The link from bad to b has no QKD key
              runbook_url: docs/troubleshooting.md#entangleqkdunavailable

  - name: EntangleObjectsLost
    interval: 1m
    input_series:
      - { series: 'entangle_objects_lost{instance="bad"}', values: 2+0x90 }
      - { series: 'entangle_objects_lost{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleObjectsLost
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: bad reports objects without a good copy
              runbook_url: docs/troubleshooting.md#entangleobjectslost

  - name: EntangleObjectsAtRisk
    interval: 1m
    input_series:
      - { series: 'entangle_objects_under_replicated{instance="bad"}', values: 2+0x90 }
      - { series: 'entangle_objects_unavailable{instance="bad"}', values: 0+0x90 }
      - { series: 'entangle_objects_under_replicated{instance="good"}', values: 0+0x90 }
      - { series: 'entangle_objects_unavailable{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleObjectsAtRisk
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: bad reports objects with missing copies
              runbook_url: docs/troubleshooting.md#entangleobjectsatrisk

  - name: EntangleBodyDiskDown
    interval: 1m
    input_series:
      - { series: 'entangle_body_disk_up{instance="a",disk="/bad"}', values: 0+0x90 }
      - { series: 'entangle_body_disk_up{instance="a",disk="/good"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleBodyDiskDown
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, disk: /bad }
            exp_annotations:
              summary: a cannot use the disk /bad
              runbook_url: docs/troubleshooting.md#entanglebodydiskdown

  - name: EntangleBodyDisksFillingUp
    interval: 1m
    input_series:
      - { series: 'entangle_body_disk_up{instance="bad",disk="/1"}', values: 1+0x90 }
      - { series: 'entangle_body_disk_free_bytes{instance="bad",disk="/1"}', values: 5+0x90 }
      - { series: 'entangle_body_disk_size_bytes{instance="bad",disk="/1"}', values: 100+0x90 }
      - { series: 'entangle_body_disk_up{instance="bad",disk="/2"}', values: 0+0x90 }
      - { series: 'entangle_body_disk_free_bytes{instance="bad",disk="/2"}', values: 90+0x90 }
      - { series: 'entangle_body_disk_size_bytes{instance="bad",disk="/2"}', values: 100+0x90 }
      - { series: 'entangle_body_disk_up{instance="good",disk="/1"}', values: 1+0x90 }
      - { series: 'entangle_body_disk_free_bytes{instance="good",disk="/1"}', values: 50+0x90 }
      - { series: 'entangle_body_disk_size_bytes{instance="good",disk="/1"}', values: 100+0x90 }
    alert_rule_test:
      - alertname: EntangleBodyDisksFillingUp
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The disks of bad are over 90 % full
              runbook_url: docs/troubleshooting.md#entanglebodydisksfillingup

  - name: EntangleBodyDiskFull
    interval: 1m
    input_series:
      - { series: 'entangle_body_disk_full{instance="a",disk="/bad"}', values: 1+0x90 }
      - { series: 'entangle_body_disk_full{instance="a",disk="/good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleBodyDiskFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, disk: /bad }
            exp_annotations:
              summary: The disk /bad of a is full
              runbook_url: docs/troubleshooting.md#entanglebodydiskfull

  - name: EntangleVaultFailing
    interval: 1m
    input_series:
      - { series: 'entangle_vault_up{instance="bad",vault="aws"}', values: 0+0x90 }
      - { series: 'entangle_vault_up{instance="good",vault="aws"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleVaultFailing
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, vault: aws }
            exp_annotations:
              summary: bad cannot use the vault aws
              runbook_url: docs/troubleshooting.md#entanglevaultfailing

  - name: EntangleNotificationsBehind
    interval: 1m
    input_series:
      - { series: 'entangle_ready{job="e",instance="a"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="cut-off"}', values: 0+0x90 }
      - { series: 'entangle_notification_lag_seconds{job="e",instance="a",target="bad"}', values: 0+60x90 }
      - { series: 'entangle_notification_lag_seconds{job="e",instance="a",target="good"}', values: 1+0x90 }
      - { series: 'entangle_notification_lag_seconds{job="e",instance="cut-off",target="good"}', values: 0+60x90 }
    alert_rule_test:
      - alertname: EntangleNotificationsBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, target: bad }
            exp_annotations:
              summary: Events wait for the notification target bad
              runbook_url: docs/troubleshooting.md#entanglenotificationsbehind

  - name: EntangleReplicationBehind
    interval: 1m
    input_series:
      - { series: 'entangle_ready{job="e",instance="a"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="b"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="cut-off"}', values: 0+0x90 }
      - { series: 'entangle_replication_lag_seconds{job="e",instance="a",bucket="bad",target="offsite"}', values: 0+60x90 }
      - { series: 'entangle_replication_lag_seconds{job="e",instance="b",bucket="bad",target="offsite"}', values: 0+60x90 }
      - { series: 'entangle_replication_lag_seconds{job="e",instance="a",bucket="good",target="offsite"}', values: 600+0x90 }
      - { series: 'entangle_replication_lag_seconds{job="e",instance="cut-off",bucket="good",target="offsite"}', values: 0+60x90 }
      - { series: 'entangle_replication_lag_seconds{job="e",instance="a",bucket="unknown",target="offsite"}', values: Inf Inf Inf Inf Inf Inf Inf }
    alert_rule_test:
      - alertname: EntangleReplicationBehind
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, bucket: unknown, target: offsite }
            exp_annotations:
              summary: The copy of unknown in the target offsite is behind
              runbook_url: docs/troubleshooting.md#entanglereplicationbehind
      - alertname: EntangleReplicationBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, bucket: bad, target: offsite }
            exp_annotations:
              summary: The copy of bad in the target offsite is behind
              runbook_url: docs/troubleshooting.md#entanglereplicationbehind

  - name: EntangleReplicationHeld
    interval: 1m
    input_series:
      - { series: 'entangle_ready{job="e",instance="a"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="b"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="cut-off"}', values: 0+0x90 }
      - { series: 'entangle_replication_held_objects{job="e",instance="a",bucket="bad",target="offsite"}', values: 1+0x90 }
      - { series: 'entangle_replication_held_objects{job="e",instance="b",bucket="bad",target="offsite"}', values: 1+0x90 }
      - { series: 'entangle_replication_held_objects{job="e",instance="a",bucket="good",target="offsite"}', values: 0+0x90 }
      - { series: 'entangle_replication_held_objects{job="e",instance="cut-off",bucket="good",target="offsite"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleReplicationHeld
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, bucket: bad, target: offsite }
            exp_annotations:
              summary: The copy of bad in the target offsite has objects that may be newer than their source
              runbook_url: docs/troubleshooting.md#entanglereplicationheld

  - name: EntangleGroupBehind
    interval: 1m
    input_series:
      - { series: 'entangle_ready{job="e",instance="a"}', values: 1+0x90 }
      - { series: 'entangle_ready{job="e",instance="cut-off"}', values: 0+0x90 }
      - { series: 'entangle_group_outbox_lag_seconds{job="e",instance="a",group="bad"}', values: 0+60x90 }
      - { series: 'entangle_group_outbox_lag_seconds{job="e",instance="a",group="good"}', values: 1+0x90 }
      - { series: 'entangle_group_outbox_lag_seconds{job="e",instance="cut-off",group="good"}', values: 0+60x90 }
    alert_rule_test:
      - alertname: EntangleGroupBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, job: e, group: bad }
            exp_annotations:
              summary: The group bad lacks changes to keys or bucket settings
              runbook_url: docs/troubleshooting.md#entanglegroupbehind

  - name: EntangleGroupCutOff
    interval: 1m
    input_series:
      - { series: 'entangle_group_info{job="e",instance="a",group="bad"}', values: 1+0x90 }
      - { series: 'entangle_group_info{job="e",instance="b",group="good"}', values: 1+0x90 }
      - { series: 'entangle_group_info{job="e",instance="c",group="good"}', values: 1+0x90 }
      - { series: 'entangle_group_root_contact_age_seconds{job="e",instance="a"}', values: 0+60x90 }
      - { series: 'entangle_group_root_contact_age_seconds{job="e",instance="b"}', values: 0+60x90 }
      - { series: 'entangle_group_root_contact_age_seconds{job="e",instance="c"}', values: 1+0x90 }
    alert_rule_test:
      - alertname: EntangleGroupCutOff
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, group: bad }
            exp_annotations:
              summary: The group bad cannot reach the root group
              runbook_url: docs/troubleshooting.md#entanglegroupcutoff

  - name: EntangleGroupNeedsRelief
    interval: 1m
    input_series:
      - { series: 'entangle_group_info{job="e",instance="bad",group="bad"}', values: 1+0x90 }
      - { series: 'entangle_writes_shed_total{job="e",instance="bad"}', values: 0+600x90 }
      - { series: 'entangle_group_info{job="e",instance="good",group="good"}', values: 1+0x90 }
      - { series: 'entangle_writes_shed_total{job="e",instance="good"}', values: 0+1x90 }
    alert_rule_test:
      - alertname: EntangleGroupNeedsRelief
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, group: bad }
            exp_annotations:
              summary: The group bad keeps rejecting writes
              runbook_url: docs/troubleshooting.md#entanglegroupneedsrelief

  - name: EntangleMoveStuck
    interval: 1m
    input_series:
      - { series: 'entangle_group_info{job="e",instance="bad",group="bad"}', values: 1+0x90 }
      - { series: 'entangle_group_stuck_moves{job="e",instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_group_info{job="e",instance="good",group="good"}', values: 1+0x90 }
      - { series: 'entangle_group_stuck_moves{job="e",instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleMoveStuck
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: e, group: bad }
            exp_annotations:
              summary: A move in the group bad makes no progress
              runbook_url: docs/troubleshooting.md#entanglemovestuck

  - name: EntangleMovedObjectsMissing
    interval: 1m
    input_series:
      - { series: 'entangle_group_info{job="e",instance="bad",group="bad"}', values: 1+0x90 }
      - { series: 'entangle_group_missing_buckets{job="e",instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_group_info{job="e",instance="good",group="good"}', values: 1+0x90 }
      - { series: 'entangle_group_missing_buckets{job="e",instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleMovedObjectsMissing
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, job: e, group: bad }
            exp_annotations:
              summary: The group bad lacks objects that have moved to it
              runbook_url: docs/troubleshooting.md#entanglemovedobjectsmissing

  - name: EntangleQuarantined
    interval: 1m
    input_series:
      - { series: 'entangle_quarantined{job="bad",instance="a"}', values: 1+0x90 }
      - { series: 'entangle_quarantined{job="good",instance="b"}', values: 1+0x20 0+0x70 }
    alert_rule_test:
      - alertname: EntangleQuarantined
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: A restored copy has not been released
              runbook_url: docs/troubleshooting.md#entanglequarantined

  - name: EntangleScrubBehind
    interval: 1m
    input_series:
      - { series: 'entangle_scrub_behind{instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_scrub_behind{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleScrubBehind
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: bad does not scrub every copy within its period
              runbook_url: docs/troubleshooting.md#entanglescrubbehind

  - name: EntangleQuotaNearlyFull
    interval: 1m
    input_series:
      - { series: 'entangle_group_info{instance="a1",number="1"}', values: 1+0x90 }
      - { series: 'entangle_group_info{instance="a2",number="1"}', values: 1+0x90 }
      - { series: 'entangle_group_info{instance="b1",number="2"}', values: 1+0x90 }
      # The shards of a bucket add up, and the members of a group do not.
      - { series: 'entangle_bucket_bytes{instance="a1",bucket="logs"}', values: 50+0x90 }
      - { series: 'entangle_bucket_bytes{instance="b1",bucket="logs"}', values: 45+0x90 }
      - { series: 'entangle_bucket_quota_bytes{instance="a1",bucket="logs"}', values: 100+0x90 }
      - { series: 'entangle_bucket_bytes{instance="a1",bucket="photos"}', values: 85+0x90 }
      - { series: 'entangle_bucket_bytes{instance="a2",bucket="photos"}', values: 85+0x90 }
      - { series: 'entangle_bucket_quota_bytes{instance="a1",bucket="photos"}', values: 100+0x90 }
      # A node of an earlier release has no entangle_group_info. It counts, but not in addition to the root's other members.
      - { series: 'entangle_bucket_bytes{instance="earlier",bucket="photos"}', values: 85+0x90 }
      - { series: 'entangle_bucket_objects{instance="earlier",bucket="old"}', values: 95+0x90 }
      - { series: 'entangle_bucket_quota_objects{instance="earlier",bucket="old"}', values: 100+0x90 }
    alert_rule_test:
      - alertname: EntangleQuotaNearlyFull
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, bucket: logs }
            exp_annotations:
              summary: The bucket logs has used over 90 % of its quota
              runbook_url: docs/troubleshooting.md#entanglequotanearlyfull
          - exp_labels: { severity: warning, bucket: old }
            exp_annotations:
              summary: The bucket old has used over 90 % of its quota
              runbook_url: docs/troubleshooting.md#entanglequotanearlyfull

  - name: EntangleWitnessContradiction
    interval: 1m
    input_series:
      - { series: 'entangle_witness_contradictions_total{instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_witness_contradictions_total{instance="good"}', values: 0+0x90 }
    alert_rule_test:
      - alertname: EntangleWitnessContradiction
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: A witness has seen a different ledger than bad has
              runbook_url: docs/troubleshooting.md#entanglewitnesscontradiction

  - name: EntangleWitnessNotCosigning
    interval: 1m
    input_series:
      - { series: 'entangle_witnesses_cosigning{instance="bad"}', values: 1+0x90 }
      - { series: 'entangle_witnesses{instance="bad"}', values: 2+0x90 }
      - { series: 'entangle_witnesses_cosigning{instance="good"}', values: 2+0x90 }
      - { series: 'entangle_witnesses{instance="good"}', values: 2+0x90 }
    alert_rule_test:
      - alertname: EntangleWitnessNotCosigning
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: A witness does not cosign for bad
              runbook_url: docs/troubleshooting.md#entanglewitnessnotcosigning

  - name: EntangleAccessLogDropping
    interval: 1m
    input_series:
      - { series: 'entangle_access_log_dropped_total{instance="bad"}', values: 0+1x30 }
      - { series: 'entangle_access_log_dropped_total{instance="good"}', values: 5+0x30 }
    alert_rule_test:
      - alertname: EntangleAccessLogDropping
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad }
            exp_annotations:
              summary: The access log of bad drops lines
              runbook_url: docs/troubleshooting.md#entangleaccesslogdropping

  - name: EntangleCertificateExpiring
    interval: 1m
    input_series:
      - { series: 'entangle_certificate_expiry_timestamp_seconds{instance="bad",certificate="s3"}', values: 1100000+0x90 }
      - { series: 'entangle_certificate_expiry_timestamp_seconds{instance="good",certificate="s3"}', values: 1400000+0x90 }
    alert_rule_test:
      - alertname: EntangleCertificateExpiring
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: bad, certificate: s3 }
            exp_annotations:
              summary: The s3 certificate of bad expires within 14 days
              runbook_url: docs/troubleshooting.md#entanglecertificateexpiring

  - name: EntangleGatewayWithoutMembers
    interval: 1m
    input_series:
      - { series: 'entangle_gateway_members_ready{instance="bad"}', values: 0+0x90 }
      - { series: 'entangle_gateway_members_ready{instance="good"}', values: 3+0x90 }
    alert_rule_test:
      - alertname: EntangleGatewayWithoutMembers
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: critical, instance: bad }
            exp_annotations:
              summary: The gateway bad reaches no ready member
              runbook_url: docs/troubleshooting.md#entanglegatewaywithoutmembers
