package test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	upgradeCommand = "helm upgrade postrider helm/postrider --namespace mail --values trial.yaml "
	typo           = "--set config.delivery.limits.conections="
	// With it, each sender leaves room for three nodes on two cores.
	lightLoad = 2 * time.Second
	// What docs/operations/operate.md promises if a machine falls silent. The default of nats.ack_wait is 30 s.
	acceptedWithin = 15 * time.Second
	sentWithin     = 30*time.Second + acceptedWithin
)

// surviveFaults sends mail through bad upgrades, a good one, a power cut, and the replacement of a nats-server.
func (c *cluster) surviveFaults() {
	c.install("helm/postrider", threeServers)
	c.checkSpread()
	c.disturbNothing("an upgrade that the hook refuses", c.refuseTypo)
	c.loseNothing("bad upgrades without the hook", c.sender(lightLoad), c.replaceOldPods)
	c.disturbNothing("a good upgrade", func() { c.must(upgradeCommand + "--set config.log.filter=info --wait --timeout 10m") })
	c.checkOldSecretsGo()
	node, server := c.chooseVictim()
	c.survivePowerCut(node)
	c.loseNothing("the replacement of "+server.Name, c.sender(lightLoad), func() { c.replaceServer(node, server) })
	c.remove()
}

// survivePowerCut submits to an ingest pod on another node, because the Service lists the dead pod until Kubernetes notices.
func (c *cluster) survivePowerCut(node int) {
	survivors := slices.DeleteFunc(c.pods("ingest"), func(pod core.Pod) bool {
		return numberOf(pod.Spec.NodeName) == node || pod.DeletionTimestamp != nil
	})
	got := c.loseNothing("a power cut", sender{c.t, survivors[0].Status.PodIP, lightLoad}, func() {
		c.wait("mail to flow", func() bool {
			arrived, _ := c.received()
			return len(arrived) > c.submitted
		})
		c.cutPower(node)
		c.wait("Kubernetes to notice", func() bool { return strings.Contains(c.must("kubectl get nodes"), "NotReady") })
	})
	if got.slowestSubmission > acceptedWithin || got.slowestDelivery > sentWithin {
		c.t.Errorf("mail must be accepted within %s, and sent within %s", acceptedWithin, sentWithin)
	}
}

// checkSpread checks that no two pods of a component share a node. The nodes have no zone labels.
func (c *cluster) checkSpread() {
	for _, component := range []string{"ingest", "delivery", "feedback"} {
		if pods := c.pods(component); pods[0].Spec.NodeName == pods[1].Spec.NodeName {
			c.t.Errorf("both pods of %s are on %s", component, pods[0].Spec.NodeName)
		}
	}
}

// refuseTypo checks that an upgrade fails even without --wait, names the wrong key, and changes nothing.
func (c *cluster) refuseTypo() {
	const generations = "kubectl --namespace mail get deployments,statefulsets --output jsonpath={..metadata.generation}"
	before := c.must(generations)
	output, err := c.sh(upgradeCommand + typo + "5 --set nats.extraConfig='max_conections: 5' --set redis.extraConfig='maxclient 5'")
	c.t.Log(output)
	for _, key := range []string{"delivery.limits.conections", "max_conections", "maxclient 5"} {
		if err == nil || !strings.Contains(output, key) {
			c.t.Errorf("the upgrade does not fail for %s: %v", key, err)
		}
	}
	if after := c.must(generations); after != before {
		c.t.Errorf("the generations have changed from %s to %s", before, after)
	}
}

// replaceOldPods stands for a fault that the hook cannot see. After two such upgrades, the old ReplicaSet must still be able to start pods.
func (c *cluster) replaceOldPods() {
	hash := c.pods("ingest")[0].Labels["pod-template-hash"]
	for _, value := range []string{"5", "6"} {
		c.must(upgradeCommand + "--set checkConfig=false " + typo + value)
	}
	c.must("kubectl --namespace mail delete pods --selector pod-template-hash=%s", hash)
	c.must("kubectl --namespace mail wait replicaset/postrider-ingest-%s --for=jsonpath={.status.readyReplicas}=2 --timeout=5m", hash)
}

// checkOldSecretsGo checks that an upgrade removes the configurations that no pod needs any more.
func (c *cluster) checkOldSecretsGo() {
	c.must(upgradeCommand + "--set config.log.filter=info --set checkConfig=false")
	if left := c.must("kubectl --namespace mail get secrets --selector app.kubernetes.io/component=ingest --output name"); len(strings.Fields(left)) != 1 {
		c.t.Errorf("ingest has these Secrets:\n%s", left)
	}
}

// chooseVictim gives a node without Redis, with an ingest pod if possible, and its nats-server.
func (c *cluster) chooseVictim() (node int, server core.Pod) {
	redis := c.pods("redis")[0].Spec.NodeName
	c.routeServices(numberOf(redis))
	for _, candidate := range c.pods("nats") {
		isBeside := func(other core.Pod) bool { return other.Spec.NodeName == candidate.Spec.NodeName }
		if candidate.Spec.NodeName != redis && (server.Name == "" || slices.ContainsFunc(c.pods("ingest"), isBeside)) {
			server = candidate
		}
	}
	return numberOf(server.Spec.NodeName), server
}

func numberOf(node string) (number int) {
	_, _ = fmt.Sscanf(node, "node%d", &number)
	return number
}

