package test

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// The README promises that a message arrives twice only if a worker dies, or if Redis fails while its job is redelivered or
// submitted again. No worker dies in these tests, so every duplicate needs both parts of the second cause.

// A pod logs that Redis is gone when a request has timed out. Mail that it sent this much earlier may have no completion record.
const noticing = 2 * time.Second

type span struct{ from, to time.Time }

func (s span) overlaps(other span) bool { return !s.to.Before(other.from) && !other.to.Before(s.from) }

// evidence is what happened during one change.
type evidence struct {
	// When each recipient's mail was accepted by a simulator.
	arrivals map[string][]arrival
	// When each pod went without Redis.
	outages map[string][]span
	// The time from the first to the last call, for each recipient whose call was repeated.
	repeated map[string]span
	// Whether a nats-server was replaced, which redelivers all jobs in progress.
	redelivered bool
	// The longest time from the first call of a submission to its answer.
	slowest time.Duration
	// When the first call for each recipient began.
	submitted map[string]time.Time
}

type arrival struct {
	pod string
	at  time.Time
}

// duplicates returns the recipients that got their mail more than once, and those of them that the promise does not cover.
func (e evidence) duplicates() (all, unexplained []string) {
	for recipient, arrivals := range e.arrivals {
		if len(arrivals) < 2 {
			continue
		}
		all = append(all, recipient)
		calls, isRepeated := e.repeated[recipient]
		// The worker could not store or read the completion record.
		sentBlind := slices.ContainsFunc(arrivals, func(one arrival) bool {
			return slices.ContainsFunc(e.outages[one.pod], span{one.at, one.at}.overlaps)
		})
		// Ingest could not store or read the idempotency key.
		acceptedBlind := false
		for pod, outages := range e.outages {
			acceptedBlind = acceptedBlind || isRepeated && strings.Contains(pod, "-ingest-") && slices.ContainsFunc(outages, calls.overlaps)
		}
		if !acceptedBlind && !(sentBlind && (isRepeated || e.redelivered)) {
			unexplained = append(unexplained, recipient)
		}
	}
	return all, unexplained
}

// readPods adds the ledgers and logs of all pods in `dir` since a time, including pods that are gone.
func (e *evidence) readPods(dir string, since time.Time) {
	e.arrivals, e.outages = map[string][]arrival{}, map[string][]span{}
	pods, _ := filepath.Glob(filepath.Join(dir, "pods", "*"))
	for _, path := range pods {
		pod := filepath.Base(path)
		for _, entry := range readLines(filepath.Join(path, "volumes", "ledger", "*")) {
			if entry.Outcome == "accepted" && entry.Time.After(since) {
				e.arrivals[entry.Recipient] = append(e.arrivals[entry.Recipient], arrival{pod, entry.Time})
			}
		}
		for _, entry := range readLines(filepath.Join(path, "*.log")) {
			outages := e.outages[pod]
			switch {
			case entry.Message == "redis does not respond, continuing without histories":
				e.outages[pod] = append(outages, span{entry.Timestamp.Add(-noticing), time.Now()})
			case entry.Message == "redis responds again, histories are available again" && len(outages) > 0:
				outages[len(outages)-1].to = entry.Timestamp.Add(noticing)
			}
		}
	}
}

// jsonLine is a line of a ledger or of a log.
type jsonLine struct {
	Time, Timestamp             time.Time
	Recipient, Outcome, Message string
}

func readLines(pattern string) (entries []jsonLine) {
	files, _ := filepath.Glob(pattern)
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for line := range bytes.Lines(text) {
			var entry jsonLine
			if json.Unmarshal(line, &entry) == nil {
				entries = append(entries, entry)
			}
		}
	}
	return entries
}

func TestOnlyPromisedDuplicatesAreExplained(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	calls := map[string]span{"ann": {at(1), at(3)}}
	for name, c := range map[string]struct {
		evidence
		isExplained bool
	}{
		"both restart":          {evidence{redelivered: true, outages: map[string][]span{"worker": {{at(15), at(25)}}}}, true},
		"NATS alone":            {evidence{redelivered: true}, false},
		"Redis alone":           {evidence{outages: map[string][]span{"worker": {{at(15), at(25)}}}}, false},
		"Redis at another time": {evidence{redelivered: true, outages: map[string][]span{"worker": {{at(12), at(18)}}}}, false},
		"Redis for another pod": {evidence{redelivered: true, outages: map[string][]span{"other": {{at(15), at(25)}}}}, false},
		"repeated":              {evidence{repeated: calls}, false},
		"repeated in an outage": {evidence{repeated: calls, outages: map[string][]span{"postrider-ingest-1": {{at(2), at(4)}}}}, true},
	} {
		c.arrivals = map[string][]arrival{"ann": {{"worker", at(10)}, {"worker", at(20)}}, "bob": {{"worker", at(10)}}}
		if all, unexplained := c.duplicates(); len(all) != 1 || (len(unexplained) == 0) != c.isExplained {
			t.Errorf("%s: of %v, %v are not explained", name, all, unexplained)
		}
	}
}
