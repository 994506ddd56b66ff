{{/* The name of the StatefulSet and of the clients' Service. It leaves room for suffixes. */}}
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
