package test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// A ResourceQuota refuses a pod if one of its containers lacks a request or a limit that the quota counts.
func TestEveryContainerHasResources(t *testing.T) {
	for _, workload := range workloads(mustRender(t, trial)) {
		for _, container := range slices.Concat(workload.template.Spec.InitContainers, workload.template.Spec.Containers) {
			if has := container.Resources; has.Requests.Cpu().IsZero() || has.Requests.Memory().IsZero() || has.Limits.Memory().IsZero() {
				t.Errorf("%s of %s has %v", container.Name, workload.name, has)
			}
		}
	}
}

func TestOnlySMTPIsPublic(t *testing.T) {
	result := mustRender(t, valueFiles(t)["smtp"])
	var public []int32
	for _, service := range all[*core.Service](result) {
		if spec := service.Spec; spec.Type == core.ServiceTypeLoadBalancer {
			for _, port := range spec.Ports {
				public = append(public, port.Port)
			}
			if spec.ExternalTrafficPolicy != "Local" || !slices.Equal(spec.LoadBalancerSourceRanges, []string{"198.51.100.0/24"}) {
				t.Errorf("%s loses or does not limit the clients' addresses: %v", service.Name, spec)
			}
		}
	}
	if !slices.Equal(public, []int32{587, 465}) {
		t.Errorf("the public ports are %v", public)
	}
	if notes := mustRender(t, valueFiles(t)["load-balancer"]).notes; !strings.Contains(notes, "publishes the gRPC port") {
		t.Errorf("no warning in: %s", notes)
	}
}

func TestSharedValuesReachEveryPod(t *testing.T) {
	result := mustRender(t, valueFiles(t)["names"])
	account := find[*core.ServiceAccount](t, result, "mailer")
	for _, workload := range workloads(result) {
		pod := workload.template
		got := []any{pod.Labels["team"], pod.Labels["owner"], pod.Annotations["example.com/cost-centre"], pod.Spec.ServiceAccountName, pod.Spec.ImagePullSecrets}
		if want := []any{"growth", "mail", "4711", account.Name, []core.LocalObjectReference{{Name: "mirror"}}}; !reflect.DeepEqual(got, want) {
			t.Errorf("%s has %v, want %v", workload.name, got, want)
		}
		if _, has := pod.Annotations["example.com/egress"]; has != (workload.name == "mailer-delivery-default") {
			t.Errorf("%s: the group's annotation belongs on its pods alone", workload.name)
		}
		if image := pod.Spec.Containers[0].Image; !regexp.MustCompile(`^mirror.example.com/hub/(postrider@|(library/)?(nats|redis):)`).MatchString(image) {
			t.Errorf("%s has the image %s", workload.name, image)
		}
	}
	for _, object := range result.objects {
		if object.(meta.Object).GetLabels()["owner"] != "mail" {
			t.Errorf("%T %s lacks commonLabels", object, nameOf(object))
		}
	}
}

// Kubernetes refuses an upgrade that changes these fields. Existing releases have the values below.
func TestImmutableFields(t *testing.T) {
	for _, workload := range workloads(mustRender(t, trial+"commonLabels: { owner: mail }\npodLabels: { team: growth }")) {
		component, group, _ := strings.Cut(strings.TrimPrefix(workload.name, "postrider-"), "-")
		want := map[string]string{"app.kubernetes.io/name": "postrider", "app.kubernetes.io/instance": release, "app.kubernetes.io/component": component}
		if group != "" {
			want["group"] = group
		}
		if !maps.Equal(workload.selector, want) {
			t.Errorf("the selector of %s has changed: %v", workload.name, workload.selector)
		}
		for _, claim := range workload.claims {
			if !reflect.DeepEqual(claim.ObjectMeta, meta.ObjectMeta{Name: "data"}) {
				t.Errorf("the claim of %s has changed: %v", workload.name, claim.ObjectMeta)
			}
		}
	}
}

// CRI-O refuses an image name without a registry.
func TestImagesNameTheirRegistry(t *testing.T) {
	for _, set := range all[*apps.StatefulSet](mustRender(t, "")) {
		if image := set.Spec.Template.Spec.Containers[0].Image; !strings.HasPrefix(image, "docker.io/library/") {
			t.Errorf("%s has the short name %s", set.Name, image)
		}
	}
}

// On nodes that lack the label of one spread constraint, the scheduler ignores all of them (kubernetes#102136).
func TestReplicasSpreadOverNodesWithoutZones(t *testing.T) {
	for _, name := range []string{"postrider-ingest", "postrider-nats"} {
		pod := workloadNamed(t, mustRender(t, ""), name).template
		spread := pod.Spec.TopologySpreadConstraints
		if len(spread) != 1 || spread[0].TopologyKey != core.LabelHostname {
			t.Errorf("%s has the constraints %v", name, spread)
		}
		byZone := pod.Spec.Affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution[0].PodAffinityTerm
		component := "app.kubernetes.io/component"
		if byZone.TopologyKey != core.LabelTopologyZone || byZone.LabelSelector.MatchLabels[component] != pod.Labels[component] {
			t.Errorf("%s prefers %v", name, byZone)
		}
	}
}

