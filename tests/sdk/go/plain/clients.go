// SpiceDB's and OpenFGA's clients for Go, without a connection file. tests/sdk/plain_clients.py has the arguments.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"github.com/authzed/authzed-go/v1"
	"github.com/google/uuid"
	. "github.com/openfga/go-sdk/client"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

var key, store, ca = os.Args[2], os.Args[3], x509.NewCertPool()

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// openfga returns a client with connections of its own.
func openfga(address string) *OpenFgaClient {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{RootCAs: ca}
	return must(NewSdkClient(&ClientConfiguration{ApiUrl: "https://" + address, StoreId: store,
		DefaultHeaders: map[string]string{"Authorization": "Bearer " + key}, HTTPClient: &http.Client{Transport: transport}}))
}

func grant(ctx context.Context, fga *OpenFgaClient) error {
	body := ClientWriteRequest{Writes: []ClientTupleKey{{User: "user:tom", Relation: "viewer", Object: "document:plan"}}}
	var options ClientWriteOptions
	options.Headers = map[string]string{"quorate-idempotency-key": uuid.NewString()}
	_, err := fga.Write(ctx).Body(body).Options(options).Execute()
	return err
}

func checker(api, address string) func() error {
	if api == "openfga" {
		fga := openfga(address)
		return func() error {
			_, err := fga.Check(context.Background()).Body(ClientCheckRequest{User: "user:ann", Relation: "viewer", Object: "document:plan"}).Execute()
			return err
		}
	}
	client := must(authzed.NewClient(address, grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(ca, ""))))
	return func() error {
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+key), 5*time.Second)
		defer cancel()
		_, err := client.CheckPermission(ctx, &v1.CheckPermissionRequest{
			Resource: &v1.ObjectReference{ObjectType: "document", ObjectId: "plan"}, Permission: "viewer",
			Subject: &v1.SubjectReference{Object: &v1.ObjectReference{ObjectType: "user", ObjectId: "ann"}},
		})
		return err
	}
}

func main() {
	ca.AppendCertsFromPEM(must(os.ReadFile(os.Args[1])))
	if os.Args[4] == "grant" {
		must(0, grant(context.Background(), openfga(os.Args[5])))
		return
	}
	for number, target := range os.Args[5:] {
		api, address, _ := strings.Cut(target, "@")
		check := checker(api, address)
		// The clients connect in order, so round robin gives each node its share.
		must(0, check())
		go func() {
			for ; ; time.Sleep(500 * time.Millisecond) {
				fmt.Println("client", number, check() == nil)
			}
		}()
	}
	select {}
}
