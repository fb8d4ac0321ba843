"""A node that answers over a real connection with what a test has it say."""

from concurrent.futures import ThreadPoolExecutor

import grpc

from raftsched.v1 import cluster_pb2_grpc


class FakeNode(cluster_pb2_grpc.ClusterServiceServicer):
    """Serves from here on, until `stop`: what its methods need has to be there before."""

    def __init__(self) -> None:
        self._server = grpc.server(ThreadPoolExecutor(2))
        cluster_pb2_grpc.add_ClusterServiceServicer_to_server(self, self._server)
        self.port = self._server.add_insecure_port("127.0.0.1:0")
        self.address = f"127.0.0.1:{self.port}"
        self._server.start()

    def stop(self) -> None:
        self._server.stop(None).wait()
