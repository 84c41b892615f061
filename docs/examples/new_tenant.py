"""Creates a store for a new tenant, with a client that is generated for `quorate.v1`, and gives it a schema.

    pip install authzed grpcio-tools
    python -m grpc_tools.protoc -I proto --python_out=. --pyi_out=. --grpc_python_out=. proto/quorate/v1/*.proto
    PYTHONPATH=. python new_tenant.py acme

Environment: QUORATE_ENDPOINT, QUORATE_KEY. The defaults are those of `quorate dev`.
"""

import os
import sys

from authzed.api.v1 import WriteSchemaRequest
from authzed.api.v1.schema_service_pb2_grpc import SchemaServiceStub
from quorate.v1.store_pb2 import CreateStoreRequest
from quorate.v1.store_pb2_grpc import StoreServiceStub
from quorate_connection import call, connect

endpoints, key = os.environ.get("QUORATE_ENDPOINT", "127.0.0.1:50051"), os.environ.get("QUORATE_KEY", "quorate-dev")

store = call(StoreServiceStub(connect(endpoints, key)).CreateStore, CreateStoreRequest(name=sys.argv[1])).store
tenant = connect(endpoints, key, store.id)
call(SchemaServiceStub(tenant).WriteSchema, WriteSchemaRequest(schema="definition person {}"))
print(f"{store.name} has a schema")
