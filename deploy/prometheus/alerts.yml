# Alert rules for Entangle nodes and gateways. Add this file to `rule_files` in prometheus.yml.
# `runbook_url` is a path in the manual: put the address of your copy in front of it.
groups:
  - name: entangle
    rules:
      - alert: EntangleProcessDown
        expr: up{job=~".*entangle.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}
          runbook_url: docs/troubleshooting.md#entangleprocessdown

      - alert: EntangleNodeNotReady
        expr: entangle_ready == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses requests"
          runbook_url: docs/troubleshooting.md#entanglenodenotready

      - alert: EntangleMemberUnreachable
        expr: entangle_members_reachable < entangle_members
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach every member"
          runbook_url: docs/troubleshooting.md#entanglememberunreachable

      - alert: EntangleNoFailureTolerated
        expr: entangle_failures_tolerated == 0 and entangle_members > 2
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: The cluster of {{ $labels.instance }} cannot lose another member
          runbook_url: docs/troubleshooting.md#entanglenofailuretolerated

      - alert: EntangleGroupUnavailable
        expr: entangle_group_health{state="unavailable"} == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Objects of the group {{ $labels.group }} cannot be read
          runbook_url: docs/troubleshooting.md#entanglegroupunavailable

      - alert: EntangleGroupDegraded
        expr: entangle_group_health{state="degraded"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The group {{ $labels.group }} is degraded
          runbook_url: docs/troubleshooting.md#entanglegroupdegraded

      - alert: EntangleHealthUnknown
        expr: entangle_group_health{state="unknown"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The health of the group {{ $labels.group }} is unknown
          runbook_url: docs/troubleshooting.md#entanglehealthunknown

      - alert: EntangleRegionHoldsOnlyCopy
        expr: >-
          entangle_region_loss_keeps_older_writes == 0
          and ignoring (lost_region) count without (lost_region) (entangle_region_loss_keeps_older_writes) > 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Objects would be lost with the region {{ $labels.lost_region }}
          runbook_url: docs/troubleshooting.md#entangleregionholdsonlycopy

      - alert: EntangleJobFaulty
        expr: entangle_job_faulty == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.name }} of {{ $labels.instance }} keeps failing or makes no progress
          runbook_url: docs/troubleshooting.md#entanglejobfaulty

      - alert: EntangleJobPanicked
        expr: entangle_job_panics_total > 0
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.name }} of {{ $labels.instance }} has panicked
          runbook_url: docs/troubleshooting.md#entanglejobpanicked

      - alert: EntangleBackupOld
        expr: entangle_backup_age_seconds > 48 * 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The last backup of {{ $labels.instance }} is over 48 hours old
          runbook_url: docs/troubleshooting.md#entanglebackupold

      - alert: EntangleBackupMissing
        expr: entangle_backup_recorded == 0
        for: 48h
        labels:
          severity: warning
        annotations:
          summary: No backup of {{ $labels.instance }} is recorded
          runbook_url: docs/troubleshooting.md#entanglebackupmissing

      - alert: EntangleScheduledBackupFailing
        expr: entangle_backup_task_failures > 0 or entangle_backup_task_overdue == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The scheduled {{ $labels.task }} of {{ $labels.instance }} has failed or is overdue
          runbook_url: docs/troubleshooting.md#entanglescheduledbackupfailing

      - alert: EntangleBackupKeyChanged
        expr: entangle_backup_key_changed == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The access key that backs up {{ $labels.instance }} has changed
          runbook_url: docs/troubleshooting.md#entanglebackupkeychanged

      - alert: EntangleClockOffset
        expr: abs(entangle_clock_offset_seconds) > 0.3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of {{ $labels.instance }} differs from those of the other members
          runbook_url: docs/troubleshooting.md#entangleclockoffset

      - alert: EntangleClusterTimeOffset
        expr: abs(entangle_cluster_time_offset_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The timestamps of writes differ from the clock of {{ $labels.instance }}
          runbook_url: docs/troubleshooting.md#entangleclustertimeoffset

      - alert: EntangleServerErrors
        expr: |-
          sum by (job, instance) (rate(entangle_s3_requests_total{status=~"500|503"}[5m]))
            / sum by (job, instance) (rate(entangle_s3_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Over 5 % of the requests at {{ $labels.instance }} fail
          runbook_url: docs/troubleshooting.md#entangleservererrors

      - alert: EntangleDiskFillingUp
        expr: predict_linear(entangle_disk_free_bytes[6h], 24 * 3600) < entangle_disk_reserve_bytes
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day
          runbook_url: docs/troubleshooting.md#entanglediskfillingup

      - alert: EntangleGroupFillingUp
        expr: min by (job, group) (entangle_group_full_in_seconds) > 0 < 7 * 24 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: A member of the group {{ $labels.group }} will be full within a week
          runbook_url: docs/troubleshooting.md#entanglegroupfillingup

      - alert: EntangleNoSpaceForRepair
        expr: max by (job, group) (entangle_group_rebuild_shortfall_bytes) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The group {{ $labels.group }} lacks the space to restore redundancy after a failure
          runbook_url: docs/troubleshooting.md#entanglenospaceforrepair

      # Nodes before release 0.6.0 lack entangle_disk_full.
      - alert: EntangleDiskFull
        expr: entangle_disk_full == 1 or entangle_disk_free_bytes < entangle_disk_reserve_bytes
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes because its disk is full"
          runbook_url: docs/troubleshooting.md#entanglediskfull

      - alert: EntangleSlowDisk
        expr: histogram_quantile(0.9, rate(entangle_journal_flush_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Journal flushes at {{ $labels.instance }} take over 100 ms
          runbook_url: docs/troubleshooting.md#entangleslowdisk

      - alert: EntangleDiskStalled
        expr: entangle_disk_stalled == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The data disk {{ $labels.disk }} of {{ $labels.instance }} has stalled
          runbook_url: docs/troubleshooting.md#entanglediskstalled

      - alert: EntangleSlowDiskOperations
        expr: max without (part) (entangle_disk_oldest_operation_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Operations on {{ $labels.disk }} at {{ $labels.instance }} take over 2 s
          runbook_url: docs/troubleshooting.md#entangleslowdiskoperations

      - alert: EntangleSlowMember
        expr: avg_over_time(entangle_peer_slow[5m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Member {{ $labels.replica }} responds slowly to {{ $labels.instance }}
          runbook_url: docs/troubleshooting.md#entangleslowmember

      - alert: EntangleMemberLagging
        expr: avg_over_time(entangle_lagging[5m]) > 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is too far behind to vote in time"
          runbook_url: docs/troubleshooting.md#entanglememberlagging

      - alert: EntangleMemberCannotCatchUp
        expr: avg_over_time(entangle_lag_outpaced[5m]) > 0.5
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Writes arrive faster than {{ $labels.instance }} can catch up
          runbook_url: docs/troubleshooting.md#entanglemembercannotcatchup

      - alert: EntangleOverloaded
        expr: histogram_quantile(0.9, rate(entangle_write_step_duration_seconds_bucket{step="propose"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes at {{ $labels.instance }} wait over 100 ms for the CPU
          runbook_url: docs/troubleshooting.md#entangleoverloaded

      - alert: EntangleOutOfMemoryBudget
        expr: rate(entangle_memory_refusals_total[5m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses requests for lack of memory"
          runbook_url: docs/troubleshooting.md#entangleoutofmemorybudget

      - alert: EntangleLinkRelayed
        expr: entangle_mesh_link_relayed == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $labels.peer }} through a relay"
          runbook_url: docs/troubleshooting.md#entanglelinkrelayed

      - alert: EntangleQkdUnavailable
        expr: entangle_mesh_qkd_state{state=~"fallback|blocked"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The link from {{ $labels.instance }} to {{ $labels.peer }} has no QKD key
          runbook_url: docs/troubleshooting.md#entangleqkdunavailable

      - alert: EntangleObjectsLost
        expr: entangle_objects_lost > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports objects without a good copy"
          runbook_url: docs/troubleshooting.md#entangleobjectslost

      - alert: EntangleObjectsAtRisk
        expr: entangle_objects_under_replicated + entangle_objects_unavailable > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports objects with missing copies"
          runbook_url: docs/troubleshooting.md#entangleobjectsatrisk

      - alert: EntangleBodyDiskDown
        expr: entangle_body_disk_up == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the disk {{ $labels.disk }}"
          runbook_url: docs/troubleshooting.md#entanglebodydiskdown

      - alert: EntangleBodyDisksFillingUp
        expr: |-
          sum without (disk) (entangle_body_disk_free_bytes * entangle_body_disk_up)
            / sum without (disk) (entangle_body_disk_size_bytes * entangle_body_disk_up) < 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The disks of {{ $labels.instance }} are over 90 % full
          runbook_url: docs/troubleshooting.md#entanglebodydisksfillingup

      - alert: EntangleBodyDiskFull
        expr: entangle_body_disk_full == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The disk {{ $labels.disk }} of {{ $labels.instance }} is full
          runbook_url: docs/troubleshooting.md#entanglebodydiskfull

      - alert: EntangleVaultFailing
        expr: entangle_vault_up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the vault {{ $labels.vault }}"
          runbook_url: docs/troubleshooting.md#entanglevaultfailing

      - alert: EntangleNotificationsBehind
        expr: max by (job, target) (entangle_notification_lag_seconds and on (job, instance) entangle_ready == 1) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Events wait for the notification target {{ $labels.target }}"
          runbook_url: docs/troubleshooting.md#entanglenotificationsbehind

      - alert: EntangleReplicationBehind
        expr: max by (job, bucket, target) (entangle_replication_lag_seconds and on (job, instance) entangle_ready == 1) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The copy of {{ $labels.bucket }} in the target {{ $labels.target }} is behind"
          runbook_url: docs/troubleshooting.md#entanglereplicationbehind

      - alert: EntangleReplicationHeld
        expr: max by (job, bucket, target) (entangle_replication_held_objects and on (job, instance) entangle_ready == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The copy of {{ $labels.bucket }} in the target {{ $labels.target }} has objects that may be newer than their source"
          runbook_url: docs/troubleshooting.md#entanglereplicationheld

      - alert: EntangleGroupBehind
        expr: max by (job, group) (entangle_group_outbox_lag_seconds and on (job, instance) entangle_ready == 1) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The group {{ $labels.group }} lacks changes to keys or bucket settings"
          runbook_url: docs/troubleshooting.md#entanglegroupbehind

      - alert: EntangleGroupCutOff
        expr: min by (job, group) (entangle_group_root_contact_age_seconds * on (job, instance) group_left (group) entangle_group_info) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The group {{ $labels.group }} cannot reach the root group"
          runbook_url: docs/troubleshooting.md#entanglegroupcutoff

      - alert: EntangleGroupNeedsRelief
        expr: sum by (job, group) (rate(entangle_writes_shed_total[10m]) * on (job, instance) group_left (group) entangle_group_info) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The group {{ $labels.group }} keeps rejecting writes"
          runbook_url: docs/troubleshooting.md#entanglegroupneedsrelief

      - alert: EntangleMoveStuck
        expr: max by (job, group) (entangle_group_stuck_moves * on (job, instance) group_left (group) entangle_group_info) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A move in the group {{ $labels.group }} makes no progress"
          runbook_url: docs/troubleshooting.md#entanglemovestuck

      - alert: EntangleMovedObjectsMissing
        expr: max by (job, group) (entangle_group_missing_buckets * on (job, instance) group_left (group) entangle_group_info) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The group {{ $labels.group }} lacks objects that have moved to it"
          runbook_url: docs/troubleshooting.md#entanglemovedobjectsmissing

      - alert: EntangleQuarantined
        expr: max by (job) (entangle_quarantined) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A restored copy has not been released"
          runbook_url: docs/troubleshooting.md#entanglequarantined

      - alert: EntangleScrubBehind
        expr: entangle_scrub_behind == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not scrub every copy within its period"
          runbook_url: docs/troubleshooting.md#entanglescrubbehind

      # Adds up one member of each group. Nodes of earlier releases lack entangle_group_info, and count as the root group.
      - alert: EntangleQuotaNearlyFull
        expr: |-
          sum by (job, bucket) (max by (job, bucket, number) (
            (entangle_bucket_bytes + entangle_bucket_upload_bytes or entangle_bucket_bytes) * on (job, instance) group_left (number) entangle_group_info{number!="1"}
            or on (job, instance) (entangle_bucket_bytes + entangle_bucket_upload_bytes or entangle_bucket_bytes)
          )) / max by (job, bucket) (entangle_bucket_quota_bytes) > 0.9
          or sum by (job, bucket) (max by (job, bucket, number) (
            entangle_bucket_objects * on (job, instance) group_left (number) entangle_group_info{number!="1"} or on (job, instance) entangle_bucket_objects
          )) / max by (job, bucket) (entangle_bucket_quota_objects) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The bucket {{ $labels.bucket }} has used over 90 % of its quota
          runbook_url: docs/troubleshooting.md#entanglequotanearlyfull

      - alert: EntangleWitnessContradiction
        expr: entangle_witness_contradictions_total > 0
        labels:
          severity: critical
        annotations:
          summary: A witness has seen a different ledger than {{ $labels.instance }} has
          runbook_url: docs/troubleshooting.md#entanglewitnesscontradiction

      - alert: EntangleWitnessNotCosigning
        expr: entangle_witnesses_cosigning < entangle_witnesses
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A witness does not cosign for {{ $labels.instance }}
          runbook_url: docs/troubleshooting.md#entanglewitnessnotcosigning

      - alert: EntangleAccessLogDropping
        expr: increase(entangle_access_log_dropped_total[15m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The access log of {{ $labels.instance }} drops lines
          runbook_url: docs/troubleshooting.md#entangleaccesslogdropping

      - alert: EntangleCertificateExpiring
        expr: entangle_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days
          runbook_url: docs/troubleshooting.md#entanglecertificateexpiring

      - alert: EntangleGatewayWithoutMembers
        expr: entangle_gateway_members_ready == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The gateway {{ $labels.instance }} reaches no ready member
          runbook_url: docs/troubleshooting.md#entanglegatewaywithoutmembers
