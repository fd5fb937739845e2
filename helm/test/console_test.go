package test

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestRunConsole(t *testing.T) {
	n := newNode(t, mustRender(t, "console: { enabled: true }\nsimulator: { enabled: true }\ningest: { replicas: 1 }\ndelivery: { replicas: 1 }"))
	n.apply()
	client := http.Client{Transport: &http.Transport{}, Timeout: patience}
	answer, err := client.Get("http://" + n.network.address("service postrider-console") + "/login")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK || !strings.Contains(string(page), `name="key"`) {
		t.Errorf("the login page answers %s, %v: %s", answer.Status, err, page)
	}
}
