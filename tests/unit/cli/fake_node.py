"""A fake node: a real gRPC server whose responses each test defines in a subclass."""

from concurrent.futures import ThreadPoolExecutor

import grpc

from raftsched.v1 import cluster_pb2_grpc


class FakeNode(cluster_pb2_grpc.ClusterServiceServicer):
    """The constructor starts serving at once, so a subclass must set its attributes before calling it."""

    def __init__(self) -> None:
        self._server = grpc.server(ThreadPoolExecutor(2))
        cluster_pb2_grpc.add_ClusterServiceServicer_to_server(self, self._server)
        self.port = self._server.add_insecure_port("127.0.0.1:0")
        self.address = f"127.0.0.1:{self.port}"
        self._server.start()

    def stop(self) -> None:
        self._server.stop(None).wait()
