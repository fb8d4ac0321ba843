# Read by clients/generate, after Maven has fetched the two compilers.
version: v2
clean: true
# Managed mode gives each message a top-level class. The package stays raftsched.v1, without buf's prefix "com".
managed:
  enabled: true
  disable:
    - file_option: java_package
inputs:
  - directory: ../../proto
    paths: [../../proto/raftsched/v1]
plugins:
  - protoc_builtin: java
    protoc_path: target/tools/protoc.exe
    out: target/generated-sources/stubs
    strategy: all
  - local: target/tools/protoc-gen-grpc-java.exe
    out: target/generated-sources/stubs
