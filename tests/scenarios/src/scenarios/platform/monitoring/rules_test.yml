# Cases for `promtool test rules`. A sample is one minute. Each check lists ALL alerts that are firing at its time.
rule_files: [/muster/rules/muster.yml]
evaluation_interval: 1m
tests:
  - name: a single host, where nothing is redundant
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_health{service="db", health="healthy"}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 0x40 }
      - { series: 'muster_service_hosts_fatal{service="db"}', values: 1x40 }
      - { series: 'muster_service_members_ready{service="db-etcd"}', values: 1x40 }
      - { series: 'muster_service_quorum{service="db-etcd"}', values: 1x40 }
      - { series: 'muster_host_up{host="h1"}', values: 1x40 }
      - { series: 'muster_host_disk_free_ratio{host="h1"}', values: 0.5x40 }
      - { series: 'muster_coordinators_voters', values: 1x40 }
      - { series: 'muster_coordinators_reachable', values: 1x40 }
      - { series: 'muster_coordinators_quorum', values: 1x40 }
    promql_expr_test:
      - { expr: &firing 'group by (alertname, service, host, name) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [] }

  - name: backups
    interval: 1m
    input_series:
      - { series: 'muster_backup_problem{service="a", problem="failed"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="b", problem="late"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="c", problem="unverified"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="d", problem="verification_failed"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="e", problem="archive_lagging"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="f", problem="archive_gap"}', values: 1x10 }
      - { series: 'muster_backup_problem{service="g", problem="archive_lagging"}', values: 0x7 1x2 }
      - { series: 'muster_backup_problem{service="g", problem="failed"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="BackupFailed", service="a"}', value: 1 }
          - { labels: '{alertname="BackupLate", service="b"}', value: 1 }
          - { labels: '{alertname="BackupUnverified", service="c"}', value: 1 }
          - { labels: '{alertname="BackupVerificationFailed", service="d"}', value: 1 }
          - { labels: '{alertname="BackupArchiveLagging", service="e"}', value: 1 }
          - { labels: '{alertname="BackupArchiveGap", service="f"}', value: 1 }

  - name: two coordinators that are both up
    interval: 1m
    input_series:
      - { series: 'muster_coordinators_voters', values: 2x10 }
      - { series: 'muster_coordinators_reachable', values: 2x10 }
      - { series: 'muster_coordinators_quorum', values: 2x10 }
    promql_expr_test:
      - { expr: *firing, eval_time: 10m, exp_samples: [] }

  - name: a first start, whose replicas join within four minutes
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 1x40 }
      - { series: 'muster_service_members{service="db"}', values: 3x40 }
      - { series: 'muster_service_health{service="db", health="creating"}', values: 1x6 0x20 }
      - { series: 'muster_service_health{service="db", health="critical"}', values: 0x6 1x3 0x20 }
      - { series: 'muster_service_hosts_fatal{service="db"}', values: _x7 1x3 0x20 }
      - { series: 'muster_service_members_ready{service="db"}', values: 0x6 1x3 3x20 }
      - { series: 'muster_service_health{service="db-etcd", health="creating"}', values: 1x3 0x20 }
      - { series: 'muster_service_members_ready{service="db-etcd"}', values: 0x3 3x20 }
      - { series: 'muster_service_quorum{service="db-etcd"}', values: 2x20 }
      - { series: 'up{job="postgres", slot="db/1"}', values: 0x7 1x20 }
      - { series: 'muster_member_ready{slot="db/1"}', values: 0x7 1x20 }
      - { series: 'muster_member_restarts_total{slot="db/1"}', values: 0+2x4 8x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 3m, exp_samples: [] }
      - { expr: *firing, eval_time: 7m, exp_samples: [] }
      - { expr: *firing, eval_time: 10m, exp_samples: [] }
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: a long rolling update, which is then paused
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 1x40 }
      - { series: 'muster_service_members{service="db"}', values: 3x40 }
      - { series: 'muster_service_rollout{service="db"}', values: 1x19 0x20 }
      - { series: 'muster_service_health{service="db", health="critical"}', values: 1x40 }
      - { series: 'muster_service_hosts_fatal{service="db"}', values: 1x40 }
      - { series: 'muster_operation_needs_operator{operation="7", kind="update", service="db"}', values: _x20 1x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 19m, exp_samples: [] }
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - { labels: '{alertname="OperationNeedsOperator", service="db"}', value: 1 }
      - expr: *firing
        eval_time: 31m
        exp_samples:
          - { labels: '{alertname="OperationNeedsOperator", service="db"}', value: 1 }
          - { labels: '{alertname="ServiceAtRisk", service="db"}', value: 1 }
          - { labels: '{alertname="ServiceDegraded", service="db"}', value: 1 }

  - name: an update may interrupt a service with one member, but not one with three
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 1x40 }
      - { series: 'muster_service_members{service="db"}', values: 3x40 }
      - { series: 'muster_service_info{service="ci", owner=""}', values: 1x40 }
      - { series: 'muster_service_members{service="ci"}', values: 1x40 }
      - { series: 'muster_service_rollout{service="ci"}', values: 1x4 0x5 }
      - { series: 'muster_service_rollout{service="db"}', values: 1x10 }
      - { series: 'muster_service_health{service="ci", health="down"}', values: 1x10 }
      - { series: 'muster_service_health{service="db", health="down"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="ServiceDown", service="db"}', value: 1 }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="ServiceDown", service="db"}', value: 1 }
          - { labels: '{alertname="ServiceDown", service="ci"}', value: 1 }

  - name: maintenance
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 1x40 }
      - { series: 'muster_service_members{service="db"}', values: 3x40 }
      - { series: 'muster_service_health{service="db", health="critical"}', values: 1x130 }
      - { series: 'muster_host_maintenance{host="h1"}', values: 1x130 }
      - { series: 'muster_host_up{host="h1"}', values: 0x130 }
      - { series: 'muster_host_docker_up{host="h1"}', values: 0x130 }
      - { series: 'muster_coordinators_voters', values: 3x130 }
      - { series: 'muster_coordinators_reachable', values: 2x130 }
      - { series: 'muster_coordinators_quorum', values: 2x130 }
      - { series: 'up{job="muster-coordinator", coordinator_name="h1"}', values: 0x130 }
    promql_expr_test:
      - { expr: *firing, eval_time: 30m, exp_samples: [] }
      - expr: *firing
        eval_time: 121m
        exp_samples:
          - { labels: '{alertname="HostInMaintenance", host="h1"}', value: 1 }

  - name: the primary's host dies at 2m, and an election hides the platform at 6m
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db", owner=""}', values: 1x40 }
      - { series: 'muster_service_redundant{service="db"}', values: 1x40 }
      - { series: 'muster_service_members{service="db"}', values: 3x40 }
      - { series: 'muster_host_up{host="h1"}', values: 1x1 0x3 stale 0x30 }
      - { series: 'muster_service_hosts_fatal{service="db"}', values: 0x1 2x3 stale 2x30 }
      - { series: 'muster_service_last_failover_timestamp_seconds{service="db", from="db/1", to="db/2"}', values: _x2 120x3 stale 120x30 }
      - { series: 'muster_coordinators_voters', values: 3x40 }
      - { series: 'muster_coordinators_reachable', values: 3x1 2x40 }
      - { series: 'muster_coordinators_quorum', values: 2x40 }
      - { series: 'up{job="muster-agent", host="h1"}', values: 1x1 0x40 }
      - { series: 'up{job="muster-coordinator", coordinator_name="h1"}', values: 1x1 0x40 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="Failover", service="db"}', value: 1 }
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="Failover", service="db"}', value: 1 }
          - { labels: '{alertname="HostDown", host="h1"}', value: 1 }
          - { labels: '{alertname="ServiceAtRisk", service="db"}', value: 1 }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="Failover", service="db"}', value: 1 }
          - { labels: '{alertname="HostDown", host="h1"}', value: 1 }
          - { labels: '{alertname="ServiceAtRisk", service="db"}', value: 1 }
          - { labels: '{alertname="CoordinatorQuorumAtRisk"}', value: 1 }
          - { labels: '{alertname="AgentUnreachable", host="h1"}', value: 1 }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="HostDown", host="h1"}', value: 1 }
          - { labels: '{alertname="ServiceAtRisk", service="db"}', value: 1 }
          - { labels: '{alertname="CoordinatorQuorumAtRisk"}', value: 1 }
          - { labels: '{alertname="AgentUnreachable", host="h1"}', value: 1 }
          - { labels: '{alertname="CoordinatorDown", host="h1"}', value: 1 }
    external_labels: { runbook: "https://wiki.example.com/alerts" }
    alert_rule_test:
      - alertname: Failover
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, service: db, from: db/1, to: db/2 }
            exp_annotations: { summary: db failed over from db/1 to db/2., runbook_url: "https://wiki.example.com/alerts#failover" }

  - name: the coordinators have no leader; then this replica's agent is down, and nothing is known of them
    interval: 1m
    input_series:
      - { series: 'up{job="muster"}', values: 0x10 }
      - { series: 'muster:own_agent:up', values: 1x4 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="CoordinatorQuorumLost"}', value: 1 }
      - { expr: *firing, eval_time: 6m, exp_samples: [] }

  - name: a child service is reported only for its quorum, and a stopped one not at all
    interval: 1m
    input_series:
      - { series: 'muster_service_info{service="db-etcd", owner="db"}', values: 1x10 }
      - { series: 'muster_service_health{service="db-etcd", health="down"}', values: 1x10 }
      - { series: 'muster_service_members_ready{service="db-etcd"}', values: 1x10 }
      - { series: 'muster_service_quorum{service="db-etcd"}', values: 2x10 }
      - { series: 'muster_service_info{service="bus", owner=""}', values: 1x40 }
      - { series: 'muster_service_health{service="bus", health="stopped"}', values: 1x10 }
      - { series: 'muster_service_members_ready{service="bus"}', values: 0x10 }
      - { series: 'muster_service_quorum{service="bus"}', values: 2x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="ServiceQuorumLost", service="db-etcd"}', value: 1 }

  - name: members
    interval: 1m
    input_series:
      - { series: 'muster_member_caught_up{service="db", slot="db/2", host="h2"}', values: 0x40 }
      - { series: 'muster_member_restarts_total{service="web", slot="web/1", host="h1"}', values: 0+1x40 }
      - { series: 'up{job="app", service="web", slot="web/1", host="h1"}', values: 0x40 }
      - { series: 'muster_service_info{service="ci", owner=""}', values: 1x40 }
      - { series: 'muster_service_health{service="ci", health="creating"}', values: 1x40 }
      - { series: 'muster_job_last_run_failed{service="backup"}', values: 0x4 1x40 }
      - { series: 'vendor_cluster_size{job="keycloak", service="auth"}', values: 1x40 }
      - { series: 'muster_service_members_ready{service="auth"}', values: 2x40 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 31m
        exp_samples:
          - { labels: '{alertname="ReplicationLag", service="db", host="h2"}', value: 1 }
          - { labels: '{alertname="MemberRestarting", service="web", host="h1"}', value: 1 }
          - { labels: '{alertname="TargetDown", service="web", host="h1"}', value: 1 }
          - { labels: '{alertname="ServiceNotStarting", service="ci"}', value: 1 }
          - { labels: '{alertname="JobFailed", service="backup"}', value: 1 }
          - { labels: '{alertname="KeycloakClusterSplit", service="auth"}', value: 1 }

  - name: warnings
    interval: 1m
    input_series:
      - { series: 'muster_member_warning{service="web", slot="web/1", host="h1", warning="out-of-memory"}', values: 1x10 }
      - { series: 'muster_member_warning{service="db", slot="db/2", host="h2", warning="postgres-old-transaction"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="MemberOutOfMemory", service="web", host="h1"}', value: 1 }
          - { labels: '{alertname="EngineWarning", service="db", host="h2"}', value: 1 }

  - name: scheduled drills
    interval: 1m
    input_series:
      - { series: 'muster_drill_result{drill="a", service="db", result="passed"}', values: 1x4 0x19 1x20 }
      - { series: 'muster_drill_result{drill="a", service="db", result="missed"}', values: 0x4 1x19 0x20 }
      - { series: 'muster_drill_overdue{drill="a", service="db"}', values: 1x4 0x40 }
      - { series: 'muster_drill_result{drill="b", service="cache", result="failed"}', values: 0x4 1x19 0x20 }
      - { series: 'muster_drill_skipped{drill="c", service="files"}', values: 1x45 }
      - { series: 'muster_drill_overdue{drill="c", service="files"}', values: 0x4 1x19 0x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 4m, exp_samples: [] }
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="DrillMissedThreshold", service="db"}', value: 1 }
          - { labels: '{alertname="DrillFailed", service="cache"}', value: 1 }
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - { labels: '{alertname="DrillMissedThreshold", service="db"}', value: 1 }
          - { labels: '{alertname="DrillFailed", service="cache"}', value: 1 }
          - { labels: '{alertname="DrillOverdue", service="files"}', value: 1 }
      - { expr: *firing, eval_time: 30m, exp_samples: [] }

  - name: hosts
    interval: 1m
    input_series:
      - { series: 'muster_host_up{host="h1"}', values: 1x20 }
      - { series: 'muster_host_docker_up{host="h1"}', values: 0x20 }
      - { series: 'muster_host_condition{host="h1", code="images-removed"}', values: 1x20 }
      - { series: 'muster_host_condition{host="h2", code="volume-lost"}', values: 1x20 }
      - { series: 'muster_replacements_held', values: 1x20 }
      - { series: 'muster_agent_logs_dropped_lines_total{host="h3"}', values: 0+10x20 }
      - { series: 'alertmanager_notifications_failed_total{service="alerts", integration="email"}', values: 0x14 1x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DockerDown", host="h1"}', value: 1 }
          - { labels: '{alertname="HostProblem", host="h2"}', value: 1 }
          - { labels: '{alertname="ReplacementsHeld"}', value: 1 }
          - { labels: '{alertname="LogsDropped", host="h3"}', value: 1 }
          - { labels: '{alertname="NotificationsFailing", service="alerts"}', value: 1 }

  - name: disks that are nearly full, full, filling within a day, and steady
    interval: 1m
    input_series:
      - { series: 'muster_host_disk_free_ratio{host="h1"}', values: 0.14x400 }
      - { series: 'muster_host_disk_free_ratio{host="h2"}', values: 0.04x400 }
      - { series: 'muster_host_disk_free_ratio{host="h3"}', values: 0.3x400 }
      - { series: 'muster_host_disk_free_ratio{host="h4"}', values: 0.3x400 }
      - { series: 'muster_agent_disk_free_bytes{host="h3"}', values: 1000-1x400 }
      - { series: 'muster_agent_disk_free_bytes{host="h4"}', values: 1000x400 }
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="DiskFilling", host="h1"}', value: 1 }
          - { labels: '{alertname="DiskFilling", host="h2"}', value: 1 }
          - { labels: '{alertname="DiskFull", host="h2"}', value: 1 }
      - expr: *firing
        eval_time: 380m
        exp_samples:
          - { labels: '{alertname="DiskFilling", host="h1"}', value: 1 }
          - { labels: '{alertname="DiskFilling", host="h2"}', value: 1 }
          - { labels: '{alertname="DiskFull", host="h2"}', value: 1 }
          - { labels: '{alertname="DiskFilling", host="h3"}', value: 1 }

  - name: certificates
    interval: 1m
    input_series:
      - { series: 'muster_certificate_expiry_timestamp_seconds{type="route", name="short-lived"}', values: 259200x20 }
      - { series: 'muster_certificate_renewal_timestamp_seconds{type="route", name="short-lived"}', values: 86400x20 }
      - { series: 'muster_certificate_expiry_timestamp_seconds{type="route", name="being-renewed"}', values: 777600x20 }
      - { series: 'muster_certificate_renewal_timestamp_seconds{type="route", name="being-renewed"}', values: -86400x20 }
      - { series: 'muster_certificate_expiry_timestamp_seconds{type="route", name="overdue"}', values: 345600x20 }
      - { series: 'muster_certificate_renewal_timestamp_seconds{type="route", name="overdue"}', values: -518400x20 }
      - { series: 'muster_certificate_expiry_timestamp_seconds{type="route", name="supplied"}', values: 1900800x20 }
      - { series: 'muster_certificate_expiry_timestamp_seconds{type="route", name="supplied-old"}', values: 1728000x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="CertificateExpiring", name="overdue"}', value: 1 }
          - { labels: '{alertname="CertificateExpiring", name="supplied-old"}', value: 1 }

  - name: standbys and entry points
    interval: 1m
    input_series:
      - { series: 'muster_standby_stale{service="wiki", slot="0"}', values: 1x10 }
      - { series: 'muster_standby_stale{service="blog", slot="0"}', values: 0x7 1x2 }
      - { series: 'muster_entry_failing{service="edge"}', values: 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="StandbyStale", service="wiki"}', value: 1 }
          - { labels: '{alertname="EntryPointFailing", service="edge"}', value: 1 }
