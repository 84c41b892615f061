"""Sends a query to one server (SpiceDB or Quorate) and normalizes the answer for comparison: sorts
sets, drops tokens, and reduces an error to its code and reason. This module does not judge answers.
"""

import json

from authzed.api.v1 import (
    CheckBulkPermissionsRequest,
    CheckBulkPermissionsRequestItem,
    CheckPermissionRequest,
    CheckPermissionResponse,
    ComputablePermissionsRequest,
    Consistency,
    DeleteRelationshipsRequest,
    DependentRelationsRequest,
    DiffSchemaRequest,
    ExpandPermissionTreeRequest,
    LookupResourcesRequest,
    LookupSubjectsRequest,
    ObjectReference,
    Precondition,
    ReadRelationshipsRequest,
    ReflectSchemaRequest,
    Relationship,
    RelationshipFilter,
    RelationshipUpdate,
    SubjectFilter,
    SubjectReference,
    WriteRelationshipsRequest,
    WriteSchemaRequest,
)
from authzed.api.v1.core_pb2 import AlgebraicSubjectSet
from authzed.api.v1.experimental_service_pb2 import (
    ExperimentalCountRelationshipsRequest,
    ExperimentalRegisterRelationshipCounterRequest,
    ExperimentalUnregisterRelationshipCounterRequest,
)
from authzed.api.v1.permission_service_pb2 import (
    DeleteRelationshipsResponse,
    ExportBulkRelationshipsRequest,
    ImportBulkRelationshipsRequest,
    LookupPermissionship,
)
from authzed.api.v1.schema_service_pb2 import ReflectionSchemaFilter
from google.protobuf.json_format import MessageToDict
from google.protobuf.struct_pb2 import Struct
from google.rpc import code_pb2

from answer import Refused
from case import parts, relationship_text

from .servers import reason_of

LATEST = Consistency(fully_consistent=True)
MOST_PAGES = 200


def ask(side, query):
    """The answer in its comparable form."""
    try:
        return KINDS[query["ask"]](side, query)
    except Refused as refusal:
        return refusal.answer()


def _permissions(side, method, request):
    return side.call("PermissionsService", method, request)


def _schema(side, method, request):
    return side.call("SchemaService", method, request)


def _object(text):
    kind, _, name = text.partition(":")
    return ObjectReference(object_type=kind, object_id=name)


def _subject(text):
    name, _, relation = text.partition("#")
    return SubjectReference(object=_object(name), optional_relation=relation)


def _context(values):
    if not values:
        return None
    context = Struct()
    context.update(values)
    return context


def _relationship(text):
    found = parts(text)
    subject = found["subject"] + (f"#{found['subject_relation']}" if found["subject_relation"] else "")
    made = Relationship(resource=_object(found["resource"]), relation=found["relation"], subject=_subject(subject))
    if found["caveat"]:
        made.optional_caveat.caveat_name = found["caveat"]
        if found["context"]:
            made.optional_caveat.context.update(json.loads(found["context"]))
    if found["expires"]:
        made.optional_expires_at.FromJsonString(found["expires"])
    return made


def _relationship_text(made):
    resource, subject = made.resource, made.subject
    relation = f"#{subject.optional_relation}" if subject.optional_relation else ""
    expires = made.optional_expires_at.ToJsonString() if made.HasField("optional_expires_at") else ""
    assert made.HasField("optional_caveat") == made.optional_caveat.HasField("context"), f"a caveat has a context: {made}"
    return relationship_text(
        f"{resource.object_type}:{resource.object_id}",
        made.relation,
        f"{subject.object.object_type}:{subject.object.object_id}{relation}",
        made.optional_caveat.caveat_name,
        MessageToDict(made.optional_caveat.context),
        expires,
    )


def _filter(chosen):
    made = RelationshipFilter(
        resource_type=chosen.get("kind", ""),
        optional_resource_id=chosen.get("id", ""),
        optional_resource_id_prefix=chosen.get("prefix", ""),
        optional_relation=chosen.get("relation", ""),
    )
    if "subject_kind" in chosen:
        made.optional_subject_filter.CopyFrom(
            SubjectFilter(subject_type=chosen["subject_kind"], optional_subject_id=chosen.get("subject_id", ""))
        )
        if "subject_relation" in chosen:
            made.optional_subject_filter.optional_relation.relation = chosen["subject_relation"]
    return made


def _preconditions(query):
    operations = {"match": Precondition.OPERATION_MUST_MATCH, "no_match": Precondition.OPERATION_MUST_NOT_MATCH}
    chosen = query.get("preconditions", [])
    return [Precondition(operation=operations[operation], filter=_filter(f)) for operation, f in chosen]


