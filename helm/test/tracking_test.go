package test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
)

func TestTrackingRoutes(t *testing.T) {
	values := valueFiles(t)["tracking"]
	result := mustRender(t, values)
	route := find[*gateway.HTTPRoute](t, result, "postrider-tracking").Spec
	rules := find[*networking.Ingress](t, result, "postrider-tracking").Spec.Rules
	for _, hosts := range []any{route.Hostnames, []string{rules[0].Host, rules[1].Host}} {
		if fmt.Sprint(hosts) != "[t.mail.example.com links.shop.example]" {
			t.Errorf("links are published at %v", hosts)
		}
	}

	// This port is open without NATS, unlike the SMTP port of a new pod.
	port := find[*core.Service](t, result, "postrider-tracking").Spec.Ports[0].TargetPort
	probe := find[*apps.Deployment](t, result, "postrider-feedback").Spec.Template.Spec.Containers[0].ReadinessProbe
	if probe.TCPSocket == nil || probe.TCPSocket.Port != port {
		t.Errorf("feedback must be ready when it answers links, but its probe is %v", probe)
	}

	const warning = "does not publish tracked links"
	unrouted := regexp.MustCompile(`(?m)^tracking:\n(  .*\n)+`).ReplaceAllString(values, "")
	if strings.Contains(result.notes, warning) || !strings.Contains(mustRender(t, unrouted).notes, warning) {
		t.Error("the notes must warn if, and only if, links have no route")
	}
}
