{{- if .Values.gateway.enabled }}
{{- $name := printf "%s-ingest" (include "postrider.fullname" .) }}
# One route for HTTP and gRPC: a Gateway need not accept an HTTPRoute and a GRPCRoute for the same host.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" (dict "root" . "component" "ingest") | nindent 4 }}
spec:
  parentRefs:
    {{- toYaml .Values.gateway.parentRefs | nindent 4 }}
  {{- with .Values.gateway.hostnames }}
  hostnames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - backendRefs:
        - name: {{ $name }}
          port: 50051
      # Streams of events have no end.
      timeouts: { request: 0s }
{{- end }}
