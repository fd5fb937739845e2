package test

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	autoscaling "k8s.io/api/autoscaling/v2"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// configuration gives what ingest reads, as a tree.
func configuration(t *testing.T, result *rendered) map[string]any {
	t.Helper()
	var tree map[string]any
	file := mountedFile(t, result, workloadNamed(t, result, "postrider-ingest").template.Spec, "postrider.json")
	if err := json.Unmarshal(file, &tree); err != nil {
		t.Fatal(err)
	}
	return tree
}

func TestConfigWins(t *testing.T) {
	values := `
simulator: { enabled: true }
config:
  ingest: { listen: "127.0.0.1:1", api_keys: [] }
  delivery: { mx_port: 0, dns_servers: [], ehlo_name: "" }
  nats: { replicas: 1, ordered_disks: false, lanes: 20 }`
	tree := configuration(t, mustRender(t, values))
	text, _ := json.Marshal([]any{tree["ingest"], tree["delivery"], tree["nats"]})
	for _, want := range []string{`"listen":"127.0.0.1:1"`, `"api_keys":[]`, `"mx_port":0`, `"dns_servers":[]`, `"ehlo_name":""`, `"ordered_disks":false`, `"lanes":20,`, `"dane":"off"`} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%s is not in %s", want, text)
		}
	}
}

func TestGroupWins(t *testing.T) {
	values := `
networkPolicy: { enabled: false }
delivery:
  hostNetwork: true
  replicas: 3
  groups: [{ name: a }, { name: b, hostNetwork: false, replicas: 0 }]`
	result := mustRender(t, values)
	a, b := find[*apps.Deployment](t, result, "postrider-delivery-a"), find[*apps.Deployment](t, result, "postrider-delivery-b")
	if !a.Spec.Template.Spec.HostNetwork || *a.Spec.Replicas != 3 {
		t.Error("group a does not inherit the values of delivery")
	}
	if b.Spec.Template.Spec.HostNetwork || *b.Spec.Replicas != 0 {
		t.Error("group b does not have its own values")
	}
	// Selectors are immutable: with another label, no existing release could be upgraded.
	if a.Spec.Selector.MatchLabels["group"] != "a" {
		t.Errorf("the selector has changed: %v", a.Spec.Selector.MatchLabels)
	}
}

// What is wrong is told before anything is installed, with the value to change.
func TestWrongValues(t *testing.T) {
	cases := map[string]string{
		`replicas: 3`:              "replicas",
		`ingest: { replica: 3 }`:   "replica",
		`nats: { replicas: 2 }`:    "replicas",
		`nats: { enabled: false }`: "config.nats.servers",
		`nats: { enabled: false }
config: { nats: { servers: ["nats://a:4222"] } }`: "config.nats.monitors",
		`config: { nats: { servers: ["nats://a:4222"] } }`:                        "nats.enabled=false",
		`redis: { enabled: false }`:                                               "config.redis.url",
		`config: { redis: { url: "redis://a" } }`:                                 "redis.enabled=false",
		`postgres: { enabled: true }`:                                             "postgres.passwordSecret",
		`{ postgres: { enabled: true }, config: { message_log: { url: a } } }`:    "postgres.enabled=false",
		`nats: { storage: { size: 40GB } }`:                                       "size",
		`image: { repository: "example.com:5000/postrider:0.1.0" }`:               "image.tag",
		`delivery: { groups: [] }`:                                                "groups",
		`delivery: { groups: [{ ehloName: a }, { ehloName: b }] }`:                "its own name",
		`delivery: { hostNetwork: true }`:                                         "networkPolicy.from",
		`config: { delivery: { drain_deadline: soon } }`:                          `"soon" is no duration`,
		`config: { domains: { secret_file: /etc/postrider-secrets/dkim/key } }`:   `add "dkim" to the list`,
		`feedback: { enabled: true }`:                                             "config.domains",
		`tracking: { ingress: { enabled: true } }`:                                "config.feedback.tracking_url",
		`unsubscribe: { ingress: { enabled: true } }`:                             "config.feedback.unsubscribe_url",
		`ingest: { smtpService: { enabled: true } }`:                              "config.ingest.smtp.listeners",
		`gateway: { enabled: true }`:                                              "gateway.parentRefs",
		`redis: { resources: { limits: { memory: 2GB } } }`:                       `"2GB" is no size`,
		`simulator: { allInOne: true }`:                                           "simulator.enabled=true",
		`ingest: { podDisruptionBudget: { minAvailable: 1, maxUnavailable: 1 } }`: "remove one",
		`monitoring: { otlpEndpoint: "localhost:4318" }`:                          "otlpEndpoint",
		`ingest: { autoscaling: { enabled: true, minReplicas: 9 } }`:              "raise maxReplicas",
		`delivery: { autoscaling: { enabled: true, by: keda, minReplicas: 5 } }`:  "raise maxReplicas",
		`config: { delivry: { window: 10 } }`:                                     "delivry",
	}
	for values, want := range cases {
		if _, err := render(values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n  does not say %q: %v", values, want, err)
		}
	}
}

