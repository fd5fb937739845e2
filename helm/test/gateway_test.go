package test

import (
	"testing"

	gateway "sigs.k8s.io/gateway-api/apis/v1"
)

func TestGatewayRoutesHTTPAndGRPC(t *testing.T) {
	rule := find[*gateway.HTTPRoute](t, mustRender(t, valueFiles(t)["gateway"]), "postrider-ingest").Spec.Rules[0]
	if len(rule.Matches) != 0 || *rule.BackendRefs[0].Port != 50051 || *rule.Timeouts.Request != "0s" {
		t.Errorf("the route must pass every request to the API, without a time limit: %+v", rule)
	}
}
