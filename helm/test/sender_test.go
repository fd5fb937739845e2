package test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// Recipients of one submission.
	batch = 10
	// Submissions at once.
	senders = 4
)

// Messages, at least: MESSAGES of them, where that is set.
var enough = func() int64 {
	if messages, err := strconv.ParseInt(os.Getenv("MESSAGES"), 10, 64); err == nil {
		return messages
	}
	return 2000
}()

// sender submits mail with Postrider's command line.
type sender struct {
	t       *testing.T
	address string        // of ingest's Service, or of one of its pods
	pause   time.Duration // between submissions. Without one, it sends `enough` as fast as it can
}

// submitUntil sends as a careful client does: each call has a key, and is repeated under it until it is answered.
func (s sender) submitUntil(done func() bool, happened *evidence) int {
	var count atomic.Int64
	var group sync.WaitGroup
	var mutex sync.Mutex
	happened.repeated, happened.submitted = map[string]span{}, map[string]time.Time{}
	// No key is ever used for two messages.
	round := strconv.FormatInt(time.Now().UnixMilli(), 36)
	for sender := range senders {
		group.Go(func() {
			for number := 0; !done() || s.pause == 0 && count.Load() < enough; number++ {
				key, began := fmt.Sprintf("%s-%d-%d", round, sender, number), time.Now()
				calls, err := s.submit(key)
				if err != nil {
					s.t.Errorf("submission %s: %v", key, err)
					return
				}
				count.Add(batch)
				mutex.Lock()
				happened.slowest = max(happened.slowest, time.Since(began))
				for _, recipient := range recipients(key) {
					happened.submitted[recipient] = began
					if calls > 1 {
						happened.repeated[recipient] = span{began, time.Now()}
					}
				}
				mutex.Unlock()
				time.Sleep(s.pause)
			}
		})
	}
	group.Wait()
	return int(count.Load())
}

func recipients(key string) (all []string) {
	for recipient := range batch {
		all = append(all, fmt.Sprintf("%s-%d@gmail.example", key, recipient))
	}
	return all
}

func (s sender) submit(key string) (calls int, err error) {
	arguments := []string{"send", "--from", "shop@shop.example", "--subject", "Hello", "--text", key, "--idempotency-key", key}
	for _, recipient := range recipients(key) {
		arguments = append(arguments, "--to", recipient)
	}
	for deadline := time.Now().Add(patience); ; {
		output, err := s.client(arguments...)
		calls++
		var failed *exec.ExitError
		// 75: try again later.
		if !errors.As(err, &failed) || failed.ExitCode() != 75 || time.Now().After(deadline) {
			if err != nil {
				return calls, fmt.Errorf("%w: %s", err, output)
			}
			return calls, nil
		}
	}
}

// client runs Postrider's command line against the Service of the API.
func (s sender) client(arguments ...string) (string, error) {
	command := exec.Command(os.Getenv("POSTRIDER"), arguments...)
	command.Env = []string{
		"POSTRIDER_SERVER=http://" + s.address + ":50051",
		"POSTRIDER_API_KEY=" + trialKey,
	}
	output, err := command.CombinedOutput()
	return string(output), err
}
