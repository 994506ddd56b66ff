{{- if .Values.metrics.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "ringlog.name" . }}
  labels: {{- merge (include "ringlog.labels" . | fromYaml) .Values.metrics.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "ringlog.selector" . | nindent 6 }}
  # The alert rules know Ringlog's pods and their cluster by these labels.
  podTargetLabels: [app.kubernetes.io/name, app.kubernetes.io/instance]
  podMetricsEndpoints:
    - port: http
      scheme: {{ include "ringlog.scheme" . }}
      {{- with .Values.metrics.podMonitor.loginSecret }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
      {{- with .Values.tls.secretName }}
      tlsConfig:
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
        # Prometheus connects to each pod's address, and all nodes have the same certificate.
        serverName: {{ include "ringlog.name" $ }}-0.{{ include "ringlog.domain" $ }}
      {{- end }}
{{- end }}