func TestTemporaryFilesHaveOneVolume(t *testing.T) {
	own := "extraVolumes: [{ name: own, emptyDir: {} }]\nextraVolumeMounts: [{ name: own, mountPath: /tmp }]"
	for _, values := range []string{"", own} {
		mounts := workloadNamed(t, mustRender(t, values), "postrider-ingest").template.Spec.Containers[0].VolumeMounts
		atTmp := slices.DeleteFunc(mounts, func(mount core.VolumeMount) bool { return mount.MountPath != "/tmp" })
		if len(atTmp) != 1 || atTmp[0].ReadOnly {
			t.Errorf("with %q, /tmp has %v", values, atTmp)
		}
	}
}

func TestNATSServersHaveTheirOwnNodes(t *testing.T) {
	affinity := func(values string) *core.Affinity {
		return workloadNamed(t, mustRender(t, values), "postrider-nats").template.Spec.Affinity
	}
	both := affinity("nats: { replicas: 3, affinity: { podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: rack }] } } }")
	terms := both.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if len(terms) != 2 || terms[1].TopologyKey != core.LabelHostname || terms[1].LabelSelector.MatchLabels["app.kubernetes.io/component"] != "nats" {
		t.Errorf("want the user's term and the chart's: %v", terms)
	}
	isRequired := func(values string) bool {
		return len(affinity(values).PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution) > 0
	}
	if !isRequired("nats: { replicas: 3 }") || isRequired("nats: { replicas: 3, shareNodes: true }") || isRequired("") {
		t.Error("only a cluster without shareNodes needs anti-affinity")
	}
}

// A single server that cannot write fails only the full health check. In a cluster, that check also fails without a quorum.
func TestNATSIsRestartedAfterAFullDisk(t *testing.T) {
	for values, want := range map[string]string{"": "/healthz", "nats: { replicas: 3 }": "/healthz?js-enabled-only=true"} {
		probe := workloadNamed(t, mustRender(t, values), "postrider-nats").template.Spec.Containers[0].LivenessProbe
		if probe.HTTPGet.Path != want {
			t.Errorf("with %q, the liveness probe requests %s, want %s", values, probe.HTTPGet.Path, want)
		}
	}
}

// The chart has copies, because a folder with links to the outside cannot be copied.
func TestFilesAreCurrentCopies(t *testing.T) {
	for original, duplicate := range map[string]string{"grafana": "dashboards", "prometheus/postrider.rules.yaml": "rules.yaml"} {
		duplicate = filepath.Join(chartDir, "files", duplicate)
		if _, err := os.Readlink(duplicate); err == nil {
			t.Errorf("%s is a link", duplicate)
		}
		if output, err := exec.Command("diff", "-rq", "../../deploy/"+original, duplicate).CombinedOutput(); err != nil {
			t.Errorf("run `make generate`: %v: %s", err, output)
		}
	}
}

func TestSizes(t *testing.T) {
	// NATS may use three quarters of its volume.
	for size, mebibytes := range map[string]int{"40Gi": 30720, "1.5Ti": 1179648, "100G": 71525, "4000Mi": 3000} {
		result := mustRender(t, "nats: { storage: { size: "+size+" } }")
		if conf := find[*core.ConfigMap](t, result, "postrider-nats").Data["nats.conf"]; !strings.Contains(conf, fmt.Sprintf("max_file_store: %dMiB", mebibytes)) {
			t.Errorf("%s gives %s", size, conf)
		}
	}
}

func TestSchemaKnowsEverySection(t *testing.T) {
	reference := read(t, "../../docs/reference/config.md") + read(t, "../../docs/internals/simulator.md")
	for _, section := range regexp.MustCompile(`(?m)^## \[(\w+)\]`).FindAllStringSubmatch(reference, -1) {
		mustRender(t, "config: { "+section[1]+": {} }")
	}
}

func TestANewKeyRestartsOnlyIngest(t *testing.T) {
	changed := mustRender(t, strings.Replace(trial, "  ingest: { smtp", "  ingest: { api_keys: [{ tenant: a, key: b }], smtp", 1))
	for _, before := range workloads(mustRender(t, trial)) {
		restarts := !reflect.DeepEqual(before.template, workloadNamed(t, changed, before.name).template)
		if restarts != (before.name == "postrider-ingest") {
			t.Errorf("%s restarts: %v", before.name, restarts)
		}
	}
}

func TestMountCheckCanBeTurnedOff(t *testing.T) {
	for values, want := range map[string]bool{
		"nats: { replicas: 3 }":                                             true,
		"nats: { replicas: 3, skipMountCheck: true }":                       false,
		"nats: { replicas: 3 }\nconfig: { nats: { ordered_disks: false } }": false,
	} {
		script := workloadNamed(t, mustRender(t, values), "postrider-nats").template.Spec.InitContainers[0].Command[2]
		if strings.Contains(script, "nodelalloc") != want || !strings.Contains(script, "a cluster would delete its mail") {
			t.Errorf("%s gives:\n%s", values, script)
		}
	}
}

