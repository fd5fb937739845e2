// Package postrider sends email through Postrider.
package postrider

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// If the server asks to wait longer than this, the caller gets the error.
const maxWait = time.Minute

var temporaryStatuses = []int{408, 429, 500, 502, 503, 504}

// Client is a client of one Postrider installation. Goroutines can share it. Set its fields before the first call.
type Client struct {
	Server     string
	APIKey     string
	HTTPClient *http.Client
	// Timeout is the time limit of one request. The context limits a call with all its retries.
	Timeout    time.Duration
	MaxRetries int
}

// NewClient returns a client for POSTRIDER_SERVER (http://127.0.0.1:50051 by default) with POSTRIDER_API_KEY.
func NewClient() *Client {
	return &Client{
		Server:     cmp.Or(os.Getenv("POSTRIDER_SERVER"), "http://127.0.0.1:50051"),
		APIKey:     os.Getenv("POSTRIDER_API_KEY"),
		HTTPClient: http.DefaultClient,
		Timeout:    time.Minute,
		MaxRetries: 8,
	}
}

// APIError means that the server refused the request.
type APIError struct {
	// Status is the HTTP status.
	Status int `json:"status"`
	// Reason is a stable name, such as "QUOTA_EXCEEDED". It is empty if a proxy answered.
	Reason string `json:"reason"`
	Detail string `json:"detail"`
	// Errors are the invalid fields.
	Errors []FieldError `json:"errors"`
	// RetryAfter is the time until a retry can succeed, or 0.
	RetryAfter time.Duration `json:"-"`
}

func (e *APIError) Error() string { return "postrider: " + e.Detail }

// TransportError means that no answer came. The request may have been carried out.
type TransportError struct{ Err error }

func (e *TransportError) Error() string { return "postrider: no answer: " + e.Err.Error() }
func (e *TransportError) Unwrap() error { return e.Err }

// Duration is a time.Duration that JSON has in seconds: "1.5s".
type Duration time.Duration

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%fs", time.Duration(d).Seconds()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

func call[Answer any](ctx context.Context, c *Client, method, path string, fields any) (*Answer, error) {
	for retries := 0; ; retries++ {
		answer, err := once[Answer](ctx, c, method, path, fields)
		// Other calls are repeated only if the server certainly did nothing.
		var refused *APIError
		isSafe := method == "GET" || method == "PUT" || method == "PATCH" || errors.As(err, &refused) && refused.Status == 429
		if err == nil || !isSafe || !c.waitAfter(ctx, err, retries) {
			return answer, err
		}
	}
}

func pages[Item any](ctx context.Context, c *Client, path string, fields any, name string) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		query, err := toMap(fields)
		for err == nil {
			var page *map[string]json.RawMessage
			var items []Item
			if page, err = call[map[string]json.RawMessage](ctx, c, "GET", path, query); err != nil {
				break
			}
			if err = json.Unmarshal((*page)[name], &items); err != nil {
				break
			}
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			token := (*page)["next_page_token"]
			if token == nil || string(token) == `""` {
				return
			}
			query["page_token"] = token
		}
		yield(*new(Item), err)
	}
}

// waitAfter waits for the next retry. It returns false if there is none.
func (c *Client) waitAfter(ctx context.Context, err error, retries int) bool {
	var refused *APIError
	if errors.As(err, &refused) {
		return slices.Contains(temporaryStatuses, refused.Status) && c.wait(ctx, retries, refused.RetryAfter)
	}
	isLost := errors.As(err, new(*TransportError)) && !errors.As(err, new(*tls.CertificateVerificationError))
	return isLost && c.wait(ctx, retries, 0)
}

func (c *Client) wait(ctx context.Context, retries int, asked time.Duration) bool {
	if retries >= c.MaxRetries || asked > maxWait {
		return false
	}
	pause := max(asked, 250*time.Millisecond<<min(retries, 5))
	select {
	case <-ctx.Done():
		return false
	case <-time.After(pause + rand.N(pause/2)):
		return true
	}
}

func once[Answer any](ctx context.Context, c *Client, method, path string, fields any) (*Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.Timeout, time.Minute))
	defer cancel()
	response, err := c.open(ctx, method, path, fields)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	answer := new(Answer)
	if err = cmp.Or(err, json.Unmarshal(body, answer)); err != nil {
		return nil, &TransportError{err}
	}
	return answer, nil
}

func (c *Client) open(ctx context.Context, method, path string, fields any) (*http.Response, error) {
	if !strings.HasPrefix(c.Server, "http://") && !strings.HasPrefix(c.Server, "https://") {
		return nil, errors.New("postrider: Server: write a URL that begins with https:// or http://")
	}
	query, body, err := encode(method, fields)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(c.Server, "/")+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.URL.RawQuery = query.Encode()
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(c.APIKey))
	request.Header.Set("Content-Type", "application/json")
	// A redirect turns POST and DELETE into GET, whose answer would look like a success.
	client := *cmp.Or(c.HTTPClient, http.DefaultClient)
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	response, err := client.Do(request)
	if err != nil {
		return nil, &TransportError{err}
	}
	if response.StatusCode == http.StatusOK {
		return response, nil
	}
	defer response.Body.Close()
	problem, _ := io.ReadAll(response.Body)
	refused := apiError(problem, response.StatusCode)
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After"))
	refused.RetryAfter = time.Duration(seconds) * time.Second
	return nil, refused
}

func apiError(problem []byte, status int) *APIError {
	refused := new(APIError)
	if json.Unmarshal(problem, refused) != nil || refused.Reason == "" {
		return &APIError{Status: status, Detail: fmt.Sprint("HTTP status ", status)}
	}
	return refused
}

// encode puts the fields into the query or the body.
func encode(method string, fields any) (url.Values, []byte, error) {
	if method != "GET" && method != "DELETE" {
		body, err := json.Marshal(fields)
		return nil, body, err
	}
	query := url.Values{}
	values, err := toMap(fields)
	for name, value := range values {
		items, isList := value.([]any)
		if !isList {
			items = []any{value}
		}
		for _, item := range items {
			query.Add(name, fmt.Sprint(item))
		}
	}
	return query, nil, err
}

func toMap(fields any) (values map[string]any, err error) {
	text, err := json.Marshal(fields)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	err = cmp.Or(err, decoder.Decode(&values))
	return values, err
}
