// Shares a folder with a user, lists the user's documents with a lookup and with a filter, revokes the access, and lists again.
//
// Copy this file, quorate_connection.go and proto/ into a module named example. Then:
//
//	buf generate proto --template proto/buf.gen.yaml --path proto/quorate/v1/filter.proto
//	go mod tidy && go run . QUORATE_ENDPOINTS KEY DATABASE_URL FOLDER USER
//
// The schema has `permission view = parent->viewer` on `document`, and the table `documents` has `id`, `folder_id` and `title`.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"

	quorate "example/gen/quorate/v1"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc"
)

// viewableIDs returns the ids of all documents that the user may view.
func viewableIDs(ctx context.Context, connection *grpc.ClientConn, user *v1.SubjectReference, at *v1.Consistency) ([]string, error) {
	request := &v1.LookupResourcesRequest{Consistency: at, ResourceObjectType: "document", Permission: "view", Subject: user}
	results, err := CallList(ctx, v1.NewPermissionsServiceClient(connection).LookupResources, request)
	var ids []string
	for _, result := range results {
		// A result that depends on missing caveat context is no permission.
		if result.Permissionship == v1.LookupPermissionship_LOOKUP_PERMISSIONSHIP_HAS_PERMISSION {
			ids = append(ids, result.ResourceObjectId)
		}
	}
	slices.Sort(ids)
	return ids, err
}

// viewableTitles returns the first page of those documents, sorted by the database.
func viewableTitles(ctx context.Context, connection *grpc.ClientConn, db *pgx.Conn, user *v1.SubjectReference,
	at *v1.Consistency) ([]string, error) {
	filter, err := Call(ctx, quorate.NewFilterServiceClient(connection).FilterResources, &quorate.FilterResourcesRequest{
		Consistency: at, ResourceObjectType: "document", Permission: "view", Subject: user,
		Format: quorate.FilterFormat_FILTER_FORMAT_POSTGRESQL, Columns: []string{"parent"}, ColumnNames: map[string]string{"parent": "folder_id"},
	})
	if err != nil {
		return nil, err
	}
	// Drivers take the parameters as []any.
	var parameters []any
	for _, parameter := range filter.Sql.Parameters {
		parameters = append(parameters, parameter)
	}
	query := "SELECT title FROM (SELECT * FROM documents WHERE " + filter.Sql.Condition + ") AS documents ORDER BY title LIMIT 2"
	rows, _ := db.Query(ctx, query, parameters...)
	return pgx.CollectRows(rows, pgx.RowTo[string])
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
	connection, db := must(Connect(os.Args[1], os.Args[2], "", nil)), must(pgx.Connect(ctx, os.Args[3]))
	defer connection.Close()
	defer db.Close(ctx)
	permissions := v1.NewPermissionsServiceClient(connection)
	user := &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: "user", ObjectId: os.Args[5]}}
	viewer := &v1.Relationship{Resource: &v1.ObjectReference{ObjectType: "folder", ObjectId: os.Args[4]}, Relation: "viewer", Subject: user}
	change := func(operation v1.RelationshipUpdate_Operation) *v1.WriteRelationshipsRequest {
		return &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{{Operation: operation, Relationship: viewer}}}
	}
	show := func(when string, at *v1.Consistency) {
		ids, titles := must(viewableIDs(ctx, connection, user, at)), must(viewableTitles(ctx, connection, db, user, at))
		fmt.Printf("%s: ids %s; first page %s\n", when, strings.Join(ids, ","), strings.Join(titles, ","))
	}

	// Only a read with the grant's zookie is sure to see the grant.
	grant := must(Call(ctx, permissions.WriteRelationships, change(v1.RelationshipUpdate_OPERATION_TOUCH)))
	show("shared", &v1.Consistency{Requirement: &v1.Consistency_AtLeastAsFresh{AtLeastAsFresh: grant.WrittenAt}})

	// After Revoke, even the fastest read at any node sees the revocation.
	must(Revoke(ctx, permissions.WriteRelationships, change(v1.RelationshipUpdate_OPERATION_DELETE)))
	show("revoked", &v1.Consistency{Requirement: &v1.Consistency_MinimizeLatency{MinimizeLatency: true}})
}