func TestNotesKnowTheAdminKey(t *testing.T) {
	notes := mustRender(t, "config: { ingest: { admin_keys: [{ name: platform, key_sha256: digest }] } }").notes
	if !strings.Contains(notes, "create a tenant") || strings.Contains(notes, "No API key is configured") {
		t.Errorf("the notes do not lead to a tenant's key: %s", notes)
	}
}

func TestNotesGiveTheCapacityOfRedis(t *testing.T) {
	for values, want := range map[string]string{
		"": "1024 MiB: about 512000 recipients in 3d",
		`config: { message_log: { url: "postgres://db/log" } }`:                                   "1024 MiB: about 2560000 recipients a day",
		"redis: { resources: { limits: { memory: 8Gi } } }\nconfig: { redis: { retention: 1d } }": "4096 MiB: about 2048000 recipients in 1d",
	} {
		if notes := mustRender(t, values).notes; !strings.Contains(notes, want) {
			t.Errorf("%q is not in: %s", want, notes)
		}
	}
}

func TestOTLPOverHTTP(t *testing.T) {
	result := mustRender(t, trial+"monitoring: { otlpEndpoint: 'http://collector:4318', otlpProtocol: http/protobuf }")
	for _, deployment := range all[*apps.Deployment](result) {
		environment, err := (&pod{name: "one"}).environment(deployment.Spec.Template.Spec.Containers[0])
		if !slices.Contains(environment, "OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf") {
			t.Errorf("%s has no protocol: %v, %v", deployment.Name, environment, err)
		}
	}
}

func TestOneValueTurnsOnOTLP(t *testing.T) {
	result := mustRender(t, trial+"monitoring: { otlpEndpoint: 'http://collector:4317' }")
	for _, deployment := range all[*apps.Deployment](result) {
		environment, err := (&pod{name: "one"}).environment(deployment.Spec.Template.Spec.Containers[0])
		for _, want := range []string{
			"OTEL_EXPORTER_OTLP_ENDPOINT=http://collector:4317",
			"OTEL_RESOURCE_ATTRIBUTES=service.namespace=mail.postrider,service.instance.id=one,k8s.namespace.name=mail,k8s.pod.name=one,k8s.node.name=" + nodeName,
		} {
			if !slices.Contains(environment, want) {
				t.Errorf("%s lacks %s: %v %v", deployment.Name, want, environment, err)
			}
		}
	}
}

func TestReadmeNamesRealValues(t *testing.T) {
	var values map[string]any
	if err := yaml.Unmarshal([]byte(read(t, chartDir+"/values.yaml")), &values); err != nil {
		t.Fatal(err)
	}
	for _, cell := range regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(read(t, chartDir+"/README.md"), -1) {
		for name := range strings.SplitSeq(cell[1], "`, `") {
			var value any = values
			for key := range strings.SplitSeq(name, ".") {
				table, _ := value.(map[string]any)
				value = table[key]
			}
			if value == nil {
				t.Errorf("there is no value %s", name)
			}
		}
	}
}

// Kubernetes leaves $(NAME) as it is unless NAME comes earlier in the list.
func TestExtraEnvMayDefineWhatTheChartRefersTo(t *testing.T) {
	result := mustRender(t, valueFiles(t)["secured"]+`
monitoring: { otlpEndpoint: "http://collector:4317" }
extraEnv:
  - { name: K8S_POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  - { name: NATS_PASSWORD, value: own }
  - { name: OWN, value: $(K8S_NODE_NAME) }`)
	var defined []string
	for _, variable := range workloadNamed(t, result, "postrider-ingest").template.Spec.Containers[0].Env {
		for _, reference := range regexp.MustCompile(`\$\((\w+)\)`).FindAllStringSubmatch(variable.Value, -1) {
			if !slices.Contains(defined, reference[1]) {
				t.Errorf("%s refers to %s, which comes later", variable.Name, reference[1])
			}
		}
		defined = append(defined, variable.Name)
	}
}

// A key that appears twice makes the manifest invalid, and rendering fails.
func TestLabelsMayOverlap(t *testing.T) {
	result := mustRender(t, `
commonLabels: { app.kubernetes.io/name: other, release: common }
monitoring: { podMonitor: true, labels: { release: prometheus } }`)
	for _, object := range result.objects {
		labels := object.(meta.Object).GetLabels()
		isMonitor := object.GetObjectKind().GroupVersionKind().Kind == "PodMonitor"
		if labels["app.kubernetes.io/name"] != "postrider" || isMonitor != (labels["release"] == "prometheus") {
			t.Errorf("%s has the labels %v", nameOf(object), labels)
		}
	}
}
