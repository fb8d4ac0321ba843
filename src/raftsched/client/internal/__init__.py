"""The internal interface of the clients: what tasks, flows and adapters need beyond the public methods.

| Wrapper | Around | Gives |
|---|---|---|
| `client_rpc.ClientRpc` | a Client, or one of its mixins | calls with protobuf messages |
| `blocking_rpc.BlockingRpc` | a SyncClient | the Client inside it |
| `app_rpc.AppRpc` | an App, or another `Connected` | the Client of its tasks |
| `WorkerInternals`, in `worker/internals.py` | an App | its handlers, its hooks and a framework's settings |

A wrapper has no state, so create it where you need it: `ClientRpc(client).call(method, request)`. No other code uses
the private names of these classes, which tests/unit/test_house.py checks. Any release may change this interface.
"""