// replaceServer gives up the volume of a dead nats-server, starts its node again, and waits until a new server has caught up.
func (c *cluster) replaceServer(node int, old core.Pod) {
	const volume = "kubectl --namespace mail get pvc data-%s --output jsonpath={.spec.volumeName}"
	before := c.must(volume, old.Name)
	c.must("kubectl --namespace mail delete pvc data-%[1]s --wait=false; kubectl --namespace mail delete pod %[1]s --force", old.Name)
	c.powerOn(node)
	c.wait("a new "+old.Name, func() bool {
		return slices.ContainsFunc(c.pods("nats"), func(server core.Pod) bool {
			return server.Name == old.Name && server.UID != old.UID && len(server.Status.ContainerStatuses) > 0 && server.Status.ContainerStatuses[0].Ready
		})
	})
	if c.must(volume, old.Name) == before {
		c.t.Error("the new server has the old volume")
	}
}

// install installs a chart whose simulators share an empty ledger. The values stay in trial.yaml.
func (c *cluster) install(chart, values string) {
	c.t.Helper()
	c.submitted = 0
	c.write("trial.yaml", strings.Replace(values, "emptyDir: {}", "persistentVolumeClaim: { claimName: ledger }", 1))
	c.must("rm -f %s; helm install postrider %s --namespace mail --values trial.yaml --wait --timeout 5m", c.ledger(), chart)
}

func (c *cluster) ledger() string { return c.file("ledger/ledger") }

// disruption is what a change did to the mail. Times count from the first call of a submission.
type disruption struct {
	duplicates                         int
	slowestSubmission, slowestDelivery time.Duration
}

// loseNothing makes a change while mail is submitted, and waits until all of it is in the ledger.
func (c *cluster) loseNothing(name string, sender sender, change func()) disruption {
	c.t.Helper()
	began := time.Now()
	_, before := c.received()
	var happened evidence
	var changed atomic.Bool
	accepted := make(chan int)
	go func() { accepted <- sender.submitUntil(changed.Load, &happened) }()
	func() {
		// The senders also stop if the change fails the test.
		defer func() {
			changed.Store(true)
			c.submitted += <-accepted
		}()
		change()
	}()
	var state string
	c.wait("all mail to arrive", func() bool {
		arrived, _ := c.received()
		state = fmt.Sprintf("%d of %d messages have arrived", len(arrived), c.submitted)
		return len(arrived) == c.submitted
	}, &state)
	arrived, after := c.received()
	got := disruption{duplicates: after - before, slowestSubmission: happened.slowest}
	for recipient, submitted := range happened.submitted {
		got.slowestDelivery = max(got.slowestDelivery, arrived[recipient].Sub(submitted))
	}
	c.t.Logf("%s: %s after %.0f s, %d twice; the slowest submission took %.1f s, and the slowest delivery %.1f s",
		name, state, time.Since(began).Seconds(), got.duplicates, got.slowestSubmission.Seconds(), got.slowestDelivery.Seconds())
	return got
}

// disturbNothing is loseNothing for a change that must also crash no container, and send nothing twice unless it replaces Redis.
func (c *cluster) disturbNothing(name string, change func()) {
	c.t.Helper()
	since, before, redis := time.Now(), c.submitted, c.pods("redis")[0].UID
	if duplicates := c.loseNothing(name, c.sender(lightLoad), change).duplicates; duplicates > 0 && c.pods("redis")[0].UID == redis {
		c.t.Errorf("%s: %d messages arrived twice", name, duplicates)
	}
	for _, pod := range c.pods("ingest", "delivery", "feedback", "nats", "redis") {
		for _, container := range pod.Status.ContainerStatuses {
			if ended := container.LastTerminationState.Terminated; ended != nil && ended.FinishedAt.After(since) && pod.DeletionTimestamp == nil {
				c.t.Errorf("%s: %s has crashed", name, pod.Name)
			}
		}
	}
	var books string
	c.wait("the events to agree with the ledger", func() bool {
		var err error
		books, err = c.sender(0).client("verify", "--since", since.UTC().Format(time.RFC3339Nano), "--ledger", c.ledger())
		return err == nil && entry(books, "accepted") >= c.submitted-before && entry(books, "waiting") == 0
	}, &books)
}

// received gives the time of each recipient's first copy in the ledger, and counts the further copies.
func (c *cluster) received() (arrived map[string]time.Time, duplicates int) {
	arrived = map[string]time.Time{}
	for _, entry := range readLines(c.ledger()) {
		if entry.Outcome != "accepted" {
			continue
		}
		if _, isKnown := arrived[entry.Recipient]; isKnown {
			duplicates++
		} else {
			arrived[entry.Recipient] = entry.Time
		}
	}
	return arrived, duplicates
}

func (c *cluster) sender(pause time.Duration) sender {
	c.t.Helper()
	return sender{c.t, c.must("kubectl --namespace mail get service postrider-ingest --output jsonpath={.spec.clusterIP}"), pause}
}

// pods gives the pods of some components.
func (c *cluster) pods(components ...string) []core.Pod {
	selector := fmt.Sprintf("app.kubernetes.io/component in (%s)", strings.Join(components, ","))
	found, err := c.api.Pods(namespace).List(c.t.Context(), meta.ListOptions{LabelSelector: selector})
	if err != nil {
		c.t.Error(err)
		return nil
	}
	return found.Items
}
