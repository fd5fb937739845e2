{{- if and .Values.feedback.enabled (.Values.config.feedback).tracking_url }}
{{- $name := printf "%s-tracking" (include "postrider.fullname" .) }}
{{- $scope := dict "root" . "component" "feedback" }}
{{- $own := (urlParse .Values.config.feedback.tracking_url).hostname }}
{{- $hosts := prepend ((.Values.tracking).hosts | default list) $own | uniq }}
# Tracked links and pixels, over plain HTTP. A Gateway or an Ingress publishes them with TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  selector:
    {{- include "postrider.selector" $scope | nindent 4 }}
  ports:
    - name: http
      port: 80
      targetPort: unsubscribe
{{- with (.Values.tracking).parentRefs }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
spec:
  parentRefs:
    {{- toYaml . | nindent 4 }}
  hostnames: {{ toJson $hosts }}
  rules:
    - matches:
        - path: { type: PathPrefix, value: /t }
      backendRefs:
        - name: {{ $name }}
          port: 80
{{- end }}
{{- with (.Values.tracking).ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "postrider.labels" $scope | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tlsSecret }}
  tls:
    - hosts: {{ toJson $hosts }}
      secretName: {{ . }}
  {{- end }}
  rules:
    {{- range $hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /t
            pathType: Prefix
            backend:
              service: { name: {{ $name }}, port: { name: http } }
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
