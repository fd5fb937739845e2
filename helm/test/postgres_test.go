package test

import (
	"encoding/json"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	networking "k8s.io/api/networking/v1"
)

const withPostgres = "postgres: { enabled: true, passwordSecret: postgres-password }\n"

func TestADatabaseBringsItsWriter(t *testing.T) {
	for _, name := range []string{"message-log", "own-postgres"} {
		result := mustRender(t, valueFiles(t)[name])
		for _, service := range []string{"postrider-events", "postrider-ingest"} {
			pod, _ := json.Marshal(find[*apps.Deployment](t, result, service).Spec.Template)
			if !strings.Contains(string(pod), "POSTRIDER__MESSAGE_LOG__URL") {
				t.Errorf("%s: %s has no database", name, service)
			}
		}
	}
}

func TestTheLogFitsItsVolume(t *testing.T) {
	result := mustRender(t, "postgres: { enabled: true, passwordSecret: postgres-password, storage: { size: 12000Mi } }")
	config, _ := json.Marshal(configuration(t, result)["message_log"])
	pod, _ := json.Marshal(find[*apps.StatefulSet](t, result, "postrider-postgres").Spec.Template)
	if !strings.Contains(string(config), "4800MiB") || !strings.Contains(string(pod), "--max_wal_size=1000MB") {
		t.Errorf("%s\n%s", config, pod)
	}
}

func TestStrangersAndProxiesDoNotReachPostgres(t *testing.T) {
	result := mustRender(t, valueFiles(t)["egress"]+withPostgres)
	find[*networking.NetworkPolicy](t, result, "postrider-postgres")
	pod, _ := json.Marshal(find[*apps.Deployment](t, result, "postrider-egress-eu-2").Spec.Template)
	if strings.Contains(string(pod), "postgres") {
		t.Errorf("a proxy knows the database: %s", pod)
	}
}

func TestRunMessageLog(t *testing.T) {
	n := newNode(t, mustRender(t, trial+withPostgres+"ingest: { replicas: 1 }\ndelivery: { replicas: 1 }"))
	n.know("Secret postgres-password", octets(map[string]string{"password": "12e4f00d"}))
	n.apply()
	n.followPage()
	n.waitForLog("postrider-ingest", "success@gmail.example")
	n.roll("postrider-postgres")
	n.waitForLog("postrider-ingest", "success@gmail.example")
}

// waitForLog waits until the message log has mail to a recipient. It asks in a pod of the workload.
func (n *node) waitForLog(workload, recipient string) {
	n.t.Helper()
	var answer string
	n.wait("the message log to have "+recipient, func() bool {
		answer, _ = n.of(workload)[0].exec("postrider", "log", "--api-key", trialKey)
		return strings.Contains(answer, recipient)
	}, &answer)
}
