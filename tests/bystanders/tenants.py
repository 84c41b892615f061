"""The disturber whose many tenants each have a schema that takes megabytes when it is compiled."""

import itertools
from functools import partial

import messages
from authzed.api import v1
from authzed.api.v1.schema_service_pb2_grpc import SchemaServiceStub
from bystanders import expect
from deployment import OWN
from disturbance import Disturbance
from harness import KEY
from harness.http2 import short_field

TENANTS, THREADS = 200, 2
SCHEMA = r"""caveat staff(email string) { email.matches("^[\\p{L}0-9._-]{1,64}@TENANT[.]example$") }
definition user {}
definition doc {
    relation viewer: user with staff
    permission view = viewer
}"""


def costly_schemas(disturbance: Disturbance) -> None:
    """Creates the tenants, and then checks in each in turn. No check may fail."""
    deployment, demands = disturbance.deployment, disturbance.demands
    client, tally = deployment.at_node(OWN), disturbance.tally("check of a tenant")
    stores = [f"tenant{number}" for number in range(TENANTS)]
    grant = messages.viewer("doc:a", "zoe")
    grant.optional_caveat.caveat_name = "staff"

    def check(store: str) -> None:
        request = messages.check("doc:a", "zoe", messages.CONSISTENT)
        request.context.update({"email": f"zoë@{store}.example"})
        response = client.permissions.CheckPermission(request, metadata=deployment.metadata(store), timeout=demands.patience)
        expect("the permissionship", response.permissionship, messages.ALLOWED)

    def keep_checking(first: int) -> None:
        for store in itertools.cycle(stores[first::THREADS]):
            if disturbance.is_over.is_set():
                return
            tally.attempt(partial(check, store), demands)

    create_store = client.channel.unary_unary("/quorate.v1.StoreService/CreateStore")
    for store in stores:
        create_store(short_field(1, store.encode()), metadata=[("authorization", f"Bearer {KEY}")], timeout=60)
        options = {"metadata": deployment.metadata(store), "timeout": 60}
        SchemaServiceStub(client.channel).WriteSchema(v1.WriteSchemaRequest(schema=SCHEMA.replace("TENANT", store)), **options)
        client.permissions.WriteRelationships(messages.write(grant), **options)
        tally.attempt(partial(check, store), demands)
    for first in range(THREADS):
        disturbance.in_background(partial(keep_checking, first))
