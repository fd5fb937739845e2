# An OpenTelemetry Collector for Postrider: metrics go to Prometheus, and traces to a store that takes OTLP, such as Tempo.
# Run it with `otelcol-contrib --config otel-collector.yaml`. Set the variables, or replace them by your addresses.
receivers:
  otlp:
    protocols:
      grpc:
        endpoint: ${env:OTLP_GRPC_LISTEN:-127.0.0.1:4317}
      http:
        endpoint: ${env:OTLP_HTTP_LISTEN:-127.0.0.1:4318}
exporters:
  # Start Prometheus with --web.enable-remote-write-receiver.
  prometheusremotewrite:
    endpoint: http://${env:PROMETHEUS:-127.0.0.1:9090}/api/v1/write
  otlp_grpc:
    endpoint: ${env:TRACES:-tempo:4317}
    tls:
      insecure: true
service:
  pipelines:
    metrics:
      receivers: [otlp]
      exporters: [prometheusremotewrite]
    traces:
      receivers: [otlp]
      exporters: [otlp_grpc]