def _permissionship(answer):
    name = CheckPermissionResponse.Permissionship.Name(answer.permissionship).removeprefix("PERMISSIONSHIP_")
    return [name, sorted(set(answer.partial_caveat_info.missing_required_context))]


def _looked_up(answer):
    name = LookupPermissionship.Name(answer.permissionship).removeprefix("LOOKUP_PERMISSIONSHIP_")
    return [name, sorted(set(answer.partial_caveat_info.missing_required_context))]


def _ask_schema(side, query):
    _schema(side, "WriteSchema", WriteSchemaRequest(schema=query["schema"]))
    return "written"


def _ask_check(side, query):
    request = CheckPermissionRequest(
        consistency=LATEST,
        resource=_object(query["resource"]),
        permission=query["permission"],
        subject=_subject(query["subject"]),
        context=_context(query["context"]),
    )
    return _permissionship(_permissions(side, "CheckPermission", request))


def _ask_bulk(side, query):
    items = [
        CheckBulkPermissionsRequestItem(
            resource=_object(item["resource"]),
            permission=item["permission"],
            subject=_subject(item["subject"]),
            context=_context(item["context"]),
        )
        for item in query["items"]
    ]
    request = CheckBulkPermissionsRequest(consistency=LATEST, items=items)
    return [_pair(pair) for pair in _permissions(side, "CheckBulkPermissions", request).pairs]


def _pair(pair):
    if pair.WhichOneof("response") == "item":
        return _permissionship(pair.item)
    return {
        "refused": code_pb2.Code.Name(pair.error.code),
        "reason": reason_of(pair.error.details),
        "message": pair.error.message,
    }


def _ask_expand(side, query):
    request = ExpandPermissionTreeRequest(
        consistency=LATEST, resource=_object(query["resource"]), permission=query["permission"]
    )
    return _tree(_permissions(side, "ExpandPermissionTree", request).tree_root)


def _tree(node):
    expanded = node.expanded_object
    where = f"{expanded.object_type}:{expanded.object_id}#{node.expanded_relation}"
    if node.WhichOneof("tree_type") == "leaf":
        subjects = (MessageToDict(subject) for subject in node.leaf.subjects)
        return {"leaf": where, "subjects": sorted(json.dumps(subject, sort_keys=True) for subject in subjects)}
    operation = AlgebraicSubjectSet.Operation.Name(node.intermediate.operation).removeprefix("OPERATION_")
    children = [_tree(child) for child in node.intermediate.children]
    if operation != "EXCLUSION":
        children.sort(key=lambda child: json.dumps(child, sort_keys=True))
    return {operation: where, "children": children}


def _ask_lookup_resources(side, query):
    request = LookupResourcesRequest(
        consistency=LATEST,
        resource_object_type=query["kind"],
        permission=query["permission"],
        subject=_subject(query["subject"]),
        context=_context(query["context"]),
        optional_limit=query["page"],
    )
    found = {}
    for answer in _pages(side, "LookupResources", request, query["page"]):
        found.setdefault(answer.resource_object_id, []).append(_looked_up(answer))
    return {name: _strongest(answers) for name, answers in sorted(found.items())}


def _strongest(answers):
    """A stream may give a resource again when it finds more about it."""
    definite = [answer for answer in answers if answer[0] == "HAS_PERMISSION"]
    if definite:
        return definite[0]
    return [answers[0][0], sorted({name for _, missing in answers for name in missing})]


def _pages(side, method, request, size):
    for _ in range(MOST_PAGES):
        answers = _permissions(side, method, request)
        yield from answers
        if not size or len(answers) < size:
            return
        request.optional_cursor.CopyFrom(answers[-1].after_result_cursor)
    raise Refused("PAGES", "the pages come to no end", "")


def _ask_lookup_subjects(side, query):
    wildcards = LookupSubjectsRequest.WILDCARD_OPTION_INCLUDE_WILDCARDS
    if not query["wildcards"]:
        wildcards = LookupSubjectsRequest.WILDCARD_OPTION_EXCLUDE_WILDCARDS
    request = LookupSubjectsRequest(
        consistency=LATEST,
        resource=_object(query["resource"]),
        permission=query["permission"],
        subject_object_type=query["subject_kind"],
        optional_subject_relation=query["subject_relation"],
        context=_context(query["context"]),
        wildcard_option=wildcards,
    )
    found = {}
    for answer in _permissions(side, "LookupSubjects", request):
        excluded = sorted([subject.subject_object_id, *_looked_up(subject)] for subject in answer.excluded_subjects)
        found.setdefault(answer.subject.subject_object_id, []).append([*_looked_up(answer.subject), excluded])
    # A stream may find a subject again; differently would be a contradiction, which stays to be seen.
    return {name: answers[0] if answers == answers[:1] * len(answers) else answers for name, answers in sorted(found.items())}


