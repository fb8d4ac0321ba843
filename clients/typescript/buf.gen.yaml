# Read by clients/generate, and by every build of the package.
version: v2
clean: true
inputs:
  - directory: ../../proto
    paths: [../../proto/raftsched/v1]
plugins:
  - local: protoc-gen-es
    out: src/gen
    opt: [target=ts, import_extension=js]
