// Copy this file into your package: a connection to Quorate that survives a crashed, frozen or partitioned node.
// Needs Go 1.27 and github.com/authzed/authzed-go v1.11.0, or later versions.

package main

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"uuid"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // Without it, gRPC ignores healthCheckConfig.
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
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
// "HOST:PORT,HOST:PORT,...". store may be empty. ca has your CA's certificate; with nil there is no TLS.
// A list gets health checks. A single endpoint gets none, since it may be a proxy, where one node would answer for all.
func Connect(endpoints, key, store string, ca *x509.CertPool) (*grpc.ClientConn, error) {
	if strings.Contains(endpoints, ",") {
		return ConnectWithHealthChecks(endpoints, key, store, ca)
	}
	return dialQuorate(endpoints, key, store, ca)
}

// ConnectWithHealthChecks is Connect for a DNS name that leads directly to the nodes: calls avoid a node that is not ready.
// While no node is ready, calls go to any node, which may still answer stale reads. It waits up to a second for a ready node.
func ConnectWithHealthChecks(endpoints, key, store string, ca *x509.CertPool) (*grpc.ClientConn, error) {
	// This connection stays idle until a call needs it.
	anyNode, err := dialQuorate(endpoints, key, store, ca)
	if err != nil {
		return nil, err
	}
	unary := func(ctx context.Context, method string, request, response any, readyNodes *grpc.ClientConn,
		invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if readyNodes.GetState() != connectivity.Ready {
			return anyNode.Invoke(ctx, method, request, response, options...)
		}
		return invoke(ctx, method, request, response, readyNodes, options...)
	}
	streaming := func(ctx context.Context, stream *grpc.StreamDesc, readyNodes *grpc.ClientConn, method string,
		open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		if readyNodes.GetState() != connectivity.Ready {
			return anyNode.NewStream(ctx, stream, method, options...)
		}
		return open(ctx, stream, readyNodes, method, options...)
	}
	readyNodes, err := dialQuorate(endpoints, key, store, ca,
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}`),
		grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(streaming), grpc.WithIdleTimeout(0))
	if err != nil {
		return nil, errors.Join(err, anyNode.Close())
	}
	awaitState := func(ctx context.Context, wanted ...connectivity.State) {
		for state := readyNodes.GetState(); !slices.Contains(wanted, state) && readyNodes.WaitForStateChange(ctx, state); {
			state = readyNodes.GetState()
		}
	}
	go func() {
		awaitState(context.Background(), connectivity.Shutdown)
		anyNode.Close()
	}()
	readyNodes.Connect()
	starting, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	awaitState(starting, connectivity.Ready, connectivity.TransientFailure)
	return readyNodes, nil
}

func dialQuorate(endpoints, key, store string, ca *x509.CertPool, overrides ...grpc.DialOption) (*grpc.ClientConn, error) {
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
	options := []grpc.DialOption{
		grpc.WithResolvers(nodes), grpc.WithKeepaliveParams(pings), grpc.WithConnectParams(reconnect),
		grpc.WithTransportCredentials(transport), grpc.WithPerRPCCredentials(always),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`),
		// gRPC would wait for a TXT record, and some name servers never answer that query.
		grpc.WithDisableServiceConfig(),
		// One transaction of a watch can exceed the default of 4 MiB.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	}
	return grpc.NewClient(target, append(options, overrides...)...)
}

// Method is a method of a client, or your own function that reads a stream to its end.
type Method[In, Out any] func(context.Context, In, ...grpc.CallOption) (Out, error)

// Call calls the method, and retries for 20 seconds, or until ctx ends. Each attempt has 2 seconds.
// All attempts have the same idempotency key: the one in the metadata of ctx, or else a new one.
// Writes that are unsafe to retry refuse the key: call those on the client itself.
// A stream would end with its attempt: use CallList or CallWatch.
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
		// Nodes remember the key of a Suspend or an undo only if it is a UUID of version 4.
		ctx = metadata.AppendToOutgoingContext(ctx, idempotencyKey, uuid.NewV4().String())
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

// CallList returns all results of a method such as LookupResources, or an error: never a part of the list.
// A list that breaks starts again, for up to a minute. Each attempt has 20 seconds.
func CallList[In, Out any, Stream interface{ Recv() (Out, error) }](
	ctx context.Context, method Method[In, Stream], request In) ([]Out, error) {
	return Retry(ctx, WholeList(method), request, 20*time.Second, time.Minute)
}

// WholeList makes a method that reads a list to its end. Pass it to Retry if you need other times than those of CallList.
func WholeList[In, Out any, Stream interface{ Recv() (Out, error) }](method Method[In, Stream]) Method[In, []Out] {
	return func(ctx context.Context, request In, options ...grpc.CallOption) ([]Out, error) {
		stream, err := method(ctx, request, options...)
		if err != nil {
			return nil, err
		}
		var results []Out
		for {
			result, err := stream.Recv()
			if err == io.EOF {
				return results, nil
			} else if err != nil {
				return nil, resetAsUnavailable(err)
			}
			results = append(results, result)
		}
	}
}

