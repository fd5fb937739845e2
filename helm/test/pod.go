package test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// pod runs a pod's containers as a kubelet does: starts them in order, asks their probes, starts again what ends, and ends them in order.
type pod struct {
	node     *node
	workload workload
	name     string
	dir      string
	sidecars []*running
	main     *running
	ready    atomic.Bool
	restarts atomic.Int32
	ending   context.Context
	end      context.CancelFunc
	probes   sync.WaitGroup
}

// running is a container that is started again whenever it ends, until it is told to.
type running struct {
	spec    core.Container
	process atomic.Pointer[os.Process]
	ended   chan struct{}
}

func (n *node) start(workload workload, name string) (*pod, error) {
	p := &pod{node: n, workload: workload, name: name, dir: filepath.Join(n.dir, "pods", name)}
	p.ending, p.end = context.WithCancel(context.Background())
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return nil, err
	}
	if err := n.network.join(name); err != nil {
		return nil, err
	}
	spec := workload.template.Spec
	for _, setting := range spec.SecurityContext.Sysctls {
		if err := ip("netns exec " + name + " sysctl -w " + setting.Name + "=" + setting.Value); err != nil {
			return nil, err
		}
	}
	for _, init := range spec.InitContainers {
		if init.RestartPolicy != nil && *init.RestartPolicy == core.ContainerRestartPolicyAlways {
			p.sidecars = append(p.sidecars, p.keep(init))
			continue
		}
		if err := p.runOnce(init); err != nil {
			return nil, errors.Join(fmt.Errorf("init container %s of %s: %w\n%s", init.Name, name, err, p.log(init.Name)), n.network.leave(name))
		}
	}
	if len(spec.Containers) != 1 {
		return nil, errors.New("this runs pods with one container, and sidecars")
	}
	if workload.template.Annotations["helm.sh/hook"] == "test" {
		return nil, p.complete()
	}
	p.main = p.keep(spec.Containers[0])
	p.probes.Add(1)
	go p.probe()
	return p, nil
}

// complete runs the container of a pod of `helm test` once, and then removes the pod.
func (p *pod) complete() error {
	spec := p.workload.template.Spec.Containers[0]
	err := p.runOnce(spec)
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", p.name, err, p.log(spec.Name))
	}
	p.end()
	for _, sidecar := range p.sidecars {
		if process := sidecar.process.Load(); process != nil {
			_ = process.Kill()
		}
		<-sidecar.ended
	}
	return errors.Join(err, p.node.network.leave(p.name))
}

