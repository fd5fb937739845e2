package postrider

import (
	"bufio"
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// How much the time of a webhook request may differ from this machine's.
const tolerance = 5 * time.Minute

// ErrWebhook means that a webhook request is not from Postrider, or is too old.
var ErrWebhook = errors.New("postrider: webhook refused")

// WebhookEvent is one event in a webhook request.
type WebhookEvent struct {
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"`
	Data      Event     `json:"data"`
}

// WatchEvents yields events as they happen, and reconnects without missing any. Event is nil if only the cursor moves.
// An error is the last thing that it yields.
func (c *Client) WatchEvents(ctx context.Context, fields WatchEventsParams) iter.Seq2[WatchResponse, error] {
	return func(yield func(WatchResponse, error) bool) {
		fields := fields
		for retries := 0; ; retries++ {
			response, err := c.open(ctx, "GET", "/v1/events", fields)
			if err == nil {
				retries = 0
				err = follow(response, &fields, yield)
			}
			if err == nil {
				return
			}
			if !c.waitAfter(ctx, err, retries) {
				yield(WatchResponse{}, err)
				return
			}
		}
	}
}

// follow reads server-sent events, and keeps the position in fields. It returns nil if no more are wanted.
func follow(response *http.Response, fields *WatchEventsParams, yield func(WatchResponse, error) bool) error {
	defer response.Body.Close()
	if fields.AfterCursor == "" && fields.Since.IsZero() {
		fields.Since, _ = http.ParseTime(response.Header.Get("Date"))
	}
	lines, isError := bufio.NewReader(response.Body), false
	for {
		line, err := lines.ReadBytes('\n')
		if err == io.EOF && fields.UntilNow {
			return nil
		} else if err != nil {
			return &TransportError{err}
		}
		isError = isError || bytes.HasPrefix(line, []byte("event: error"))
		data, isData := bytes.CutPrefix(line, []byte("data: "))
		if !isData {
			continue
		} else if isError {
			return apiError(data, http.StatusInternalServerError)
		}
		var answer WatchResponse
		if err := json.Unmarshal(data, &answer); err != nil {
			return err
		}
		fields.Since, fields.AfterCursor = time.Time{}, answer.Cursor
		if !yield(answer, nil) {
			return nil
		}
	}
}

// VerifyWebhook checks the signature of a request (https://www.standardwebhooks.com), and returns its events.
// The body must be exactly the bytes that arrived.
func VerifyWebhook(body []byte, header http.Header, secret string) ([]WebhookEvent, error) {
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(strings.TrimSpace(secret), "whsec_"))
	if err != nil || len(key) == 0 {
		return nil, errors.New("postrider: pass the webhook's secret, which begins with whsec_")
	}
	mac, timestamp := hmac.New(sha256.New, key), header.Get("Webhook-Timestamp")
	fmt.Fprintf(mac, "%s.%s.%s", header.Get("Webhook-Id"), timestamp, body)
	expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	matches := func(signature string) bool { return hmac.Equal([]byte(signature), expected) }
	if !slices.ContainsFunc(strings.Fields(header.Get("Webhook-Signature")), matches) {
		return nil, fmt.Errorf("%w: the signature is missing or wrong; check the secret", ErrWebhook)
	}
	if seconds, err := strconv.ParseInt(timestamp, 10, 64); err != nil || time.Since(time.Unix(seconds, 0)).Abs() > tolerance {
		return nil, fmt.Errorf("%w: its time differs from this machine's by more than %v", ErrWebhook, tolerance)
	}
	if !bytes.HasPrefix(body, []byte("[")) {
		body = fmt.Appendf(nil, "[%s]", bytes.ReplaceAll(bytes.TrimSpace(body), []byte("\n"), []byte(",")))
	}
	var events []WebhookEvent
	err = json.Unmarshal(body, &events)
	return events, err
}
