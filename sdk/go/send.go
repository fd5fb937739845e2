package postrider

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"
)

// gRPC's DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL and UNAVAILABLE.
var temporaryCodes = []int32{4, 8, 13, 14}

// RecipientsRefusedError means that every recipient of a message was refused.
type RecipientsRefusedError struct {
	// Response has the error of each recipient.
	Response *SubmitResponse
}

func (e *RecipientsRefusedError) Error() string {
	var reasons []string
	for _, one := range e.Response.Recipients {
		reasons = append(reasons, one.Recipient+": "+one.Error.Detail)
	}
	return "postrider: " + strings.Join(reasons, "; ")
}

// SendError wraps every error of Send and SendBatch.
type SendError struct {
	Err error
	// IdempotencyKeys has the key of each message, in their order. Sending the same messages with these keys again
	// cannot duplicate them.
	IdempotencyKeys []string
}

func (e *SendError) Error() string { return e.Err.Error() }
func (e *SendError) Unwrap() error { return e.Err }

// Send sends a message once, however often the request has to be repeated.
//
// The error wraps a *RecipientsRefusedError if no recipient was accepted. Otherwise check the Error of each recipient.
func (c *Client) Send(ctx context.Context, message SubmitRequest) (*SubmitResponse, error) {
	message = withKey(message)
	response, err := submit(ctx, c, "/v1/messages", message, recipientErrors)
	if err == nil && len(recipientErrors(response)) == len(response.Recipients) {
		err = &RecipientsRefusedError{response}
	}
	if err != nil {
		return nil, &SendError{err, []string{message.IdempotencyKey}}
	}
	return response, nil
}

// SendBatch sends up to 500 messages. Each result has either Accepted or Refused.
func (c *Client) SendBatch(ctx context.Context, messages []SubmitRequest) ([]SubmitResult, error) {
	var request SubmitBatchRequest
	var keys []string
	for _, message := range messages {
		message = withKey(message)
		request.Messages, keys = append(request.Messages, message), append(keys, message.IdempotencyKey)
	}
	response, err := submit(ctx, c, "/v1/messages/batch", request, batchErrors)
	if err != nil {
		return nil, &SendError{err, keys}
	}
	return response.Results, nil
}

// submit repeats a request until its answer has no temporary error. If retries run out, it returns the last answer.
func submit[Answer any](ctx context.Context, c *Client, path string, request any, errorsOf func(*Answer) []*SubmitError) (*Answer, error) {
	var last *Answer
	for retries := 0; ; retries++ {
		answer, err := once[Answer](ctx, c, "POST", path, request)
		switch {
		case err == nil:
			var waits []time.Duration
			for _, one := range errorsOf(answer) {
				if slices.Contains(temporaryCodes, one.Code) && one.Reason != "MESSAGE_OVER_QUOTA" {
					waits = append(waits, time.Duration(one.RetryAfter))
				}
			}
			if len(waits) == 0 || !c.wait(ctx, retries, slices.Min(waits)) {
				return answer, nil
			}
			last = answer
		case c.waitAfter(ctx, err, retries):
		case last != nil:
			return last, nil
		default:
			return nil, err
		}
	}
}

func withKey(message SubmitRequest) SubmitRequest {
	message.IdempotencyKey = cmp.Or(message.IdempotencyKey, rand.Text())
	return message
}

func recipientErrors(response *SubmitResponse) (found []*SubmitError) {
	for _, one := range response.Recipients {
		if one.Error != nil {
			found = append(found, one.Error)
		}
	}
	return found
}

func batchErrors(response *SubmitBatchResponse) (found []*SubmitError) {
	for _, result := range response.Results {
		if result.Refused != nil {
			found = append(found, result.Refused)
		} else if result.Accepted != nil {
			found = append(found, recipientErrors(result.Accepted)...)
		}
	}
	return found
}
