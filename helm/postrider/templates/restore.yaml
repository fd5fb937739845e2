{{- if .Values.restore }}
{{- $name := printf "%s-restore" (include "postrider.fullname" .) }}
{{- /* A pod in which to run `postrider restore`. The console keeps it alive, because it is the one service that uses no store. */}}
{{- $env := list (dict "name" "POSTRIDER__CONSOLE__LISTEN" "value" "127.0.0.1:7980") (dict "name" "POSTRIDER__CONSOLE__SECRET_FILE" "value" "") }}
{{- $pod := dict "root" . "component" "restore" "name" $name "values" .Values.ingest "test" (list "console") "env" $env "graceSeconds" 5 }}
apiVersion: v1
kind: Pod
{{ merge (dict "metadata" (dict "name" $name "namespace" .Release.Namespace)) (include "postrider.pod" $pod | fromYaml) | toYaml }}
{{- end }}
