version: v2
lint:
  use:
    - STANDARD
  # The messages of the worker stream were released under their names.
  ignore_only:
    RPC_REQUEST_STANDARD_NAME:
      - raftsched/v1/worker.proto
    RPC_RESPONSE_STANDARD_NAME:
      - raftsched/v1/worker.proto
breaking:
  use:
    - FILE
