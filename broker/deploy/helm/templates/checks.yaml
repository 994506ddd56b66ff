{{- /* Combinations of values that the schema cannot refuse. */}}
{{- $layout := include "ringlog.layout" . | fromYaml }}
{{- $brokers := int .Values.replicas }}
{{- $voters := int $layout.voters.count }}
{{- if and (not .Values.controllers.separate) (gt $voters $brokers) }}
{{- fail (printf "%d brokers cannot form a quorum of %d controllers. Raise replicas, lower controllers.replicas, or set controllers.separate." $brokers $voters) }}
{{- end }}
{{- range $set := $layout.sets }}
{{- if gt (len $set.name) 52 }}
{{- fail (printf "Kubernetes makes no pods for a StatefulSet with a name as long as %s. Shorten the release's name by %d characters." $set.name (sub (len $set.name) 52)) }}
{{- end }}
{{- range until (int $set.replicas) }}
{{- if has (print $set.idPrefix .) (toStrings $.Values.decommissioned) }}
{{- fail (printf "Node %s%d is listed in decommissioned, but would still run. Lower the number of replicas, or take it out of the list." $set.idPrefix .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- if and (regexMatch `(replication\.factor|min\.isr|min\.insync\.replicas)$` $key) (gt (int $value) $brokers) }}
{{- fail (printf "%s=%v needs more than %d brokers. Lower that setting, or raise replicas." $key $value $brokers) }}
{{- end }}
{{- end }}
{{- $given := keys .Values.settings }}
{{- range .Values.env }}
{{- $given = append $given .name }}
{{- end }}
{{- range $given }}
{{- $key := regexReplaceAll "^(RINGLOG|KAFKA_CFG|KAFKA)_" . "" | lower | replace "_" "." }}
{{- if has $key (list "data.dir" "log.dir" "log.dirs" "metadata.log.dir") }}
{{- fail (printf "%s would hide the data on the volumes. Remove it, and use storage.disks." .) }}
{{- end }}
{{- if has $key (list "node.id" "broker.id" "roles" "process.roles" "voters" "join" "controller.quorum.voters" "controller.quorum.bootstrap.servers") }}
{{- fail (printf "%s would break the quorum. Remove it, and use replicas and controllers." .) }}
{{- end }}
{{- end }}
{{- with .Values.external }}
{{- if .enabled }}
{{- if and (or .hosts (eq .type "LoadBalancer")) (lt (len .hosts) $brokers) }}
{{- fail (printf "external.hosts needs a name or an address for each of the %d nodes" $brokers) }}
{{- end }}
{{- if not (or $.Values.sasl.secretName .allowAnonymous) }}
{{- fail "Outside clients would need no login. Set sasl.secretName, or else external.allowAnonymous" }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.combinedKey (not .Values.tls.secretName) }}
{{- fail "tls.combinedKey needs tls.secretName" }}
{{- end }}
{{- if and .Values.racks.names (or .Values.racks.podLabel (lt (len .Values.racks.names) $brokers)) }}
{{- fail "racks.names needs a rack for each node, and excludes racks.podLabel" }}
{{- end }}
{{- if eq .Values.sasl.user .Values.sasl.nodeUser }}
{{- fail "sasl.nodeUser must differ from sasl.user" }}
{{- end }}
