{{- /* Combinations of values that the schema cannot refuse. */}}
{{- with .Values.external }}
{{- if .enabled }}
{{- if and (or .hosts (eq .type "LoadBalancer")) (lt (len .hosts) (int $.Values.replicas)) }}
{{- fail (printf "external.hosts needs a name or an address for each of the %d nodes" (int $.Values.replicas)) }}
{{- end }}
{{- if not (or $.Values.sasl.secretName .allowAnonymous) }}
{{- fail "Outside clients would need no login. Set sasl.secretName, or else external.allowAnonymous" }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.combinedKey (not .Values.tls.secretName) }}
{{- fail "tls.combinedKey needs tls.secretName" }}
{{- end }}
{{- if and .Values.racks.names (or .Values.racks.podLabel (lt (len .Values.racks.names) (int .Values.replicas))) }}
{{- fail "racks.names needs a rack for each node, and excludes racks.podLabel" }}
{{- end }}
{{- if eq .Values.sasl.user .Values.sasl.nodeUser }}
{{- fail "sasl.nodeUser must differ from sasl.user" }}
{{- end }}
