{{/* The name of the brokers' StatefulSet and of the clients' Service. It leaves room for suffixes. */}}
{{- define "ringlog.name" -}}
{{- ternary .Release.Name (printf "%s-ringlog" .Release.Name) (contains "ringlog" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{/* A node's host name is its pod's name, a dot and this domain. */}}
{{- define "ringlog.domain" -}}
{{ include "ringlog.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ringlog.selector" -}}
app.kubernetes.io/name: ringlog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringlog.labels" -}}
{{ include "ringlog.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/*
The shape of the cluster, as YAML. `sets` has a StatefulSet for the brokers, and one for separate controllers.
The voters are the first pods of one of them. A node's id is its set's `idPrefix` followed by its pod's index.
Kubernetes cannot change a selector or the name of a claim, so these must stay as older charts have made them.
*/}}
{{- define "ringlog.layout" -}}
{{- $controllers := .Values.controllers }}
{{- $voters := $controllers.replicas }}
{{- if kindIs "invalid" $voters }}
{{- $voters = ternary 3 (min 3 .Values.replicas) $controllers.separate }}
{{- else if or (lt (int $voters) 1) (gt (int $voters) 9) }}
{{- fail "A quorum has 1 to 9 controllers. Set controllers.replicas to 3 or 5." }}
{{- end }}
voters:
  count: {{ $voters }}
  set: {{ ternary "controller" "broker" $controllers.separate }}
sets:
  broker:
    name: {{ include "ringlog.name" . }}
    replicas: {{ .Values.replicas }}
    idPrefix: ""
    selector:
      {{- include "ringlog.selector" . | nindent 6 }}
      {{- if $controllers.separate }}
      app.kubernetes.io/component: broker
      {{- end }}
    resources: {{ toJson .Values.resources }}
    storage: {{ toJson .Values.storage }}
    disks:
      - {name: data, mountPath: /var/lib/ringlog}
      {{- range untilStep 2 (int (add1 .Values.storage.disks)) 1 }}
      - {name: data{{ . }}, mountPath: /var/lib/ringlog{{ . }}}
      {{- end }}
  {{- if $controllers.separate }}
  controller:
    name: {{ include "ringlog.name" . }}-controller
    replicas: {{ $voters }}
    idPrefix: "100"
    selector:
      {{- include "ringlog.selector" . | nindent 6 }}
      app.kubernetes.io/component: controller
    resources: {{ toJson $controllers.resources }}
    storage: {{ toJson $controllers.storage }}
    disks:
      - {name: data, mountPath: /var/lib/ringlog}
  {{- end }}
{{- end }}

{{/* The security protocol of all listeners. */}}
{{- define "ringlog.protocol" -}}
{{ if .Values.sasl.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The scheme of port 9644. */}}
{{- define "ringlog.scheme" -}}
{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}
{{- end }}

{{- define "ringlog.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "ringlog.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{/* The broker settings that all nodes share, as YAML. The value `settings` overrides them. */}}
{{- define "ringlog.settings" -}}
{{- $protocol := include "ringlog.protocol" . }}
listeners: INTERNAL://:9092{{ if .Values.external.enabled }},EXTERNAL://:9094{{ end }}
listener.security.protocol.map: INTERNAL:{{ $protocol }},EXTERNAL:{{ $protocol }},CONTROLLER:{{ $protocol }}
inter.broker.listener.name: INTERNAL
controller.listener.names: CONTROLLER
{{- /* Ringlog takes these defaults from the number of voters, and only on nodes that have both roles. */}}
{{- $factor := min 3 .Values.replicas }}
{{- range list "default" "offsets.topic" "transaction.state.log" "share.coordinator.state.topic" }}
{{ . }}.replication.factor: {{ $factor }}
{{- end }}
{{- range list "min.insync.replicas" "transaction.state.log.min.isr" "share.coordinator.state.topic.min.isr" }}
{{ . }}: {{ ternary 2 1 (eq $factor 3) }}
{{- end }}
{{- if .Values.tls.secretName }}
ssl.truststore.location: /etc/ringlog/tls/ca.crt
{{- if .Values.tls.combinedKey }}
ssl.keystore.location: /etc/ringlog/tls/{{ .Values.tls.combinedKey }}
{{- else }}
ssl.keystore.key: ${directory:/etc/ringlog/tls:tls.key}
ssl.keystore.certificate.chain: ${directory:/etc/ringlog/tls:tls.crt}
{{- end }}
{{- end }}
{{- if .Values.sasl.secretName }}
sasl.enabled.mechanisms: SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol: SCRAM-SHA-512
sasl.mechanism.controller.protocol: SCRAM-SHA-512
{{- range list "internal" "controller" }}
listener.name.{{ . }}.scram-sha-512.sasl.jaas.config: >-
  org.apache.kafka.common.security.scram.ScramLoginModule required
  username="{{ $.Values.sasl.nodeUser }}" password="${env:NODE_PASSWORD}";
{{- end }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- end }}
