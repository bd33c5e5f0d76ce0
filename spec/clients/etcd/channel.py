"""A transport of compare.py: gRPC, with the messages of Debian's python3-etcd3. It has the interface of gateway.py."""
import queue
import threading

import grpc
from etcd3.etcdrpc import rpc_pb2
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from gateway import TIMEOUT_S


def add_file(pool, descriptor):
    """Copies a .proto file and its imports, and adds the two fields of etcd 3.4 that python3-etcd3 lacks."""
    for dependency in descriptor.dependencies:
        add_file(pool, dependency)
    file = descriptor_pb2.FileDescriptorProto.FromString(descriptor.serialized_pb)
    messages = {message.name: message for message in file.message_type}
    if "WatchRequest" in messages and "WatchProgressRequest" not in messages:
        file.message_type.add(name="WatchProgressRequest")
        messages["WatchCreateRequest"].field.add(name="watch_id", number=7, label="LABEL_OPTIONAL", type="TYPE_INT64")
        messages["WatchRequest"].field.add(name="progress_request", number=3, label="LABEL_OPTIONAL", oneof_index=0,
                                           type="TYPE_MESSAGE", type_name=".etcdserverpb.WatchProgressRequest")
    pool.Add(file)


class Channel:
    def __init__(self, address):
        self.channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
        self.pool = descriptor_pool.DescriptorPool()
        self.factory = message_factory.MessageFactory(self.pool)
        add_file(self.pool, rpc_pb2.DESCRIPTOR)

    def stub(self, kind, service, name):
        method = self.pool.FindServiceByName("etcdserverpb." + service).methods_by_name[name]
        request, response = map(self.factory.GetPrototype, (method.input_type, method.output_type))
        return kind(f"/etcdserverpb.{service}/{name}",
                    lambda fields: json_format.ParseDict(fields, request()).SerializeToString(),
                    lambda data: json_format.MessageToDict(response.FromString(data), preserving_proto_field_name=True))

    def call(self, method, request):
        """Returns the response or the error. A keepalive is a stream with one request."""
        stub = self.stub(self.channel.unary_unary, "Lease" if method.startswith("Lease") else "KV", method)
        try:
            return stub(request, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            return {"code": error.code().value[0], "message": error.details()}

    def watch(self, requests):
        """Sends the requests on one stream, and yields its responses. Closing the generator closes the stream."""
        stream = self.stub(self.channel.stream_stream, "Watch", "Watch")(iter(requests))
        responses = queue.SimpleQueue()

        def receive():  # in a thread, because gRPC has no timeout for a single response
            try:
                for response in stream:
                    responses.put(response)
            except grpc.RpcError as error:
                responses.put(error)

        threading.Thread(target=receive, daemon=True).start()
        try:
            while isinstance(response := responses.get(timeout=TIMEOUT_S), dict):
                yield response
            raise ConnectionError(response)
        except queue.Empty:
            raise TimeoutError from None
        finally:
            stream.cancel()
