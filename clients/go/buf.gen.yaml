# Read by clients/generate. The stubs are committed, because Go builds a module from its sources alone.
version: v2
clean: true
managed:
  enabled: true
  override:
    - file_option: go_package
      value: raftsched/raftschedv1
inputs:
  - directory: ../../proto
    paths: [../../proto/raftsched/v1]
# go.mod pins both plugins. `go tool` would ignore the build flags in GOFLAGS, and compile their dependencies again.
plugins:
  - local: [go, run, google.golang.org/protobuf/cmd/protoc-gen-go]
    out: raftschedv1
    opt: module=raftsched/raftschedv1
  - local: [go, run, google.golang.org/grpc/cmd/protoc-gen-go-grpc]
    out: raftschedv1
    opt: module=raftsched/raftschedv1
