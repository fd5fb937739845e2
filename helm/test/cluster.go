package test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"
)

// cluster is Kubernetes itself: its API server, controllers and scheduler, and this machine as the only node.
type cluster struct {
	*node
	repository string
	files      string // where the control plane has its files
	api        v1.CoreV1Interface
}

const (
	etcdAddress = "http://127.0.0.1:2379"
	apiAddress  = "https://127.0.0.1:6443"
	// Whoever has it may do everything.
	token = "chart-test"
)

// All namespaces admit pods only that are "restricted".
const admission = `
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: { enforce: restricted, enforce-version: latest, warn: restricted, warn-version: latest }
`

const kubeconfig = `
apiVersion: v1
kind: Config
clusters: [{ name: test, cluster: { server: "` + apiAddress + `", certificate-authority: apiserver.crt } }]
users: [{ name: test, user: { token: ` + token + ` } }]
contexts: [{ name: test, context: { cluster: test, user: test } }]
current-context: test
`

func newCluster(t *testing.T) *cluster {
	t.Helper()
	if os.Getenv("CHART_CLUSTER") == "" {
		t.Skip("it needs Kubernetes' programs: `make chart WHAT=cluster` fetches them")
	}
	repository, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{node: newNode(t, &rendered{}), repository: repository, files: t.TempDir()}
	c.makeWorkplace()
	c.writeFiles()
	c.startServer()
	c.startControllers()
	c.startKubelet()
	c.addKinds()
	return c
}

func (c *cluster) file(name string) string { return filepath.Join(c.files, name) }

// writeFiles writes what the control plane reads.
func (c *cluster) writeFiles() {
	c.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		c.t.Fatal(err)
	}
	encoded, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		c.t.Fatal(err)
	}
	for name, text := range map[string]string{
		"service-accounts.key": string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded})),
		"tokens.csv":           token + ",test,test,system:masters\n",
		"admission.yaml":       admission,
		"kubeconfig":           kubeconfig,
	} {
		if err := os.WriteFile(c.file(name), []byte(text), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
}

// startServer starts the API server with its store, and waits until it answers.
func (c *cluster) startServer() {
	c.t.Helper()
	c.launch("etcd", "--data-dir", c.file("etcd"), "--listen-client-urls", etcdAddress, "--advertise-client-urls", etcdAddress)
	c.launch("kube-apiserver", "--etcd-servers", etcdAddress, "--cert-dir", c.files,
		"--bind-address", "127.0.0.1", "--advertise-address", ownAddress,
		"--kubelet-preferred-address-types", "InternalIP", "--service-cluster-ip-range", "10.1.0.0/16",
		"--authorization-mode", "RBAC", "--token-auth-file", c.file("tokens.csv"), "--admission-control-config-file", c.file("admission.yaml"),
		"--service-account-issuer", "https://kubernetes.default.svc", "--service-account-key-file", c.file("service-accounts.key"),
		"--service-account-signing-key-file", c.file("service-accounts.key"))
	// The server makes its certificate itself.
	var problem string
	c.wait("the API server", func() bool {
		config, err := clientcmd.BuildConfigFromFlags("", c.file("kubeconfig"))
		if err == nil {
			config.QPS = -1 // as often as it likes
			c.api, err = v1.NewForConfig(config)
		}
		if err == nil {
			_, err = c.api.RESTClient().Get().AbsPath("/readyz").DoRaw(c.t.Context())
		}
		problem = fmt.Sprint(err)
		return err == nil
	}, &problem)
}

func (c *cluster) startControllers() {
	c.t.Helper()
	c.launch("kube-controller-manager", "--kubeconfig", c.file("kubeconfig"), "--leader-elect=false", "--enable-hostpath-provisioner",
		"--horizontal-pod-autoscaler-sync-period", "2s", "--horizontal-pod-autoscaler-initial-readiness-delay", "0s",
		"--service-account-private-key-file", c.file("service-accounts.key"))
	c.launch("kube-scheduler", "--kubeconfig", c.file("kubeconfig"), "--leader-elect=false")
}

// launch runs a part of the control plane until the test ends.
func (c *cluster) launch(name string, arguments ...string) {
	c.t.Helper()
	log, err := os.Create(c.file(name + ".log"))
	if err != nil {
		c.t.Fatal(err)
	}
	command := exec.Command(name, arguments...)
	command.Stdout, command.Stderr = log, log
	if err := command.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
		log.Close()
		if text, _ := os.ReadFile(log.Name()); c.t.Failed() {
			c.t.Logf("%s:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
}

// startKubelet makes this machine a node that runs pods.
func (c *cluster) startKubelet() {
	c.t.Helper()
	if err := c.serveStreams(); err != nil {
		c.t.Fatal(err)
	}
	k := &kubelet{node: c.node, api: c.api, hosted: map[types.UID]*hosted{}, services: map[string]string{}}
	ctx, end := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		k.run(ctx)
	}()
	c.t.Cleanup(func() {
		end()
		<-ended
	})
}

// Disks, the second kind with mount options that mountDisk knows.
const storageClasses = `
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: standard, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/host-path
allowVolumeExpansion: true
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: ` + withOptions + `nodelalloc }
provisioner: kubernetes.io/host-path
allowVolumeExpansion: true
`

// addKinds adds what the chart may use beside Kubernetes itself: the operators' definitions, and disks.
func (c *cluster) addKinds() {
	c.t.Helper()
	c.must("kubectl apply --server-side --filename %s/ --filename - <<'END'\n%s\nEND", os.Getenv("CHART_CLUSTER"), storageClasses)
	c.must("kubectl wait --for=condition=Established customresourcedefinitions --all")
}

// sh runs a script in a directory that holds the repository's files, and gives what it printed.
func (c *cluster) sh(script string) (string, error) {
	command := exec.Command("bash", "-euo", "pipefail", "-c", script)
	command.Dir, command.Env = c.workplace(), append(os.Environ(), "KUBECONFIG="+c.file("kubeconfig"), "HOME="+c.files)
	output, err := command.CombinedOutput()
	return string(output), err
}

// must is sh for what has to succeed.
func (c *cluster) must(script string, arguments ...any) string {
	c.t.Helper()
	script = fmt.Sprintf(script, arguments...)
	output, err := c.sh(script)
	if err != nil {
		c.t.Fatalf("%s\n%v: %s", script, err, output)
	}
	return output
}

// workplace is where commands run: nothing that they write comes into the repository.
func (c *cluster) workplace() string { return c.file("workplace") }

func (c *cluster) makeWorkplace() {
	c.t.Helper()
	if err := os.Mkdir(c.workplace(), 0o755); err != nil {
		c.t.Fatal(err)
	}
	for _, shared := range []string{"helm", "deploy"} {
		if err := os.Symlink(filepath.Join(c.repository, shared), filepath.Join(c.workplace(), shared)); err != nil {
			c.t.Fatal(err)
		}
	}
}
