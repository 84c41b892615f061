"""Tests OpenFGA's official Python client against a live cluster: the calls of the client's own example, and the
behaviour that applications rely on.

Environment: QUORATE_GATEWAY (the address of a node's JSON gateway), QUORATE_KEY. With FGA_CLIENT_ID, FGA_CLIENT_SECRET,
FGA_API_TOKEN_ISSUER and FGA_API_AUDIENCE, it gets tokens by these instead.
"""

import os
import sys
import traceback

from openfga_sdk import (
    ClientConfiguration,
    Condition,
    ConditionParamTypeRef,
    CreateStoreRequest,
    FgaObject,
    Metadata,
    ObjectRelation,
    ReadRequestTupleKey,
    RelationMetadata,
    RelationReference,
    RelationshipCondition,
    TypeDefinition,
    Userset,
    Usersets,
    UserTypeFilter,
    WriteAuthorizationModelRequest,
)
from openfga_sdk.client.models import (
    ClientAssertion,
    ClientBatchCheckItem,
    ClientBatchCheckRequest,
    ClientCheckRequest,
    ClientExpandRequest,
    ClientListObjectsRequest,
    ClientListRelationsRequest,
    ClientReadChangesRequest,
    ClientTuple,
    ClientWriteRequest,
)
from openfga_sdk.client.models.list_users_request import ClientListUsersRequest
from openfga_sdk.credentials import CredentialConfiguration, Credentials
from openfga_sdk.exceptions import NotFoundException, UnauthorizedException, ValidationException
from openfga_sdk.sync import OpenFgaClient

DOCUMENT = "document:0192ab2a-d83f-756d-9397-c5ed9f3cb69a"
THIS = Userset(this={})
MODEL = WriteAuthorizationModelRequest(
    schema_version="1.1",
    type_definitions=[
        TypeDefinition(type="user"),
        TypeDefinition(
            type="document",
            relations={
                "writer": THIS,
                "viewer": Userset(
                    union=Usersets(
                        child=[THIS, Userset(computed_userset=ObjectRelation(object="", relation="writer"))]
                    )
                ),
            },
            metadata=Metadata(
                relations={
                    "writer": RelationMetadata(
                        directly_related_user_types=[
                            RelationReference(type="user"),
                            RelationReference(type="user", condition="few_views"),
                        ]
                    ),
                    "viewer": RelationMetadata(directly_related_user_types=[RelationReference(type="user")]),
                }
            ),
        ),
    ],
    conditions={
        "few_views": Condition(
            name="few_views",
            expression="views < 200",
            parameters={"views": ConditionParamTypeRef(type_name="TYPE_NAME_INT")},
        )
    },
)


def client(key: str | None = None) -> OpenFgaClient:
    if key is None and "FGA_CLIENT_ID" in os.environ:
        configuration = CredentialConfiguration(
            client_id=os.environ["FGA_CLIENT_ID"],
            client_secret=os.environ["FGA_CLIENT_SECRET"],
            api_issuer=os.environ["FGA_API_TOKEN_ISSUER"],
            api_audience=os.environ["FGA_API_AUDIENCE"],
        )
        credentials = Credentials(method="client_credentials", configuration=configuration)
    else:
        configuration = CredentialConfiguration(api_token=key or os.environ["QUORATE_KEY"])
        credentials = Credentials(method="api_token", configuration=configuration)
    return OpenFgaClient(
        ClientConfiguration(api_url="http://" + os.environ["QUORATE_GATEWAY"], credentials=credentials)
    )


fga = client()


def tuple_of(user, relation, obj=DOCUMENT, condition=None):
    return ClientTuple(user=user, relation=relation, object=obj, condition=condition)


def allowed(user, relation, **more):
    return fga.check(ClientCheckRequest(user=user, relation=relation, object=DOCUMENT, **more)).allowed


def refusal(expected, call):
    try:
        call()
    except expected as error:
        return error
    raise AssertionError("it was not refused")


def test_a_store_has_models():
    created = fga.create_store(CreateStoreRequest(name="Test Store"))
    fga.set_store_id(created.id)
    assert fga.get_store().name == "Test Store"
    assert created.id in [store.id for store in fga.list_stores().stores]
    assert fga.read_authorization_models().authorization_models == []
    first = fga.write_authorization_model(MODEL).authorization_model_id
    latest = fga.write_authorization_model(MODEL).authorization_model_id
    read = fga.read_latest_authorization_model().authorization_model
    assert (read.id, read.schema_version) == (latest, "1.1") and first != latest
    assert read.conditions["few_views"].expression == "views < 200"
    fga.set_authorization_model_id(latest)


