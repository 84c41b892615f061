# Generates a Go client for quorate.v1 into gen/quorate/v1 of your module; see docs/develop/generated-clients.md.
# The messages of authzed.api.v1 come from SpiceDB's official client, since a second copy would conflict with it.
version: v2
managed:
  enabled: true
  override:
    - path: authzed/api/v1
      file_option: go_package
      value: github.com/authzed/authzed-go/proto/authzed/api/v1
    - path: google/rpc
      file_option: go_package
      value: google.golang.org/genproto/googleapis/rpc/status
plugins:
  - local: protoc-gen-go
    out: gen
    opt: paths=source_relative
  - local: protoc-gen-go-grpc
    out: gen
    opt: paths=source_relative
