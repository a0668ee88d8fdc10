# The shipped alerts. Each has a section in docs/troubleshooting/alerts.md, and a test in
# tests/scenarios/src/scenarios/platform/monitoring/rules_test.yml.
#
# Series of the job `muster` come from the leading coordinator, and are missing during an election. `keep_firing_for`
# keeps their alerts from being resolved then.
groups:
  - name: muster-services
    rules:
      # Top-level services whose redundancy is not reduced on purpose. Their health includes that of their children.
      - record: muster:service:settled
        expr: |
          muster_service_info{owner=""}
          unless on (service) muster_service_rollout == 1
          unless on () muster_host_maintenance == 1

      # Services that were built to survive a failure, and would not survive the next.
      - record: muster:service:at_risk
        expr: |
          max by (service, kind) (muster_service_hosts_fatal > 0 or muster_service_health{health="critical"} == 1)
          and on (service) muster_service_redundant == 1
          and on (service) muster:service:settled

      # An update interrupts a service with one member. If it fails, it is paused or rolled back.
      - record: muster:service:interrupted
        expr: muster_service_rollout == 1 and on (service) muster_service_members == 1

      - alert: ServiceDown
        expr: |
          max by (service, kind) (muster_service_health{health=~"down|unknown"}) == 1
          and on (service) muster_service_info{owner=""}
          unless on (service) muster:service:interrupted
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} is down."
          runbook_url: "{{ $externalLabels.runbook }}#servicedown"

      # Waits five minutes for members that are starting, but only one if a host is down.
      - alert: ServiceAtRisk
        expr: |
          muster:service:at_risk
          and (muster:service:at_risk offset 4m or muster:service:at_risk and on () muster_host_up == 0)
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} is one failure away from an outage."
          runbook_url: "{{ $externalLabels.runbook }}#serviceatrisk"

      - alert: ServiceDegraded
        expr: |
          max by (service, kind) (muster_service_health{health=~"degraded|critical"}) == 1
          and on (service) muster:service:settled
        for: 10m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} has been degraded for 10 minutes."
          runbook_url: "{{ $externalLabels.runbook }}#servicedegraded"

      - alert: ServiceNotStarting
        expr: |
          max by (service, kind) (muster_service_health{health="creating"}) == 1
          and on (service) muster_service_info{owner=""}
        for: 30m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} has not started within 30 minutes."
          runbook_url: "{{ $externalLabels.runbook }}#servicenotstarting"

      - alert: ServiceQuorumLost
        expr: |
          max by (service, kind) (muster_service_members_ready < muster_service_quorum)
          unless on (service) muster_service_health{health=~"creating|stopped"} == 1
          unless on (service) muster:service:interrupted
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} has no quorum: {{ $value }} members are ready."
          runbook_url: "{{ $externalLabels.runbook }}#servicequorumlost"

      # The time comes from the replicated state, so this also fires if Prometheus was down during the failover.
      - alert: Failover
        expr: max by (service, kind, from, to) (time() - muster_service_last_failover_timestamp_seconds) < 900
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} failed over from {{ $labels.from }} to {{ $labels.to }}."
          runbook_url: "{{ $externalLabels.runbook }}#failover"

      - alert: ReplicationLag
        expr: |
          max by (service, slot, host) (muster_member_caught_up) == 0
          unless on (service) (muster_service_health{health="creating"} == 1 or muster_service_rollout == 1)
        for: 5m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.slot }} on {{ $labels.host }} has been behind its primary for 5 minutes."
          runbook_url: "{{ $externalLabels.runbook }}#replicationlag"

      # Restarts that end within five minutes, as at a first start, are ignored.
      - alert: MemberRestarting
        expr: |
          max by (service, slot, host) (increase(muster_member_restarts_total[1h])) >= 3
          and on (slot) increase(muster_member_restarts_total[10m]) > 0
        for: 15m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.slot }} on {{ $labels.host }} keeps crashing."
          runbook_url: "{{ $externalLabels.runbook }}#memberrestarting"

      - alert: MemberOutOfMemory
        expr: max by (service, slot, host) (muster_member_warning{warning="out-of-memory"})
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A process of {{ $labels.slot }} on {{ $labels.host }} was killed for lack of memory."
          runbook_url: "{{ $externalLabels.runbook }}#memberoutofmemory"

      - alert: EngineWarning
        expr: max by (service, slot, host, warning) (muster_member_warning{warning!="out-of-memory"})
        for: 30s
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.slot }} on {{ $labels.host }} reports {{ $labels.warning }}."
          runbook_url: "{{ $externalLabels.runbook }}#enginewarning"

      - alert: KeycloakClusterSplit
        expr: min by (service) (vendor_cluster_size{job="keycloak"}) < max by (service) (muster_service_members_ready)
        for: 5m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The members of {{ $labels.service }} do not form one cluster."
          runbook_url: "{{ $externalLabels.runbook }}#keycloakclustersplit"

      - alert: OperationNeedsOperator
        expr: max by (operation, kind, service) (muster_operation_needs_operator)
        for: 30s
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Operation {{ $labels.operation }} ({{ $labels.kind }} {{ $labels.service }}) is waiting for an operator."
          runbook_url: "{{ $externalLabels.runbook }}#operationneedsoperator"

      - alert: StandbyStale
        expr: max by (service) (muster_standby_stale) == 1
        for: 5m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby copy of {{ $labels.service }} is outdated."
          runbook_url: "{{ $externalLabels.runbook }}#standbystale"

      - alert: EntryPointFailing
        expr: max by (service) (muster_entry_failing) == 1
        for: 5m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The entry point of {{ $labels.service }} cannot be changed."
          runbook_url: "{{ $externalLabels.runbook }}#entrypointfailing"

      - alert: JobFailed
        expr: max by (service) (muster_job_last_run_failed) == 1
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The last run of the job {{ $labels.service }} failed."
          runbook_url: "{{ $externalLabels.runbook }}#jobfailed"

      # Negative once a certificate has expired.
      - record: muster:certificate:seconds_left
        expr: max by (type, name) (muster_certificate_expiry_timestamp_seconds - time())

      # When half of the time for its renewal has passed, or 21 days ahead if Muster does not renew it.
      - alert: CertificateExpiring
        expr: |
          muster:certificate:seconds_left < on (type, name)
            (muster_certificate_expiry_timestamp_seconds - muster_certificate_renewal_timestamp_seconds) / 2
          or muster:certificate:seconds_left < 21 * 86400 unless on (type, name) muster_certificate_renewal_timestamp_seconds
        for: 15m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.type }} certificate {{ $labels.name }} expires in {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalLabels.runbook }}#certificateexpiring"

  # The coordinator applies the time limits, so that `muster status` reports the same problems.
  - name: muster-backups
    rules:
      - alert: BackupFailed
        expr: max by (service) (muster_backup_problem{problem="failed"}) == 1
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The last backup of {{ $labels.service }} failed."
          runbook_url: "{{ $externalLabels.runbook }}#backupfailed"

      - alert: BackupLate
        expr: max by (service) (muster_backup_problem{problem="late"}) == 1
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The backup of {{ $labels.service }} is overdue."
          runbook_url: "{{ $externalLabels.runbook }}#backuplate"

      - alert: BackupUnverified
        expr: max by (service) (muster_backup_problem{problem="unverified"}) == 1
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The verification of the backups of {{ $labels.service }} is overdue."
          runbook_url: "{{ $externalLabels.runbook }}#backupunverified"

      - alert: BackupVerificationFailed
        expr: max by (service) (muster_backup_problem{problem="verification_failed"}) == 1
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A backup of {{ $labels.service }} failed verification."
          runbook_url: "{{ $externalLabels.runbook }}#backupverificationfailed"

      - alert: BackupArchiveLagging
        expr: max by (service) (muster_backup_problem{problem="archive_lagging"}) == 1
        for: 5m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The log archive of {{ $labels.service }} does not keep up."
          runbook_url: "{{ $externalLabels.runbook }}#backuparchivelagging"

      - alert: BackupArchiveGap
        expr: max by (service) (muster_backup_problem{problem="archive_gap"}) == 1
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The log archive of {{ $labels.service }} has a gap."
          runbook_url: "{{ $externalLabels.runbook }}#backuparchivegap"

  - name: muster-drills
    rules:
      - alert: DrillMissedThreshold
        expr: max by (drill, service) (muster_drill_result{result="missed"}) == 1
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The drill {{ $labels.drill }} on {{ $labels.service }} missed a threshold."
          runbook_url: "{{ $externalLabels.runbook }}#drillmissedthreshold"

      - alert: DrillFailed
        expr: max by (drill, service) (muster_drill_result{result="failed"}) == 1
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The drill {{ $labels.drill }} on {{ $labels.service }} could not complete."
          runbook_url: "{{ $externalLabels.runbook }}#drillfailed"

      # The delay lets a run finish that started late in its window.
      - alert: DrillOverdue
        expr: max by (drill, service) (muster_drill_overdue) == 1
        for: 15m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The drill {{ $labels.drill }} on {{ $labels.service }} has not run for too long."
          runbook_url: "{{ $externalLabels.runbook }}#drilloverdue"

  - name: muster-hosts
    rules:
      - alert: HostDown
        expr: max by (host) (muster_host_up) == 0 unless on (host) muster_host_maintenance == 1
        for: 30s
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Host {{ $labels.host }} is down."
          runbook_url: "{{ $externalLabels.runbook }}#hostdown"

      - alert: AgentUnreachable
        expr: max by (host) (up{job="muster-agent"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot reach the agent on {{ $labels.host }}."
          runbook_url: "{{ $externalLabels.runbook }}#agentunreachable"

      - alert: DockerDown
        expr: |
          max by (host) (muster_host_docker_up) == 0
          and on (host) muster_host_up == 1
          unless on (host) muster_host_maintenance == 1
        for: 2m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Docker on {{ $labels.host }} does not respond."
          runbook_url: "{{ $externalLabels.runbook }}#dockerdown"

      # The excluded conditions have their own alerts, describe another host, or are informational.
      - alert: HostProblem
        expr: |
          max by (host, code) (
            muster_host_condition{code!~"disk-.*full|engine-not-answering|images-removed|host-dark|agent-silent|no-echo"}
          )
        for: 15m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Host {{ $labels.host }} reports {{ $labels.code }}."
          runbook_url: "{{ $externalLabels.runbook }}#hostproblem"

      - alert: HostInMaintenance
        expr: max by (host) (muster_host_maintenance) == 1
        for: 2h
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Host {{ $labels.host }} has been in maintenance for two hours."
          runbook_url: "{{ $externalLabels.runbook }}#hostinmaintenance"

      - alert: ReplacementsHeld
        expr: max(muster_replacements_held) == 1
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Several hosts failed at once, and their members are not being replaced."
          runbook_url: "{{ $externalLabels.runbook }}#replacementsheld"

      # The forecast needs six hours of samples, so that loading images and data onto a new host does not trigger it.
      - alert: DiskFilling
        expr: |
          max by (host) (muster_host_disk_free_ratio) < 0.15
          or max by (host) (muster_host_disk_free_ratio) < 0.4
            and on (host) predict_linear(muster_agent_disk_free_bytes[6h], 86400) < 0
            and on (host) muster_agent_disk_free_bytes offset 6h
        for: 10m
        keep_firing_for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.host }} is filling up: {{ $value | humanizePercentage }} is free."
          runbook_url: "{{ $externalLabels.runbook }}#diskfilling"

      - alert: DiskFull
        expr: max by (host) (muster_host_disk_free_ratio) < 0.05
        for: 1m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.host }} is full: {{ $value | humanizePercentage }} is free."
          runbook_url: "{{ $externalLabels.runbook }}#diskfull"

  - name: muster-coordinators
    rules:
      - alert: CoordinatorQuorumLost
        expr: max(up{job="muster"}) == 0 unless on () muster:own_agent:up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The coordinators have no leader."
          runbook_url: "{{ $externalLabels.runbook }}#coordinatorquorumlost"

      - alert: CoordinatorQuorumAtRisk
        expr: |
          max(muster_coordinators_reachable <= muster_coordinators_quorum < muster_coordinators_voters)
          unless on () muster_host_maintenance == 1
        for: 2m
        keep_firing_for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The coordinators lose their quorum if one more fails."
          runbook_url: "{{ $externalLabels.runbook }}#coordinatorquorumatrisk"

      # A coordinator has the name of its host by default.
      - alert: CoordinatorDown
        expr: |
          max by (coordinator, host) (label_replace(up{job="muster-coordinator"}, "host", "$1", "coordinator_name", "(.*)")) == 0
          unless on (host) muster_host_maintenance == 1
          unless on () muster:own_agent:up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Coordinator {{ $labels.coordinator }} ({{ $labels.host }}) does not respond."
          runbook_url: "{{ $externalLabels.runbook }}#coordinatordown"

  - name: muster-monitoring
    rules:
      # A member that is not ready is reported through its service.
      - alert: TargetDown
        expr: up{job!~"muster|muster-agent|muster-coordinator"} == 0 unless on (slot) muster_member_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }} ({{ $labels.job }})."
          runbook_url: "{{ $externalLabels.runbook }}#targetdown"

      - alert: NotificationsFailing
        expr: sum by (service, integration) (increase(alertmanager_notifications_failed_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} could not deliver a notification by {{ $labels.integration }}."
          runbook_url: "{{ $externalLabels.runbook }}#notificationsfailing"

      - alert: LogsDropped
        expr: max by (host) (increase(muster_agent_logs_dropped_lines_total[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The agent on {{ $labels.host }} keeps dropping log lines."
          runbook_url: "{{ $externalLabels.runbook }}#logsdropped"
