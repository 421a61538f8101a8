"""A gRPC server at the address that is its argument. `Echo` returns its message, and `Repeat` does so 100 times."""

import itertools
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc

if __name__ == "__main__":
    methods = {
        "Echo": grpc.unary_unary_rpc_method_handler(lambda message, _: message),
        "Repeat": grpc.unary_stream_rpc_method_handler(
            lambda message, _: itertools.repeat(message, 100)
        ),
    }
    handlers = [grpc.method_handlers_generic_handler("bench.Bench", methods)]
    server = grpc.server(ThreadPoolExecutor(4), handlers)
    server.add_insecure_port(sys.argv[1])
    server.start()
    server.wait_for_termination()