def _ask_read(side, query):
    request = ReadRelationshipsRequest(
        consistency=LATEST, relationship_filter=_filter(query["filter"]), optional_limit=query["page"]
    )
    answers = _pages(side, "ReadRelationships", request, query["page"])
    return sorted(_relationship_text(answer.relationship) for answer in answers)


def _ask_export(side, query):
    chosen = _filter(query["filter"]) if query["filter"] else None
    request = ExportBulkRelationshipsRequest(consistency=LATEST, optional_relationship_filter=chosen)
    answers = _permissions(side, "ExportBulkRelationships", request)
    return sorted(_relationship_text(made) for answer in answers for made in answer.relationships)


def _ask_import(side, query):
    request = ImportBulkRelationshipsRequest(relationships=[_relationship(text) for text in query["relationships"]])
    return _permissions(side, "ImportBulkRelationships", [request]).num_loaded


def _ask_count(side, query):
    """Registers a counter, reads it, and removes it."""

    def call(method, request):
        return side.call("ExperimentalService", f"Experimental{method}", request)

    register = ExperimentalRegisterRelationshipCounterRequest(name="all", relationship_filter=_filter(query["filter"]))
    call("RegisterRelationshipCounter", register)
    counted = call("CountRelationships", ExperimentalCountRelationshipsRequest(name="all"))
    call("UnregisterRelationshipCounter", ExperimentalUnregisterRelationshipCounterRequest(name="all"))
    return counted.read_counter_value.relationship_count


def _ask_write(side, query):
    operations = RelationshipUpdate.Operation
    updates = [
        RelationshipUpdate(operation=operations.Value(f"OPERATION_{name.upper()}"), relationship=_relationship(text))
        for name, text in query["updates"]
    ]
    request = WriteRelationshipsRequest(updates=updates, optional_preconditions=_preconditions(query))
    _permissions(side, "WriteRelationships", request)
    return "written"


def _ask_delete(side, query):
    request = DeleteRelationshipsRequest(
        relationship_filter=_filter(query["filter"]),
        optional_limit=query["limit"],
        optional_allow_partial_deletions=query.get("partial", False),
        optional_preconditions=_preconditions(query),
    )
    answer = _permissions(side, "DeleteRelationships", request)
    return [DeleteRelationshipsResponse.DeletionProgress.Name(answer.deletion_progress), answer.relationships_deleted_count]


def _sorted_messages(messages):
    return sorted(json.dumps(_in_order(MessageToDict(message)), sort_keys=True) for message in messages)


def _in_order(value):
    """Lists in a described schema have no order."""
    if isinstance(value, dict):
        return {name: _in_order(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return sorted((_in_order(inner) for inner in value), key=lambda inner: json.dumps(inner, sort_keys=True))
    return value


def _ask_reflect(side, query):
    names = {"definition": "definition", "relation": "relation", "permission": "permission", "caveat": "caveat"}
    filters = [
        ReflectionSchemaFilter(**{f"optional_{names[key]}_name_filter": value for key, value in chosen.items()})
        for chosen in query["filters"]
    ]
    answer = _schema(side, "ReflectSchema", ReflectSchemaRequest(consistency=LATEST, optional_filters=filters))
    return [_sorted_messages(answer.definitions), _sorted_messages(answer.caveats)]


def _ask_diff(side, query):
    request = DiffSchemaRequest(consistency=LATEST, comparison_schema=query["schema"])
    return _sorted_messages(_schema(side, "DiffSchema", request).diffs)


def _ask_computable(side, query):
    request = ComputablePermissionsRequest(
        consistency=LATEST,
        definition_name=query["kind"],
        relation_name=query["relation"],
        optional_definition_name_filter=query["filter"],
    )
    return _sorted_messages(_schema(side, "ComputablePermissions", request).permissions)


def _ask_dependent(side, query):
    request = DependentRelationsRequest(
        consistency=LATEST, definition_name=query["kind"], permission_name=query["permission"]
    )
    return _sorted_messages(_schema(side, "DependentRelations", request).relations)


KINDS = {
    "schema": _ask_schema,
    "schema_change": _ask_schema,
    "check": _ask_check,
    "bulk": _ask_bulk,
    "expand": _ask_expand,
    "lookup_resources": _ask_lookup_resources,
    "lookup_subjects": _ask_lookup_subjects,
    "read": _ask_read,
    "export": _ask_export,
    "import": _ask_import,
    "count": _ask_count,
    "write": _ask_write,
    "delete": _ask_delete,
    "reflect": _ask_reflect,
    "diff": _ask_diff,
    "computable": _ask_computable,
    "dependent": _ask_dependent,
}
