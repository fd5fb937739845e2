package test

import (
	"encoding/json"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func TestProxiesGetNoSecretButTheirPassword(t *testing.T) {
	result := mustRender(t, valueFiles(t)["egress"]+"secrets: [dkim-secret]\n")
	pod, _ := json.Marshal(find[*apps.Deployment](t, result, "postrider-egress-eu-2").Spec.Template)
	config := find[*core.Secret](t, result, "postrider-egress").Data["postrider.json"]
	text := string(pod) + string(config)
	for _, want := range []string{`"secretName":"postrider-egress"`, `"secretName":"egress-password"`, "203.0.113.5,203.0.113.6", "10.244.0.0/16"} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is not in %s", want, text)
		}
	}
	for _, unwanted := range []string{"nats", "redis", "dkim-secret"} {
		if strings.Contains(text, unwanted) {
			t.Errorf("%s is in %s", unwanted, text)
		}
	}
	worker, _ := json.Marshal(find[*apps.Deployment](t, result, "postrider-delivery-default"))
	if !strings.Contains(string(worker), "nats-password") {
		t.Error("the workers have lost their password")
	}
}

func TestProxiesNeedTheirNode(t *testing.T) {
	values := "config: { egress: { clients: [10.0.0.0/8] } }\negress: { passwordSecret: p, proxies: [{ name: a }] }"
	if _, err := render(values); err == nil || !strings.Contains(err.Error(), "nodeSelector") {
		t.Errorf("a proxy without a node is not refused: %v", err)
	}
}
