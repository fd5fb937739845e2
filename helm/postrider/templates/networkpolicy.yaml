{{- if .Values.networkPolicy.enabled }}
{{- $root := . }}
{{- $stores := list }}
{{- if .Values.nats.enabled }}{{ $stores = append $stores "nats" }}{{ end }}
{{- if .Values.redis.enabled }}{{ $stores = append $stores "redis" }}{{ end }}
{{- if (.Values.postgres).enabled }}{{ $stores = append $stores "postgres" }}{{ end }}
{{- range $store := $stores }}
{{- $scope := dict "root" $root "component" $store }}
---
# Whoever reaches {{ $store }} can read and delete what it stores.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "postrider.fullname" $root }}-{{ $store }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "postrider.selector" $scope | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "postrider.selector" (dict "root" $root) | nindent 14 }}
            {{- if or ($root.Values.egress).proxies ($root.Values.console).enabled }}
            matchExpressions:
              - { key: app.kubernetes.io/component, operator: NotIn, values: [egress, console] }
            {{- end }}
        {{- with $root.Values.networkPolicy.from }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- with .Values.networkPolicy.metricsFrom }}
{{- $scope := dict "root" $root }}
{{- $health := include "postrider.port" (include "postrider.config" $root | fromJson).health.listen | int }}
---
# Limits the health port, and leaves all others open. The kubelet's probes are always allowed.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "postrider.fullname" $root }}-metrics
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "postrider.selector" $scope | nindent 6 }}
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [ingest, delivery, feedback, events, egress, console] }
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { port: 1, endPort: {{ sub $health 1 }} }
        - { port: {{ add $health 1 }}, endPort: 65535 }
    - from:
        {{- toYaml . | nindent 8 }}
{{- end }}
{{- end }}
