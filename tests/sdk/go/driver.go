// Makes the calls of the scenarios through docs/examples/quorate_connection.go. tests/sdk/drivers.py has the protocol.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

type fields = map[string]any

type options struct {
	Endpoints                      any
	Key, Store, Consistency, After string
	Types, Filters                 []string
	Timeout                        float64
	WaitTimeout                    float64 `json:"wait_timeout"`
	IdempotencyKey                 string  `json:"idempotency_key"`
	HealthChecks                   bool    `json:"health_checks"`
}

type command struct {
	Client, Call, As string
	Args             []any
	Options          json.RawMessage
}

type client struct {
	connection *grpc.ClientConn
	defaults   options
}

// iterator has the items of a list or a watch. err is set before items is closed.
type iterator struct {
	items  chan any
	err    error
	cancel context.CancelFunc
}

var clients, iterators = map[string]client{}, map[string]*iterator{}

func texts(given any) (all []string) {
	if text, isOne := given.(string); isOne {
		return []string{text}
	}
	for _, it := range given.([]any) {
		all = append(all, it.(string))
	}
	return all
}

func object(text string) *v1.ObjectReference {
	objectType, id, _ := strings.Cut(text, ":")
	return &v1.ObjectReference{ObjectType: objectType, ObjectId: id}
}

func updates(response *v1.WatchResponse) fields {
	all := []fields{}
	for _, update := range response.Updates {
		resource, subject := update.Relationship.Resource, update.Relationship.Subject.Object
		all = append(all, fields{
			"operation": strings.ToLower(strings.TrimPrefix(update.Operation.String(), "OPERATION_")),
			"relationship": fmt.Sprintf("%s:%s#%s@%s:%s",
				resource.ObjectType, resource.ObjectId, update.Relationship.Relation, subject.ObjectType, subject.ObjectId),
		})
	}
	return fields{"updates": all}
}

func watch(connection *grpc.ClientConn, with options) *iterator {
	ctx, cancel := context.WithCancel(context.Background())
	changes, request := &iterator{items: make(chan any, 1000), cancel: cancel}, &v1.WatchRequest{OptionalObjectTypes: with.Types}
	if with.After != "" {
		request.OptionalStartCursor = &v1.ZedToken{Token: with.After}
	}
	for _, it := range with.Filters {
		request.OptionalRelationshipFilters = append(request.OptionalRelationshipFilters, &v1.RelationshipFilter{ResourceType: it})
	}
	go func() {
		changes.err = CallWatch(ctx, v1.NewWatchServiceClient(connection), request, func(response *v1.WatchResponse) error {
			changes.items <- updates(response)
			return nil
		})
		close(changes.items)
	}()
	return changes
}

func (it *iterator) next(count int) (any, error) {
	items := []any{}
	for len(items) < count {
		item, isOpen := <-it.items
		if !isOpen {
			return items, it.err
		}
		items = append(items, item)
	}
	return items, nil
}

// ask makes a call whose arguments are a resource, a permission or a relation, and a subject.
func ask(connection *grpc.ClientConn, given command, with options) (any, error) {
	ctx, seconds := context.Background(), with.Timeout
	if given.Call == "revoke" {
		seconds = with.WaitTimeout
	}
	if seconds > 0 {
		limited, cancel := context.WithTimeout(ctx, time.Duration(seconds*float64(time.Second)))
		defer cancel()
		ctx = limited
	}
	if with.IdempotencyKey != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "quorate-idempotency-key", with.IdempotencyKey)
	}
	consistency := &v1.Consistency{Requirement: &v1.Consistency_FullyConsistent{FullyConsistent: true}}
	if with.Consistency == "fast" {
		consistency.Requirement = &v1.Consistency_MinimizeLatency{MinimizeLatency: true}
	}
	permissions, args := v1.NewPermissionsServiceClient(connection), texts(given.Args)
	resource, name, subject := object(args[0]), args[1], &v1.SubjectReference{Object: object(args[2])}
	switch given.Call {
	case "check":
		request := &v1.CheckPermissionRequest{Consistency: consistency, Resource: resource, Permission: name, Subject: subject}
		answer, err := Call(ctx, permissions.CheckPermission, request)
		return answer.GetPermissionship() == v1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION, err
	case "lookup_resources":
		request := &v1.LookupResourcesRequest{Consistency: consistency, ResourceObjectType: args[0], Permission: name, Subject: subject}
		results, err := CallList(ctx, permissions.LookupResources, request)
		ids := &iterator{items: make(chan any, len(results)), cancel: func() {}}
		for _, result := range results {
			ids.items <- result.ResourceObjectId
		}
		close(ids.items)
		iterators[given.As] = ids
		return nil, err
	}
	update := &v1.RelationshipUpdate{Relationship: &v1.Relationship{Resource: resource, Relation: name, Subject: subject}}
	send := Call[*v1.WriteRelationshipsRequest, *v1.WriteRelationshipsResponse]
	if update.Operation = v1.RelationshipUpdate_OPERATION_TOUCH; given.Call == "revoke" {
		send, update.Operation = Revoke, v1.RelationshipUpdate_OPERATION_DELETE
	}
	written, err := send(ctx, permissions.WriteRelationships, &v1.WriteRelationshipsRequest{Updates: []*v1.RelationshipUpdate{update}})
	return fields{"zookie": written.GetWrittenAt().GetToken()}, err
}

func perform(given command) (any, error) {
	target, isClient := clients[given.Client]
	with := target.defaults
	if given.Options != nil {
		if err := json.Unmarshal(given.Options, &with); err != nil {
			log.Fatal(err)
		}
	}
	switch given.Call {
	case "resolve":
		addresses.Store(given.Args[0].(string)+".", texts(given.Args[1]))
	case "connect":
		connect := Connect
		if with.HealthChecks {
			connect = ConnectWithHealthChecks
		}
		connection, err := connect(strings.ReplaceAll(strings.Join(texts(with.Endpoints), ","), "http://", ""), with.Key, with.Store, nil)
		clients[given.Client] = client{connection, with}
		return nil, err
	case "close":
		if isClient {
			return nil, target.connection.Close()
		}
		iterators[given.Client].cancel()
	case "next":
		return iterators[given.Client].next(int(given.Args[0].(float64)))
	case "watch":
		iterators[given.As] = watch(target.connection, with)
	case "check", "lookup_resources", "grant", "revoke":
		return ask(target.connection, given, with)
	default:
		log.Fatalf("the driver has no call %s", given.Call)
	}
	return nil, nil
}

func main() {
	useOwnNameServer()
	for commands, answers := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var given command
		if err := commands.Decode(&given); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := perform(given)
		answer := fields{"result": result}
		if err != nil {
			errorType := "Refused"
			if slices.Contains(transient, status.Code(err)) {
				errorType = "Unavailable"
			}
			answer = fields{"error": fields{"type": errorType, "code": code.Code(status.Code(err)).String(), "message": err.Error()}}
		}
		if err := answers.Encode(answer); err != nil {
			log.Fatal(err)
		}
	}
}
