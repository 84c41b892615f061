// Grants a permission, checks it, revokes it, and checks again: with SpiceDB's client for Go.
//
//	go mod init example && go get github.com/authzed/authzed-go@latest
//	quorate dev --no-example &
//	go run -mod=mod first_check.go quorate_connection.go
//
// Environment: QUORATE_ENDPOINT or QUORATE_ENDPOINTS (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
)

const schema = `
definition person {}

definition report {
    relation reader: person
    permission read = reader
}
`

var (
	report = &v1.ObjectReference{ObjectType: "report", ObjectId: "q1"}
	ada    = &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: "person", ObjectId: "ada"}}
)

func change(operation v1.RelationshipUpdate_Operation) *v1.WriteRelationshipsRequest {
	relationship := &v1.Relationship{Resource: report, Relation: "reader", Subject: ada}
	return &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{{Operation: operation, Relationship: relationship}}}
}

// mayRead says whether ada may read the report, in a state that has at least what the zookie saw.
func mayRead(ctx context.Context, client v1.PermissionsServiceClient, zookie *v1.ZedToken) (bool, error) {
	answer, err := Call(ctx, client.CheckPermission, &v1.CheckPermissionRequest{
		Consistency: &v1.Consistency{Requirement: &v1.Consistency_AtLeastAsFresh{AtLeastAsFresh: zookie}},
		Resource:    report,
		Permission:  "read",
		Subject:     ada,
	})
	return answer.GetPermissionship() == v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION, err
}

// readable returns those of the reports that the subject may read, by one call.
func readable(ctx context.Context, client v1.PermissionsServiceClient, ids []string,
	subject *v1.SubjectReference) (found []string, err error) {
	request := &v1.CheckBulkPermissionsRequest{}
	for _, id := range ids {
		report := &v1.ObjectReference{ObjectType: "report", ObjectId: id}
		request.Items = append(request.Items, &v1.CheckBulkPermissionsRequestItem{Resource: report, Permission: "read", Subject: subject})
	}
	answer, err := Call(ctx, client.CheckBulkPermissions, request)
	for at, pair := range answer.GetPairs() {
		if pair.GetItem().GetPermissionship() == v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION {
			found = append(found, ids[at])
		}
	}
	return found, err
}

// must ends this example at an error. An application denies access instead.
func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	endpoints := cmp.Or(os.Getenv("QUORATE_ENDPOINTS"), os.Getenv("QUORATE_ENDPOINT"), "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053")
	connection := must(Connect(endpoints, cmp.Or(os.Getenv("QUORATE_KEY"), "quorate-dev"), "", nil))
	defer connection.Close()
	client := v1.NewPermissionsServiceClient(connection)

	must(Call(ctx, v1.NewSchemaServiceClient(connection).WriteSchema, &v1.WriteSchemaRequest{Schema: schema}))
	grant := must(Call(ctx, client.WriteRelationships, change(v1.RelationshipUpdate_OPERATION_TOUCH)))
	granted := must(mayRead(ctx, client, grant.WrittenAt))
	listed := must(readable(ctx, client, []string{"q0", "q1", "q2"}, ada))
	revocation := must(Revoke(ctx, client.WriteRelationships, change(v1.RelationshipUpdate_OPERATION_DELETE)))
	revoked := must(mayRead(ctx, client, revocation.WrittenAt))
	fmt.Printf("granted: %v, readable: %v, revoked: %v\n", granted, strings.Join(listed, ","), revoked)
}
