// Copy this file into your package: a connection to Quorate that survives a crashed or frozen node. Needs Go 1.24.

package main

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
)

const idempotencyKey = "quorate-idempotency-key"

var transient = []codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.Canceled}

// everyCall is metadata that gRPC adds to all calls of a connection.
type everyCall map[string]string

func (m everyCall) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return m, nil
}
func (everyCall) RequireTransportSecurity() bool { return false }

// Connect returns a connection for any generated client. endpoints is "NAME:PORT" with a DNS name of all nodes, or
// "IP:PORT,IP:PORT,...". store may be empty. ca has your CA's certificate; with nil there is no TLS.
func Connect(endpoints, key, store string, ca *x509.CertPool) (*grpc.ClientConn, error) {
	always := everyCall{"authorization": "Bearer " + key}
	if store != "" {
		always["quorate-store"] = store
	}
	transport := insecure.NewCredentials()
	if ca != nil {
		transport = credentials.NewClientTLSFromCert(ca, "")
	}
	target, nodes := "dns:///"+endpoints, manual.NewBuilderWithScheme("nodes")
	if strings.Contains(endpoints, ",") {
		var state resolver.State
		for endpoint := range strings.SplitSeq(endpoints, ",") {
			state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
		}
		nodes.InitialState(state)
		target = "nodes:///quorate"
	}
	// Keepalive pings detect a frozen node, which keeps its connections open but never answers.
	pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}
	// After an outage, gRPC would wait up to two minutes before it connects again.
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}
	reconnect.Backoff.MaxDelay = time.Second
	return grpc.NewClient(target, grpc.WithResolvers(nodes), grpc.WithKeepaliveParams(pings), grpc.WithConnectParams(reconnect),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		grpc.WithTransportCredentials(transport), grpc.WithPerRPCCredentials(always))
}

// Method is a method of a client, or your own function that reads a stream to its end.
type Method[In, Out any] func(context.Context, In, ...grpc.CallOption) (Out, error)

// Call calls the method, and retries at the next node. Each attempt has 2 seconds.
// All attempts have the same idempotency key. Writes that are unsafe to retry refuse the key: call those on the client itself.
func Call[In, Out any](ctx context.Context, method Method[In, Out], request In) (Out, error) {
	return Retry(ctx, method, request, 2*time.Second, 20*time.Second)
}

// Revoke is like Call, for a write that removes access: it succeeds only when every node and edge enforces the write.
func Revoke[In, Out any](ctx context.Context, method Method[In, Out], request In) (Out, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "quorate-await", "required")
	return Retry(ctx, method, request, 20*time.Second, time.Minute)
}

// Retry is Call with your own times.
func Retry[In, Out any](ctx context.Context, method Method[In, Out], request In, timeout, retryFor time.Duration) (Out, error) {
	if given, _ := metadata.FromOutgoingContext(ctx); len(given.Get(idempotencyKey)) == 0 {
		ctx = metadata.AppendToOutgoingContext(ctx, idempotencyKey, randomUUID())
	}
	end := time.Now().Add(retryFor)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		response, err := method(attempt, request)
		cancel()
		if !slices.Contains(transient, status.Code(err)) || time.Now().After(end) {
			return response, err
		}
		select {
		case <-ctx.Done():
			return response, err
		case <-time.After(pause):
		}
	}
}

// randomUUID returns a UUID of version 4. Nodes remember the idempotency key of a Suspend or an undo only in this form.
func randomUUID() string {
	var id [16]byte
	rand.Read(id[:]) // It never returns an error.
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}
