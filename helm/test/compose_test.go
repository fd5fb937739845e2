package test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"
)

// compose is deploy/compose.yaml, as far as it says what runs.
type compose struct {
	Services map[string]struct {
		Image       string            `json:"image"`
		Command     []string          `json:"command"`
		Environment map[string]string `json:"environment"`
		Configs     []struct {
			Source string `json:"source"`
			Target string `json:"target"`
		} `json:"configs"`
		Volumes  []string `json:"volumes"`
		ReadOnly bool     `json:"read_only"`
	} `json:"services"`
	Configs map[string]struct {
		Content string `json:"content"`
		File    string `json:"file"`
	} `json:"configs"`
}

func TestRunCompose(t *testing.T) {
	text, err := os.ReadFile("../../deploy/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file compose
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	n := newNode(t, &rendered{})
	n.workloads, n.services = file.workloads(n)
	n.apply()
	var answer string
	n.wait("the first mail to be accepted", func() bool {
		answer, err = n.of("postrider")[0].exec("postrider", "send", "--from", "Me <me@shop.example>", "--to", "success@gmail.example", "--subject", "Hello", "--text", "Hello")
		return err == nil
	}, &answer)
	id := strings.Fields(answer)[1]
	n.wait("the first mail to be delivered", func() bool {
		answer, _ = n.of("postrider")[0].exec("postrider", "status", id)
		return strings.Contains(answer, "success@gmail.example  delivered")
	}, &answer)
	n.waitForLog("postrider", "success@gmail.example")
}

// workloads makes a pod of each service. They know each other by their names.
func (c compose) workloads(n *node) (workloads []workload, services []*core.Service) {
	ports := map[string]int{"postrider": 50051, "nats": 4222, "redis": 6379, "postgres": 5432}
	for name, config := range c.Configs {
		if config.File != "" {
			config.Content = read(n.t, filepath.Join("../../deploy", config.File))
		}
		n.know("ConfigMap "+name, octets(map[string]string{"config": config.Content}))
	}
	for name, service := range c.Services {
		user, grace := int64(65532), int64(60)
		probe := &core.Probe{ProbeHandler: core.ProbeHandler{TCPSocket: &core.TCPSocketAction{Port: intstr.FromInt(ports[name])}}, FailureThreshold: 60, PeriodSeconds: 1}
		container := core.Container{
			Name: name, Image: service.Image, Command: service.Command, ReadinessProbe: probe, LivenessProbe: probe,
			SecurityContext: &core.SecurityContext{ReadOnlyRootFilesystem: &service.ReadOnly},
		}
		if name == "postrider" {
			container.Command, container.Args = nil, service.Command
		}
		if name == "postgres" {
			container.Command, container.Args = []string{postgresEntrypoint}, service.Command
		}
		for key, value := range service.Environment {
			container.Env = append(container.Env, core.EnvVar{Name: key, Value: value})
		}
		spec := core.PodSpec{TerminationGracePeriodSeconds: &grace, SecurityContext: &core.PodSecurityContext{RunAsUser: &user, RunAsGroup: &user, FSGroup: &user}}
		for _, config := range service.Configs {
			source := core.VolumeSource{ConfigMap: &core.ConfigMapVolumeSource{LocalObjectReference: core.LocalObjectReference{Name: config.Source}}}
			spec.Volumes = append(spec.Volumes, core.Volume{Name: config.Source, VolumeSource: source})
			container.VolumeMounts = append(container.VolumeMounts, core.VolumeMount{Name: config.Source, MountPath: config.Target, SubPath: "config", ReadOnly: true})
		}
		for _, volume := range service.Volumes {
			_, target, _ := strings.Cut(volume, ":")
			spec.Volumes = append(spec.Volumes, core.Volume{Name: path.Base(target), VolumeSource: core.VolumeSource{EmptyDir: &core.EmptyDirVolumeSource{}}})
			container.VolumeMounts = append(container.VolumeMounts, core.VolumeMount{Name: path.Base(target), MountPath: target})
		}
		spec.Containers = []core.Container{container}
		labels := map[string]string{"service": name}
		workloads = append(workloads, workload{name: name, replicas: 1, template: core.PodTemplateSpec{ObjectMeta: meta.ObjectMeta{Labels: labels}, Spec: spec}, selector: labels})
		services = append(services, &core.Service{ObjectMeta: meta.ObjectMeta{Name: name}, Spec: core.ServiceSpec{ClusterIP: core.ClusterIPNone, Selector: labels}})
	}
	return workloads, services
}

// What runs as somebody without rights in the chart does so by the image, too.
func TestImage(t *testing.T) {
	text, err := os.ReadFile("../../deploy/Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"USER 65532:65532\n", "ENTRYPOINT [\"" + entrypoint[0] + "\"]\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("deploy/Dockerfile does not say %s", want)
		}
	}
}

// Compose refuses some files only while it creates the containers, so `compose config` is not enough.
func TestComposeUp(t *testing.T) {
	program := os.Getenv("COMPOSE")
	if program == "" {
		t.Skip("it needs the Compose program: `make chart WHAT=compose` installs it")
	}
	docker := &dockerEngine{}
	server := httptest.NewServer(docker)
	defer server.Close()
	command := exec.CommandContext(t.Context(), program, "--file", "../../deploy/compose.yaml", "up", "--detach", "--no-build")
	command.Env = []string{"DOCKER_HOST=tcp://" + server.Listener.Addr().String(), "HOME=" + t.TempDir()}
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	slices.Sort(docker.started)
	if want := []string{"postrider-nats-1", "postrider-postgres-1", "postrider-postrider-1", "postrider-redis-1"}; !slices.Equal(docker.started, want) {
		t.Errorf("Compose started %v, want %v", docker.started, want)
	}
}

// dockerEngine stands in for Docker: it accepts every request, and runs nothing.
type dockerEngine struct {
	mutex      sync.Mutex
	containers []map[string]any
	started    []string
}

var apiVersion = regexp.MustCompile(`^/v[0-9.]+`)

func (e *dockerEngine) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	route := apiVersion.ReplaceAllString(request.URL.Path, "")
	name := path.Base(path.Dir(route))
	var answer any = map[string]any{"Id": name, "ApiVersion": "1.47"}
	w.Header().Set("Api-Version", "1.47")
	w.Header().Set("Content-Type", "application/json")
	switch {
	case route == "/networks":
		answer = []any{}
	case route == "/containers/json":
		answer = append([]map[string]any{}, e.containers...)
	case route == "/containers/create":
		var created struct{ Labels map[string]string }
		_ = json.NewDecoder(request.Body).Decode(&created)
		name = request.URL.Query().Get("name")
		e.containers = append(e.containers, map[string]any{"Id": name, "Names": []string{"/" + name}, "Labels": created.Labels, "State": "created"})
		answer = map[string]any{"Id": name}
	case strings.HasSuffix(route, "/start"):
		e.started = append(e.started, name)
	case strings.HasPrefix(route, "/containers/"):
		answer = map[string]any{"Id": name, "Name": "/" + name, "Config": struct{}{}, "State": struct{}{}, "NetworkSettings": struct{}{}}
	case request.Method == http.MethodGet && (name == "networks" || name == "volumes"):
		w.WriteHeader(http.StatusNotFound)
	}
	_ = json.NewEncoder(w).Encode(answer)
}