// launch starts one container's process.
func (p *pod) launch(spec core.Container) (*exec.Cmd, error) {
	c, err := p.describe(spec)
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(p.logFile(spec.Name), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	return c.start(p.name, log)
}

func (p *pod) runOnce(spec core.Container) error {
	command, err := p.launch(spec)
	if err != nil {
		return err
	}
	return command.Wait()
}

func (p *pod) keep(spec core.Container) *running {
	r := &running{spec: spec, ended: make(chan struct{})}
	go func() {
		defer close(r.ended)
		for p.ending.Err() == nil {
			command, err := p.launch(spec)
			if err != nil {
				p.node.fault("%s: start %s: %v", p.name, spec.Name, err)
				return
			}
			r.process.Store(command.Process)
			_ = command.Wait()
			if p.ending.Err() == nil {
				p.restarts.Add(1)
				p.node.restarts.Add(1)
				time.Sleep(time.Second) // a kubelet waits longer
			}
		}
	}()
	return r
}

// probe asks once a second whether the pod is ready, and starts its container again where it does not live.
func (p *pod) probe() {
	defer p.probes.Done()
	spec, lives, started, failures := p.main.spec, int32(-1), false, int32(0)
	for p.ending.Err() == nil {
		if now := p.restarts.Load(); now != lives {
			lives, started, failures = now, spec.StartupProbe == nil, 0
		}
		if !started {
			started = p.ask(spec.StartupProbe) == nil
		} else {
			p.ready.Store(spec.ReadinessProbe == nil || p.ask(spec.ReadinessProbe) == nil)
			failures++
			if spec.LivenessProbe == nil || p.ask(spec.LivenessProbe) == nil {
				failures = 0
			}
			if process := p.main.process.Load(); failures > 0 && failures > spec.LivenessProbe.FailureThreshold*spec.LivenessProbe.PeriodSeconds && process != nil {
				_ = process.Kill()
				failures = 0
			}
		}
		select {
		case <-p.ending.Done():
		case <-time.After(time.Second):
		}
	}
}

// serves tells whether Services send it new connections.
func (p *pod) serves() bool { return p.ready.Load() && p.ending.Err() == nil }

// ask is one probe.
func (p *pod) ask(probe *core.Probe) error {
	switch {
	case probe.HTTPGet != nil:
		client := http.Client{Timeout: 5 * time.Second}
		answer, err := client.Get(fmt.Sprintf("http://%s%s", p.address(probe.HTTPGet.Port), probe.HTTPGet.Path))
		if err != nil {
			return err
		}
		answer.Body.Close()
		if answer.StatusCode >= 400 {
			return errors.New(answer.Status)
		}
		return nil
	case probe.TCPSocket != nil:
		connection, err := net.DialTimeout("tcp", p.address(probe.TCPSocket.Port), 5*time.Second)
		if err != nil {
			return err
		}
		return connection.Close()
	default:
		_, err := p.exec(probe.Exec.Command...)
		return err
	}
}

func (p *pod) address(port intstr.IntOrString) string {
	number := port.IntValue()
	for _, named := range p.workload.template.Spec.Containers[0].Ports {
		if named.Name == port.String() {
			number = int(named.ContainerPort)
		}
	}
	return net.JoinHostPort(p.node.network.address(p.name), strconv.Itoa(number))
}

// exec runs a command in the main container, and gives all that it prints.
func (p *pod) exec(words ...string) (string, error) {
	command, err := p.command(words...)
	if err != nil {
		return "", err
	}
	output, err := command.CombinedOutput()
	return string(output), err
}

// command is one in the main container, as `kubectl exec` runs it.
func (p *pod) command(words ...string) (*exec.Cmd, error) {
	process := p.main.process.Load()
	if process == nil {
		return nil, errors.New("not started")
	}
	user := p.workload.template.Spec.SecurityContext
	arguments := []string{
		"--target", strconv.Itoa(process.Pid), "--mount", "--net", "--pid", "--root", "--wd",
		"--setuid", strconv.FormatInt(*user.RunAsUser, 10), "--setgid", strconv.FormatInt(*user.RunAsGroup, 10), "--",
	}
	command := exec.Command("nsenter", append(arguments, words...)...)
	environment, err := p.environment(p.main.spec)
	if err != nil {
		return nil, err
	}
	command.Env = append(environment, "PATH="+searchPath)
	return command, nil
}

// stop ends the pod as a deletion does, and tells if it had to be killed.
func (p *pod) stop() error {
	patience := time.After(time.Duration(*p.workload.template.Spec.TerminationGracePeriodSeconds) * time.Second)
	p.end()
	p.probes.Wait()
	if lifecycle := p.main.spec.Lifecycle; lifecycle != nil {
		switch before := lifecycle.PreStop; {
		case before.Sleep != nil:
			time.Sleep(time.Duration(before.Sleep.Seconds) * time.Second)
		case before.Exec != nil:
			if output, err := p.exec(before.Exec.Command...); err != nil {
				return fmt.Errorf("preStop of %s: %w: %s", p.name, err, output)
			}
		}
	}
	for _, container := range append([]*running{p.main}, p.sidecars...) {
		_ = container.process.Load().Signal(syscall.SIGTERM)
		select {
		case <-container.ended:
		case <-patience:
			_ = container.process.Load().Kill()
			return fmt.Errorf("%s did not end within its grace period", p.name)
		}
	}
	return p.node.network.leave(p.name)
}

// kill ends all containers at once.
func (p *pod) kill() {
	p.end()
	for _, container := range append([]*running{p.main}, p.sidecars...) {
		if process := container.process.Load(); process != nil {
			_ = process.Kill()
		}
		<-container.ended
	}
}

func (p *pod) logFile(container string) string { return filepath.Join(p.dir, container+".log") }

func (p *pod) log(container string) string {
	text, _ := os.ReadFile(p.logFile(container))
	return string(text[max(0, len(text)-4000):])
}
