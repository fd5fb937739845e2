// Sends a receipt for each line "ORDER RECIPIENT" of the standard input. See ../README.md.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	postriderv1 "example.com/submit/postrider/v1"
)

const (
	deadline = time.Minute
	// Postrider remembers an idempotency key for 24 hours.
	retryFor = time.Hour
)

var (
	temporary = []codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Internal}
	// The codes of a recipient that a retry does not change: accepted, malformed, suppressed.
	final = []codes.Code{codes.OK, codes.InvalidArgument, codes.FailedPrecondition}
)

func connect(server string) (*grpc.ClientConn, error) {
	if !strings.HasPrefix(server, "http://") && !strings.HasPrefix(server, "https://") {
		return nil, errors.New("POSTRIDER_SERVER needs http:// or https://")
	}
	address, err := url.Parse(server)
	if err != nil {
		return nil, err
	}
	serviceConfig, err := os.ReadFile("../service_config.json")
	if err != nil {
		return nil, err
	}
	transport := credentials.NewTLS(nil)
	if address.Scheme == "http" {
		transport = insecure.NewCredentials()
	} else if caFile := os.Getenv("POSTRIDER_CA_FILE"); caFile != "" {
		if transport, err = credentials.NewClientTLSFromFile(caFile, ""); err != nil {
			return nil, err
		}
	}
	return grpc.NewClient("dns:///"+address.Host,
		grpc.WithTransportCredentials(transport),
		grpc.WithDefaultServiceConfig(string(serviceConfig)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
	)
}

// detail returns the error's detail of type T, or nil.
func detail[T any](err error) *T {
	for _, packed := range status.Convert(err).Details() {
		if found, ok := packed.(*T); ok {
			return found
		}
	}
	return nil
}

// submit retries until the answer is final. The request must have an idempotency key.
func submit(ctx context.Context, client postriderv1.SubmissionClient, request *postriderv1.SubmitRequest) (*postriderv1.SubmitResponse, error) {
	end := time.Now().Add(retryFor)
	for backoff := 250 * time.Millisecond; ; backoff = min(2*backoff, 30*time.Second) {
		attempt, cancel := context.WithTimeout(ctx, deadline)
		response, err := client.Submit(attempt, request)
		cancel()
		retry := detail[errdetails.RetryInfo](err)
		again := retry != nil || slices.Contains(temporary, status.Code(err))
		pause := max(backoff, retry.GetRetryDelay().AsDuration())
		for _, recipient := range response.GetRecipients() {
			again = again || !slices.Contains(final, codes.Code(recipient.GetError().GetCode()))
			pause = max(pause, recipient.GetError().GetRetryAfter().AsDuration())
		}
		if !again || time.Until(end) < pause {
			return response, err
		}
		if err != nil {
			log.Printf("retrying %s: %s", request.IdempotencyKey, describe(err))
		} else {
			log.Printf("retrying %s: a recipient has a temporary error", request.IdempotencyKey)
		}
		select {
		case <-time.After(pause + rand.N(pause/2)):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func describe(err error) string {
	reason := cmp.Or(detail[errdetails.ErrorInfo](err).GetReason(), status.Code(err).String())
	var fields []string
	for _, violation := range detail[errdetails.BadRequest](err).GetFieldViolations() {
		fields = append(fields, violation.GetField())
	}
	return fmt.Sprintf("%s %v: %s", reason, fields, status.Convert(err).Message())
}

func main() {
	channel, err := connect(cmp.Or(os.Getenv("POSTRIDER_SERVER"), "http://127.0.0.1:50051"))
	if err != nil {
		log.Fatal(err)
	}
	defer channel.Close()
	client := postriderv1.NewSubmissionClient(channel)
	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+os.Getenv("POSTRIDER_API_KEY"))

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		order, recipient, _ := strings.Cut(lines.Text(), " ")
		response, err := submit(ctx, client, &postriderv1.SubmitRequest{
			IdempotencyKey: "receipt/" + order,
			Recipients:     []string{recipient},
			Content: &postriderv1.SubmitRequest_Parts{Parts: &postriderv1.MessageParts{
				From: "Shop <orders@shop.example>", Subject: "Your receipt", Text: "Thank you for your order.",
			}},
		})
		switch {
		case err != nil:
			fmt.Println(order, "failed:", describe(err))
		case response.Recipients[0].Error != nil:
			fmt.Println(order, "refused:", response.Recipients[0].Error.Reason)
		case response.Replayed:
			fmt.Println(order, "replayed", response.MessageId)
		default:
			fmt.Println(order, "accepted", response.MessageId)
		}
	}
}
