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

// Send sends a message once, however often the request has to be repeated. To call it again after an error without
// risking a duplicate, set IdempotencyKey.
//
// It returns a *RecipientsRefusedError if no recipient was accepted. Otherwise check the Error of each recipient.
func (c *Client) Send(ctx context.Context, message SubmitRequest) (*SubmitResponse, error) {
	response, err := submit(ctx, c, "/v1/messages", withKey(message), recipientErrors)
	if err == nil && len(recipientErrors(response)) == len(response.Recipients) {
		return nil, &RecipientsRefusedError{response}
	}
	return response, err
}

// SendBatch sends up to 500 messages. Each result has either Accepted or Refused.
func (c *Client) SendBatch(ctx context.Context, messages []SubmitRequest) ([]SubmitResult, error) {
	var request SubmitBatchRequest
	for _, message := range messages {
		request.Messages = append(request.Messages, withKey(message))
	}
	response, err := submit(ctx, c, "/v1/messages/batch", request, batchErrors)
	if err != nil {
		return nil, err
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