def test_written_tuples_are_readable_at_once():
    few = RelationshipCondition(name="few_views", context={})
    fga.write(ClientWriteRequest(writes=[tuple_of("user:anne", "writer", condition=few), tuple_of("user:bob", "viewer")]))
    read = fga.read(ReadRequestTupleKey(user="user:anne", object="document:"))
    assert [(item.key.relation, item.key.condition.name) for item in read.tuples] == [("writer", "few_views")]
    changes = fga.read_changes(ClientReadChangesRequest(type="document"))
    assert [change.tuple_key.user for change in changes.changes] == ["user:anne", "user:bob"]
    after = fga.read_changes(ClientReadChangesRequest(type="document"), {"continuation_token": changes.continuation_token})
    assert after.changes == [] and after.continuation_token
    again = refusal(ValidationException, lambda: fga.write_tuples([tuple_of("user:bob", "viewer")]))
    assert "already exists" in str(again), again


def test_checks_and_batch_checks_decide_correctly():
    assert allowed("user:bob", "viewer") and not allowed("user:bob", "writer")
    assert allowed("user:anne", "viewer", context={"views": 100})
    assert not allowed("user:anne", "viewer", context={"views": 300})
    assert allowed("user:carl", "viewer", contextual_tuples=[tuple_of("user:carl", "writer")])
    refusal(ValidationException, lambda: allowed("user:anne", "viewer"))
    items = [
        ClientBatchCheckItem(user=user, relation="viewer", object=DOCUMENT, context={"views": 1}, correlation_id=user[5:])
        for user in ("user:anne", "user:bob", "user:carl")
    ]
    results = fga.batch_check(ClientBatchCheckRequest(checks=items)).result
    assert {result.correlation_id: result.allowed for result in results} == {"anne": True, "bob": True, "carl": False}


def test_lists_are_whole():
    context = {"views": 100}
    request = ClientListObjectsRequest(user="user:anne", relation="viewer", type="document", context=context)
    assert fga.list_objects(request).objects == [DOCUMENT]
    assert [item.object for item in fga.streamed_list_objects(request)] == [DOCUMENT]
    relations = ClientListRelationsRequest(
        user="user:anne", relations=["viewer", "writer"], object=DOCUMENT, context=context
    )
    assert sorted(fga.list_relations(relations)) == ["viewer", "writer"]
    kind, name = DOCUMENT.split(":")
    users = fga.list_users(
        ClientListUsersRequest(
            object=FgaObject(type=kind, id=name),
            relation="viewer",
            user_filters=[UserTypeFilter(type="user")],
            context=context,
        )
    )
    assert sorted(user.object.id for user in users.users) == ["anne", "bob"]
    tree = fga.expand(ClientExpandRequest(relation="viewer", object=DOCUMENT)).tree
    assert tree.root.union.nodes[1].leaf.computed.userset == f"{DOCUMENT}#writer"


def test_assertions_are_kept():
    fga.write_assertions([ClientAssertion(user="user:bob", relation="viewer", object=DOCUMENT, expectation=True)])
    kept = fga.read_assertions().assertions
    assert [(item.tuple_key.user, item.expectation) for item in kept] == [("user:bob", True)]


def test_a_wrong_key_and_a_deleted_store_raise_openfga_errors():
    stranger = client("wrong")
    refusal(UnauthorizedException, stranger.list_stores)
    fga.delete_store()
    refusal(NotFoundException, fga.get_store)


def main():
    tests = [(name, test) for name, test in globals().items() if name.startswith("test_")]
    failed = 0
    for name, test in tests:  # In the order of the file: they build on one another.
        try:
            test()
            print(f"openfga: {name.removeprefix('test_').replace('_', ' ')} ... ok", flush=True)
        except Exception:
            failed += 1
            print(f"openfga: {name.removeprefix('test_').replace('_', ' ')} ... FAILED", flush=True)
            traceback.print_exc()
    fga.close()
    print(f"openfga: {len(tests) - failed} passed, {failed} failed", flush=True)
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
