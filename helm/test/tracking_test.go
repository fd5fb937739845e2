package test

import (
	"fmt"
	"net/http"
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

var trackedLink = regexp.MustCompile(`"https://t\.mail\.example\.com(/[^"]+)"`)

func TestRunTracking(t *testing.T) {
	const target = "https://shop.example/sale"
	n, result := newNewsletter(t)
	n.succeed("send", "--from", "news@shop.example", "--to", "reader@gmail.example", "--subject", "Sale", "--track", "clicks", "--html", `<a href="`+target+`">Sale</a>`)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.followRoute(result, "postrider-tracking", n.waitForLink(trackedLink)), nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Host = "t.mail.example.com"
	click := func(when string) {
		t.Helper()
		// Each click has a new connection, so the Service must have a ready pod.
		answer, err := (&http.Transport{ResponseHeaderTimeout: patience}).RoundTrip(request)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		answer.Body.Close()
		if location := answer.Header.Get("Location"); answer.StatusCode != http.StatusFound || location != target {
			t.Fatalf("%s: the link answers %s, and leads to %q", when, answer.Status, location)
		}
	}
	click("while all pods run")
	n.remove(n.of("postrider-nats")[0])
	n.remove(n.of("postrider-redis")[0])
	click("without NATS and Redis")
	n.roll("postrider-feedback")
	click("after feedback has started without NATS and Redis")
}