// Rules and dashboards hold braces of their own, which Helm must leave alone.
func TestMonitoring(t *testing.T) {
	result := mustRender(t, "monitoring: { podMonitor: true, rules: true, dashboards: true }")
	rules := find[*monitoring.PrometheusRule](t, result, release).Spec.Groups[0].Rules
	if !slices.ContainsFunc(rules, func(rule monitoring.Rule) bool {
		return strings.Contains(rule.Annotations["summary"], "{{ $labels.provider }}")
	}) {
		t.Error("no alert names its provider")
	}
	if relabel := find[*monitoring.PodMonitor](t, result, release).Spec.PodMetricsEndpoints[0].RelabelConfigs; len(relabel) != 1 || relabel[0].TargetLabel != "instance" {
		t.Errorf("pods do not appear by their names: %v", relabel)
	}
	dashboards := find[*core.ConfigMap](t, result, "postrider-dashboards").Data
	for name, dashboard := range dashboards {
		if !json.Valid([]byte(dashboard)) {
			t.Errorf("%s is no JSON", name)
		}
	}
	if !strings.Contains(dashboards["postrider-overview.json"], "$__rate_interval") {
		t.Error("there is no overview")
	}
}

func TestAlertsLinkToTheirRunbooks(t *testing.T) {
	result := mustRender(t, "monitoring: { rules: true, runbookBaseUrl: 'https://git.example.com/postrider/' }")
	for _, rule := range find[*monitoring.PrometheusRule](t, result, release).Spec.Groups[0].Rules {
		page := rule.Alert + ".md"
		if strings.Contains(rule.Expr.String(), "postrider_problems") {
			page = "problems.md#{{ $labels.kind }}"
		}
		if link := rule.Annotations["runbook_url"]; link != "https://git.example.com/postrider/docs/runbooks/"+page {
			t.Errorf("%s links to %s", rule.Alert, link)
		}
	}
}

// What scales workers is asked for by a name that they answer to.
func TestRunnableWork(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	result := mustRender(t, valueFiles(t)["runnable-work"])
	scaler := find[*autoscaling.HorizontalPodAutoscaler](t, result, "postrider-delivery-eu-2")
	triggers, _, err := unstructured.NestedSlice(find[*unstructured.Unstructured](t, result, "postrider-delivery-eu-1").Object, "spec", "triggers")
	if err != nil {
		t.Fatal(err)
	}
	asked := triggers[1].(map[string]any)["metadata"].(map[string]any)
	for _, name := range []string{scaler.Spec.Metrics[1].Pods.Metric.Name, asked["valueLocation"].(string)} {
		// KEDA takes the first of several series, so there must be one alone.
		if !strings.Contains(string(text), "| `"+name+"` (gauge, `{job}`) |  |") {
			t.Errorf("workers have no metric %s without labels", name)
		}
	}
	service := find[*core.Service](t, result, "postrider-delivery-eu-1")
	if want := fmt.Sprintf("http://%s.%s:%d/metrics", service.Name, namespace, service.Spec.Ports[0].Port); asked["url"] != want {
		t.Errorf("KEDA finds the workers at %s, and not at %v", want, asked["url"])
	}
}
