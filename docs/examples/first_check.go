// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Go.
//
//	go mod init example && go get github.com/authzed/authzed-go@latest
//	quorate dev --no-example &
//	go run -mod=mod first_check.go
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/authzed/authzed-go/v1"
	"github.com/authzed/grpcutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
)

const schema = `
definition person {}

definition report {
    relation reader: person
    permission read = reader
}
`

// gRPC spreads the calls over the nodes, and repeats a call at the next node if one fails.
const failover = `{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{"name": [{}], "retryPolicy": {
    "maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
    "retryableStatusCodes": ["UNAVAILABLE", "DEADLINE_EXCEEDED"]}}]
}`

var (
	report = &v1.ObjectReference{ObjectType: "report", ObjectId: "q1"}
	ada    = &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: "person", ObjectId: "ada"}}
)

func setting(name, otherwise string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return otherwise
}

// connect returns a client for all the nodes.
func connect(endpoints []string, key string) (*authzed.Client, error) {
	var state resolver.State
	for _, endpoint := range endpoints {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: endpoint})
	}
	nodes := manual.NewBuilderWithScheme("quorate")
	nodes.InitialState(state)
	// Keepalive pings detect a frozen node, which keeps its connections open but never answers.
	pings := keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true}
	return authzed.NewClient("quorate:///nodes", grpc.WithResolvers(nodes),
		grpc.WithDefaultServiceConfig(failover), grpc.WithKeepaliveParams(pings),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpcutil.WithInsecureBearerToken(key))
}

// change makes the change, and returns its zookie.
func change(ctx context.Context, client *authzed.Client, operation v1.RelationshipUpdate_Operation) (*v1.ZedToken, error) {
	relationship := &v1.Relationship{Resource: report, Relation: "reader", Subject: ada}
	update := &v1.RelationshipUpdate{Operation: operation, Relationship: relationship}
	// With an idempotency key, the write takes effect once, however often gRPC sends it.
	ctx = metadata.AppendToOutgoingContext(ctx, "quorate-idempotency-key", rand.Text())
	answer, err := client.WriteRelationships(ctx, &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{update}})
	return answer.GetWrittenAt(), err
}

// mayRead says whether ada may read the report, in a state that has at least what the zookie saw.
func mayRead(ctx context.Context, client *authzed.Client, zookie *v1.ZedToken) (bool, error) {
	answer, err := client.CheckPermission(ctx, &v1.CheckPermissionRequest{
		Consistency: &v1.Consistency{Requirement: &v1.Consistency_AtLeastAsFresh{AtLeastAsFresh: zookie}},
		Resource:    report,
		Permission:  "read",
		Subject:     ada,
	})
	return answer.GetPermissionship() == v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION, err
}

// readable returns those of the reports that the subject may read, by one call.
func readable(ctx context.Context, client *authzed.Client, ids []string, subject *v1.SubjectReference) (found []string, err error) {
	request := &v1.CheckBulkPermissionsRequest{}
	for _, id := range ids {
		report := &v1.ObjectReference{ObjectType: "report", ObjectId: id}
		request.Items = append(request.Items, &v1.CheckBulkPermissionsRequestItem{Resource: report, Permission: "read", Subject: subject})
	}
	answer, err := client.CheckBulkPermissions(ctx, request)
	for at, pair := range answer.GetPairs() {
		if pair.GetItem().GetPermissionship() == v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION {
			found = append(found, ids[at])
		}
	}
	return found, err
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	endpoints := setting("QUORATE_ENDPOINTS", setting("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053"))
	client, err := connect(strings.Split(endpoints, ","), setting("QUORATE_KEY", "quorate-dev"))
	if err != nil {
		return err
	}
	defer client.Close()
	if _, err := client.WriteSchema(ctx, &v1.WriteSchemaRequest{Schema: schema}); err != nil {
		return err
	}
	answers := []any{}
	for _, operation := range []v1.RelationshipUpdate_Operation{
		v1.RelationshipUpdate_OPERATION_TOUCH,
		v1.RelationshipUpdate_OPERATION_DELETE,
	} {
		zookie, err := change(ctx, client, operation)
		if err != nil {
			return err
		}
		answer, err := mayRead(ctx, client, zookie)
		if err != nil {
			return err
		}
		answers = append(answers, answer)
		if operation == v1.RelationshipUpdate_OPERATION_TOUCH {
			listed, err := readable(ctx, client, []string{"q0", "q1", "q2"}, ada)
			if err != nil {
				return err
			}
			answers = append(answers, strings.Join(listed, ","))
		}
	}
	fmt.Printf("granted: %v, readable: %v, revoked: %v\n", answers...)
	return nil
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
