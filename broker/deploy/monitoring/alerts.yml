# Prometheus alert rules for Ringlog. See ../../docs/operating/monitoring.md.
#
# The scrape job may have any name, and may include other programs. A rule that uses a metric which
# others export too keeps only the targets that have ringlog_healthy. The labels job, namespace and
# app_kubernetes_io_instance (the Helm release) tell clusters apart. The last two are optional.
#
# A critical alert means that clients fail or that a node is gone. A warning gives you hours.
groups:
  - name: ringlog-cluster
    rules:
      # Only its label identifies a node that has never answered.
      - alert: RinglogNodeDown
        expr: >-
          up{app_kubernetes_io_name="ringlog"} == 0
          or (up == 0 and on (job, instance, pod) last_over_time(ringlog_healthy[7d]))
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The node {{ or $labels.pod $labels.instance }} does not answer."
          description: >-
            The process has died or hangs, or Prometheus cannot reach it. Read the end of the node's
            log, and start it again. Do not restart other nodes until it is back in sync.

      # A node that answers between its crashes never stays down long enough for RinglogNodeDown.
      - alert: RinglogNodeRestarting
        expr: >-
          changes(process_start_time_seconds[30m]) >= 4
          and on (job, instance) last_over_time(ringlog_healthy[30m])
        labels:
          severity: warning
        annotations:
          summary: >-
            The node {{ or $labels.pod $labels.instance }} has restarted {{ $value }} times in 30
            minutes.
          description: >-
            Read the end of the previous run's log (`kubectl logs --previous`). If it shows no
            error, check whether a memory limit or a probe has killed the process.

      - alert: RinglogNoActiveController
        expr: >-
          sum by (job, namespace, app_kubernetes_io_instance)
          (ringlog_cluster_controller_missing) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $value }} brokers of {{ or $labels.app_kubernetes_io_instance $labels.job }}
            cannot reach an active controller.
          description: >-
            No leader can be elected and no topic can change, so writes stop wherever a broker has
            failed. Bring a majority of the controllers back. If they run, /health on a broker names
            the address that it cannot reach. Do not restart the surviving brokers.

      - alert: RinglogPartitionsOffline
        expr: >-
          max by (job, namespace, app_kubernetes_io_instance)
          (ringlog_cluster_offline_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $value }} partitions of {{ or $labels.app_kubernetes_io_instance $labels.job }}
            have no leader.
          description: >-
            Nobody can read or write these partitions. `ringlog cluster status` names them and the
            missing brokers. Start those brokers. Only if their data is gone for good, run
            `ringlog cluster force-leaders`, which loses the newest records.

      - alert: RinglogBelowMinInSyncReplicas
        expr: >-
          sum by (job, namespace, app_kubernetes_io_instance) (
            kafka_server_replicamanager_underminisrpartitioncount
            and on (job, instance) ringlog_healthy
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $value }} partitions of {{ or $labels.app_kubernetes_io_instance $labels.job }}
            refuse writes with acks=all.
          description: >-
            These partitions have fewer replicas in sync than min.insync.replicas.
            `ringlog cluster status` names the brokers that are missing or behind. Start them, or
            read their /health if they run.

      - alert: RinglogUnderReplicated
        expr: >-
          sum by (job, namespace, app_kubernetes_io_instance) (
            kafka_server_replicamanager_underreplicatedpartitions
            and on (job, instance) ringlog_healthy
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $value }} partitions of {{ or $labels.app_kubernetes_io_instance $labels.job }}
            have replicas that are not in sync.
          description: >-
            One more failure may stop writes. `ringlog cluster status` names the brokers that are
            missing or behind. Start them, or look at their disk and network. The alert is expected
            while partitions are being moved.

  - name: ringlog-node
    rules:
      - alert: RinglogDiskFull
        expr: ringlog_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The data volume of {{ $labels.instance }} is full."
          description: >-
            The broker refuses producers. Enlarge the volume, lower the retention of large topics,
            or delete topics. Never delete files in the data directory. Writing resumes by itself.

      - alert: RinglogDiskFillingUp
        expr: ringlog_disk_available_bytes + 4 * delta(ringlog_disk_available_bytes[1h]) < 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The data volume of {{ $labels.instance }} will be full within 4 hours."
          description: >-
            At the rate of the last hour, the broker will soon refuse producers. Find the largest
            topics on the dashboard and lower their retention, or enlarge the volume.

      - alert: RinglogReplicasOffline
        expr: >-
          kafka_server_replicamanager_offlinereplicacount > 0
          and on (job, instance) ringlog_healthy
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot use the logs of {{ $value }} partitions."
          description: >-
            The disk fails, or a partition's directory is unusable. /health on this node names the
            partitions and the cause, and says whether a restart is needed. Check the disk (dmesg).

      - alert: RinglogDamagedRecords
        expr: increase(ringlog_corrupt_reads_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has read damaged records from its disk."
          description: >-
            The broker repairs them from another replica, and /health on this node says if it
            cannot. Its log names the file. Check the disk (dmesg), because more damage may follow.

      # A trust store may keep authorities that have expired long ago.
      - alert: RinglogCertificateExpiring
        expr: >-
          ringlog_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless ringlog_tls_certificate_expiry_timestamp_seconds{store="truststore"} < time()
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            A certificate in the {{ $labels.store }} of the listener {{ $labels.listener }} on
            {{ $labels.instance }} has less than 14 days left.
          description: >-
            New connections fail once the certificate {{ $labels.subject }} has expired. Replace
            the store's file. The node loads it without a restart.

      - alert: RinglogClientsRefused
        expr: increase(ringlog_refusals_total{fault="broker"}[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has refused clients for lack of {{ $labels.resource }}."
          description: >-
            The node has reached one of its limits. The lines of its log that contain "The node
            lacks" say who was refused and what to do. So does /health while the shortage lasts.

      - alert: RinglogCoordinatorMemoryLow
        expr: >-
          max without (shard, use) (ringlog_memory_used_bytes{use="coordinators"}
          / ringlog_memory_budget_bytes{use="coordinators"}) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            Groups and transactions use {{ $value | humanizePercentage }} of their memory on a shard
            of {{ $labels.instance }}.
          description: >-
            At the limit, new groups and transactional ids are refused. /health on this node names
            the largest user. Raise --memory, delete unused groups, or lower
            offsets.retention.minutes or transactional.id.expiration.ms.

      - alert: RinglogNodeWarning
        expr: ringlog_health_warnings > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "/health on {{ $labels.instance }} has {{ $value }} warnings."
          description: >-
            The node is near a limit, such as that of its connections or its disk, or one client has
            reached its own limit. `ringlog cluster status` names the largest user and the remedy.

      - alert: RinglogMetricsLackLogin
        expr: ringlog_metrics_names_hidden == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus does not log in at {{ $labels.instance }}."
          description: >-
            The series of topics, groups and mirrors are missing, so their alerts cannot fire. Give
            the scrape job the basic_auth of a user who has Describe on the cluster.

      - alert: RinglogNodeUnhealthy
        expr: ringlog_healthy == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "/health on {{ $labels.instance }} reports a problem."
          description: >-
            This covers the problems that have no alert of their own, such as requests that keep
            failing, a hanging transaction, or a key store that cannot be loaded. Read
            /health on this node: it says what is wrong and what to do.

  - name: ringlog-tiered-storage
    rules:
      - alert: RinglogTieringStalled
        expr: ringlog_tier_stalled_replicas > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} tiered replicas on {{ $labels.instance }} cannot use the bucket."
          description: >-
            Their segments stay on the disk, which fills up. /health on this node names the cause.
            Check the bucket and the credentials. Tiering resumes by itself.

      # Segments have been waiting all the time, and the lag keeps growing.
      - alert: RinglogUploadsBehind
        expr: >-
          kafka_server_brokertopicmetrics_remotecopylagsegments > 0
          and delta(kafka_server_brokertopicmetrics_remotecopylagbytes[15m]) > 0
          and on (job, instance) ringlog_healthy
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} segments on {{ $labels.instance }} wait for their upload."
          description: >-
            The broker writes faster than it uploads, so its disk fills up. Check /health, the
            network and remote.log.manager.copy.max.bytes.per.second. An open transaction also
            holds back the uploads of its partitions.

      - alert: RinglogBucketReadsFailing
        expr: >-
          increase(kafka_server_brokertopicmetrics_remotefetcherrors_total[5m]) > 0
          and on (job, instance) ringlog_healthy
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot read records from the bucket."
          description: >-
            Consumers of old records are stuck. The node's log names the object and the error. If
            the bucket answers, run `ringlog log verify` on it to find missing or damaged objects.

  - name: ringlog-mirrors
    rules:
      # A mirror that has stopped also fails /health. This rule finds one that is slow or paused.
      - alert: RinglogMirrorBehind
        expr: >-
          max by (job, namespace, app_kubernetes_io_instance, mirror) (ringlog_mirror_lag_seconds)
          > 60
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind."
          description: >-
            A failover would lose the newer records, and the source may delete them before they are
            copied. This is normal during the first copy. `ringlog mirror status` says whether the
            mirror has stopped, is paused, or is held back by its rate.

  - name: ringlog-groups
    rules:
      # Change the threshold to suit your topics. Kafka's console consumer leaves its groups behind.
      - alert: RinglogConsumerLag
        expr: >-
          max by (job, namespace, app_kubernetes_io_instance, group, topic)
          (ringlog_group_lag{group!~"console-consumer-.*"}) > 100000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            The group {{ $labels.group }} is {{ $value | humanize }} records behind in the topic
            {{ $labels.topic }}.
          description: >-
            Its consumers are stopped, stuck or too slow, and retention may delete records that
            they have not read. `ringlog group describe` shows each partition's lag, and the
            causes that the brokers know. If nobody uses the group, run `ringlog group delete`.

      - alert: RinglogConsumerLagUnknown
        expr: ringlog_group_lag_unknown_partitions > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot measure the lag in {{ $value }} partitions."
          description: >-
            The lag of its groups may be larger than reported. If no partition is offline, this
            node's log says why the leaders do not answer. With ACLs, the nodes' principal needs
            Describe on all topics.
