{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ringlog.name" . }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ringlog.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "ringlog.selector" . | nindent 14 }}
    {{- /* A rule with an empty `from` would allow everyone, so it is left out. */}}
    {{- with .Values.networkPolicy.clients }}
    - {from: {{ toJson . }}, ports: [{port: kafka}]}
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - {from: {{ toJson . }}, ports: [{port: http}]}
    {{- end }}
    {{- if .Values.external.enabled }}
    - ports: [{port: external}]
    {{- end }}
{{- end }}