// resetAsUnavailable makes the error of a stream that a proxy has reset transient. A node's own errors have details.
func resetAsUnavailable(err error) error {
	failure := status.Convert(err)
	if (failure.Code() == codes.Internal || failure.Code() == codes.Unknown) && len(failure.Details()) == 0 {
		return status.Error(codes.Unavailable, failure.Message())
	}
	return err
}

// CallWatch passes each transaction and each checkpoint to handle, once and in order, and resumes after failures.
// Without a start token in the request, it begins with a snapshot: all relationships, in messages without a token.
// It returns when ctx ends, the connection is closed, handle fails, a snapshot breaks, a node refuses the watch, no node has
// accepted it for a minute, or streams still time out without a message after a change has waited for 35 seconds.
func CallWatch(ctx context.Context, client v1.WatchServiceClient, request *v1.WatchRequest, handle func(*v1.WatchResponse) error) error {
	request = proto.CloneOf(request)
	request.OptionalUpdateKinds = append(request.OptionalUpdateKinds, v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS)
	canResume, lastOpen := true, time.Now()
	var isSilent bool         // A node has accepted the last stream, but no message came.
	var behindSince time.Time // When a probe found that the next message is waiting, or zero.
	var historyHash string    // With it, a node refuses to resume if the cluster was rolled back meanwhile.

	// follow reads one stream until it fails. A node that is cut off ends its streams with UNAVAILABLE.
	follow := func() error {
		attempt, cancel := context.WithCancel(ctx)
		defer cancel()
		attempt = metadata.AppendToOutgoingContext(attempt, "x-quorate-watch-history-hash", historyHash)
		if request.OptionalStartCursor.GetToken() == "" {
			attempt = metadata.AppendToOutgoingContext(attempt, "quorate-watch-snapshot", "true")
		}
		stream, err := client.Watch(attempt, request)
		if err != nil {
			// Before a stream exists, only the caller can cancel it: through ctx, or by closing the connection.
			canResume = status.Code(err) != codes.Canceled
			return err
		}
		if accepted, _ := stream.Header(); accepted != nil {
			isSilent = true
			defer func() { lastOpen = time.Now() }()
		}
		for {
			response, err := stream.Recv()
			if err != nil {
				return resetAsUnavailable(err)
			}
			isSilent, behindSince = false, time.Time{}
			token := response.ChangesThrough.GetToken()
			historyHash = ""
			if entries := response.FullRevisionMetadata; len(entries) > 2 {
				historyHash = entries[2].GetFields()["history_hash"].GetStringValue()
			}
			if err := handle(response); err != nil {
				canResume = false
				return err
			}
			if canResume = token != ""; canResume {
				request.OptionalStartCursor = &v1.ZedToken{Token: token}
			}
		}
	}

	for {
		isSilent = false
		start := time.Now()
		err := follow()
		// A node that has news sends a message within a second.
		hasTimedOut := isSilent && time.Since(start) > 4*time.Second
		isTransient := slices.Contains(transient, status.Code(err)) || status.Code(err) == codes.ResourceExhausted
		if !isTransient || !canResume || time.Since(lastOpen) > time.Minute {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(500 * time.Millisecond):
		}
		if !hasTimedOut {
			continue
		}
		if behindSince.IsZero() {
			if quorateWatchIsBehind(ctx, client, request) {
				behindSince = time.Now()
			}
		} else if time.Since(behindSince) > 35*time.Second {
			// Until then, the cause may be a node that is cut off, which is silent until it ends its watches.
			return status.Errorf(codes.Unavailable, "the watch's streams keep timing out without the next change, "+
				"which may be too large for the link or a proxy's timeout (%v)", err)
		}
	}
}

// quorateWatchIsBehind tells whether a node has a message for this watch: in a quiet cluster, streams time out too, at a proxy
// or a frozen node. It watches an object that does not exist, and so gets a small checkpoint in place of a large change.
// Without an answer, it is false.
func quorateWatchIsBehind(ctx context.Context, client v1.WatchServiceClient, request *v1.WatchRequest) bool {
	if request.OptionalStartCursor.GetToken() == "" {
		return true // A snapshot always has a message.
	}
	// The key may be limited to the types of the request.
	nothing := &v1.RelationshipFilter{OptionalResourceId: "quorate-watch-probe"}
	if types := request.OptionalObjectTypes; len(types) > 0 {
		nothing.ResourceType = types[0]
	} else if filters := request.OptionalRelationshipFilters; len(filters) > 0 {
		nothing.ResourceType = filters[0].GetResourceType()
	}
	probe, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	stream, err := client.Watch(probe, &v1.WatchRequest{
		OptionalStartCursor:         request.OptionalStartCursor,
		OptionalRelationshipFilters: []*v1.RelationshipFilter{nothing},
		OptionalUpdateKinds:         []v1.WatchKind{v1.WatchKind_WATCH_KIND_INCLUDE_CHECKPOINTS},
	})
	if err == nil {
		_, err = stream.Recv()
	}
	return err == nil
}
