// The scenario of run.py in Go.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"time"

	"postrider"
)

const gone = "gone@gmail.example"

var ctx, client = context.Background(), postrider.NewClient()

func main() {
	sent := make([]*postrider.SubmitResponse, 100)
	var sending sync.WaitGroup
	for number := range sent {
		sending.Add(1)
		go func() {
			defer sending.Done()
			sent[number] = must(client.Send(ctx, message(number)))
			check(sent[number].Replayed, sent[number])
		}()
	}
	sending.Wait()
	found := must(client.GetMessagePage(ctx, sent[0].MessageID, postrider.GetMessageParams{}))
	check(found.Jobs[0].Recipient == "go-0@gmail.example", found)
	refusals()
	lists()
	events(sent, false)
	events(sent, true)
	webhooks()
}

func refusals() {
	partial, nobody, misspelt := message("partial"), message("gone"), message("misspelt")
	partial.Bcc, partial.SendAt, nobody.To, misspelt.Class = []string{gone}, time.Now(), []string{gone}, "blk"
	partial.Attachments = []postrider.Attachment{{Filename: "a.bin", Content: []byte{0, 255}}}
	recipients := must(client.Send(ctx, partial)).Recipients
	check(recipients[0].Error == nil && recipients[1].Error.Reason == "SUPPRESSED", recipients)
	readers := []postrider.Personalization{
		{To: "go-personal@gmail.example", Values: map[string]string{"{{name}}": "Ann"}},
		{To: "go-nameless@gmail.example"},
	}
	personal := postrider.SubmitRequest{From: "you@shop.example", Text: "Hi {{name}}", Personalizations: readers}
	recipients = must(client.Send(ctx, personal)).Recipients
	check(recipients[0].Error == nil && recipients[1].Error.Reason == "INVALID_FIELD", recipients)
	_, err := client.Send(ctx, nobody)
	check(errors.As(err, new(*postrider.RecipientsRefusedError)), err)
	var refused *postrider.APIError
	_, err = client.Send(ctx, misspelt)
	check(errors.As(err, &refused) && refused.Status == 400 && refused.Errors[0].Field == "class", err)
	results := must(client.SendBatch(ctx, []postrider.SubmitRequest{message("batch0"), message("batch1"), {}}))
	check(results[0].Accepted != nil && results[1].Accepted != nil && results[2].Refused != nil, results)
	redirect := httptest.NewServer(http.RedirectHandler(client.Server+"/v1/suppressions", http.StatusMovedPermanently))
	defer redirect.Close()
	moved := postrider.Client{Server: redirect.URL, APIKey: client.APIKey}
	_, err = moved.AddSuppression(ctx, postrider.AddSuppressionRequest{Recipient: gone})
	check(errors.As(err, &refused) && refused.Status == http.StatusMovedPermanently, err)
	var lost *postrider.SendError
	unreachable := postrider.Client{Server: "https://postrider.invalid", APIKey: client.APIKey}
	_, err = unreachable.SendBatch(ctx, []postrider.SubmitRequest{{}, {IdempotencyKey: "own"}})
	check(errors.As(err, &lost) && lost.IdempotencyKeys[0] != "" && lost.IdempotencyKeys[1] == "own", err)
}

func lists() {
	var found, keys []string
	for entry, err := range client.SearchLog(ctx, postrider.SearchLogParams{Tags: []string{"company=Smith, Inc."}, PageSize: 2}) {
		found = append(found, must(entry, err).Recipient)
	}
	slices.Sort(found)
	check(slices.Equal(found, []string{"found0@gmail.example", "found1@gmail.example", "found2@gmail.example"}), found)
	for key, err := range client.ListKeys(ctx, postrider.ListKeysParams{PageSize: 1}) {
		keys = append(keys, must(key, err).Name)
	}
	check(slices.Equal(keys[len(keys)-3:], []string{"page-a", "page-b", "page-c"}), keys)
	removed := must(client.RemoveSuppression(ctx, "a/b?c@gmail.example", postrider.RemoveSuppressionParams{}))
	check(removed.Removed == 0, removed)
}

func events(sent []*postrider.SubmitResponse, untilNow bool) {
	waiting := map[string]bool{}
	for _, one := range sent {
		waiting[one.MessageID] = true
	}
	kinds := []postrider.EventKind{postrider.EventKindDelivered, postrider.EventKindBounced}
	for update, err := range client.WatchEvents(ctx, postrider.WatchEventsParams{Kinds: kinds, Since: time.Unix(0, 0), UntilNow: untilNow}) {
		if event := must(update, err).Event; event != nil {
			delete(waiting, event.MessageID)
		}
		if len(waiting) == 0 && !untilNow {
			break
		}
	}
	check(len(waiting) == 0, waiting)
}

func webhooks() {
	var requests []struct {
		Secret, Body string
		Headers      map[string]string
		Events       int
	}
	must(0, json.Unmarshal([]byte(os.Getenv("WEBHOOKS")), &requests))
	for _, request := range requests {
		header := http.Header{}
		for name, value := range request.Headers {
			header.Set(name, value)
		}
		events, err := postrider.VerifyWebhook([]byte(request.Body), header, request.Secret)
		check(len(events) == request.Events && errors.Is(err, postrider.ErrWebhook) == (request.Events == 0), request)
		check(err != nil || events[0].Data.Recipient == "änn@x.example", events)
	}
}

func message(name any) postrider.SubmitRequest {
	return postrider.SubmitRequest{From: "you@shop.example", To: []string{fmt.Sprint("go-", name, "@gmail.example")}, Text: "Hi"}
}

func must[T any](value T, err error) T {
	check(err == nil, err)
	return value
}

func check(holds bool, about any) {
	if !holds {
		panic(fmt.Sprintf("unexpected: %+v", about))
	}
}
