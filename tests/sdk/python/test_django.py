"""Filters in Django's kinds of queries. tests/filters has the types of columns, in all databases."""

import asyncio
import pickle
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import django
import pytest
from django.apps import AppConfig
from django.conf import settings
from django.db import connection, models, transaction
from django.db.models.query import ModelIterable
from quorate_client import AsyncClient, Client, InvalidRequest, Resource, touch
from quorate_client.django import assert_filter_matches_checks, permitted

# Only the models of an installed application have reverse relations.
APPLICATION = AppConfig("notes", sys.modules[__name__])
DATABASE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(INSTALLED_APPS=[APPLICATION], DATABASES={"default": DATABASE}, USE_TZ=True)
django.setup()


class Model(models.Model):
    objects: Any

    class Meta:
        abstract = True
        app_label = "notes"


class Org(Model):
    id: Any = models.UUIDField(primary_key=True, default=uuid.uuid4)


class Note(Model):
    __quorate__ = Resource("note", columns={"org": "org", "owner": "author"})
    org: Any = models.ForeignKey(Org, models.CASCADE, null=True)
    author: Any = models.TextField(db_column="written by")
    reply_to: Any = models.ForeignKey("self", models.CASCADE, null=True)


class Comment(Note):
    __quorate__ = Resource("comment")

    class Meta:
        proxy, app_label = True, "notes"


class PinnedNote(Note):
    __quorate__ = Resource("note", id="id")

    class Meta:
        app_label = "notes"


class Shouting(models.TextField):
    def get_prep_value(self, value: Any) -> Any:
        return value.upper()


class Loud(Model):
    __quorate__ = Resource("note", columns={"owner": "author"})
    author = Shouting()


class Paper(Model):
    __quorate__ = Resource("note")


class Memo(Paper):
    class Meta:
        proxy, app_label = True, "notes"


class Contract(Paper):
    __quorate__ = Resource("contract")

    class Meta:
        app_label = "notes"


class Ticket(Model):
    __quorate__ = Resource("note", id="id")


class NumberedTicket(Ticket):
    number: Any = models.IntegerField(primary_key=True)

    class Meta:
        app_label = "notes"


class Drafts(models.Manager):  # type: ignore[type-arg]
    def get_queryset(self) -> Any:
        return super().get_queryset().filter(is_draft=True)


class Letter(Model):
    __quorate__, objects = Resource("note"), models.QuerySet.as_manager()
    is_draft: Any = models.BooleanField()


class Draft(Letter):
    __quorate__, objects = Resource("draft"), Drafts()

    class Meta:
        proxy, app_label = True, "notes"


class Signature(Model):
    contract: Any = models.ForeignKey(Contract, models.CASCADE)


class AsContracts(ModelIterable):  # type: ignore[type-arg]
    def __iter__(self) -> Any:
        return (getattr(it, "contract", it) for it in super().__iter__())


class AlwaysSpecific(models.Manager):  # type: ignore[type-arg]
    def get_queryset(self) -> Any:
        queryset: Any = super().get_queryset()
        queryset._iterable_class = AsContracts
        return queryset


class SpecificOnRequest(models.QuerySet):  # type: ignore[type-arg]
    def specific(self) -> Any:
        self._iterable_class = AsContracts
        return self


class SpecificManager(models.Manager):  # type: ignore[type-arg]
    def specific(self) -> Any:
        queryset: Any = self.get_queryset()
        queryset._iterable_class = AsContracts
        return queryset


class DecoratedManager(models.Manager):  # type: ignore[type-arg]
    specific = transaction.atomic(SpecificManager.specific)


class SpecificInLoops(models.QuerySet):  # type: ignore[type-arg]
    def __iter__(self) -> Any:
        return (getattr(it, "contract", it) for it in super().__iter__())


class NeedsTenant(models.Manager):  # type: ignore[type-arg]
    def get_queryset(self) -> Any:
        raise LookupError("no tenant")


@pytest.fixture(autouse=True)
def notes(client: Client) -> Iterator[None]:
    """Ann may view 1 and 2. Bob may view 2, 3 and 4. Each note replies to the one before."""
    with connection.schema_editor() as editor:
        editor.create_model(Org)
        editor.create_model(Note)
    acme = Org.objects.create()
    client.write([touch(("org", acme.pk), "member", "user:ann"), touch("note:3", "banned", "user:ann")])
    for number, org, author in (1, None, "ann"), (2, acme, "bob"), (3, acme, "bob"), (4, None, "bob"):
        Note.objects.create(id=number, org=org, author=author, reply_to_id=number - 1 or None)
        client.grant(("note", number), "owner", ("user", author))
        if org:
            client.grant(("note", number), "org", ("org", org.pk))
    yield
    with connection.schema_editor() as editor:
        editor.delete_model(Note)
        editor.delete_model(Org)


def ids(query: Any) -> list[int]:
    return sorted(query.values_list("id", flat=True))


def test_filters_work_together_in_subqueries_and_through_joins(client: Client) -> None:
    ann, bob = (permitted(client, Note, "view", user) for user in ("user:ann", "user:bob"))
    assert ids(Note.objects.filter(ann)) == [1, 2] and ids(Note.objects.filter(ann, bob)) == [2]
    assert ids(Note.objects.filter(reply_to__in=Note.objects.filter(ann))) == [2, 3]
    assert ids(Note.objects.filter(ann, permitted(client, Note, "view", "user:ann", through="reply_to"))) == [2]
    assert Note.objects.filter(bob).update(author="cleo") == 3 and not ann.filter.incomplete


def test_a_filter_can_be_combined_grouped_and_pickled(client: Client) -> None:
    ann, bob = (permitted(client, Note, "view", user) for user in ("user:ann", "user:bob"))
    assert ids(Note.objects.filter(models.Q(ann) & models.Q(bob))) == ids(Note.objects.filter(ann & bob)) == [2]
    assert len({ann, bob}) == 2 and ids(Note.objects.filter(ann) & Note.objects.filter(bob)) == [2]
    assert Note.objects.aggregate(visible=models.Count("id", filter=models.Q(bob))) == {"visible": 3}
    counted = (
        Note.objects.filter(pickle.loads(pickle.dumps(ann))).values_list("author").annotate(models.Count("id")).order_by("author")
    )
    assert list(counted) == [("ann", 1), ("bob", 1)]


def test_a_filter_refuses_another_model_and_a_truth_test(client: Client) -> None:
    ann = permitted(client, Note, "view", "user:ann")
    for query, condition in (Org.objects, ann), (Note.objects, permitted(client, Note, "view", "user:ann", through="org")):
        with pytest.raises(InvalidRequest, match="through"):
            query.filter(condition)
    assert Org.objects.filter(models.Exists(Note.objects.filter(ann, org=models.OuterRef("pk")))).count() == 1
    with pytest.raises(TypeError, match="not with `and`"):
        Note.objects.filter(ann and models.Q(id__gt=0))


def test_a_filter_below_or_or_not_is_refused(client: Client) -> None:
    ann, parent = (permitted(client, Note, "view", "user:ann", through=path) for path in ("", "reply_to"))
    notes, by_bob = Note.objects, models.Q(author="bob")
    queries = [notes.filter(it) for it in (models.Q(ann) & models.Q(id=1) | by_bob, by_bob ^ models.Q(ann), ~ann, ann | parent)]
    queries += [notes.exclude(ann), notes.filter(ann) | notes.filter(by_bob), notes.filter(id__in=notes.exclude(ann))]
    queries += [notes.annotate(visible=ann).filter(it) for it in (models.Q(visible=False), models.Q(visible=True) | by_bob)]
    joined = models.FilteredRelation("reply_to", condition=models.Q(parent) | models.Q(reply_to__author="bob"))
    for query in *queries, notes.annotate(joined=joined).filter(joined__author="bob"):
        with pytest.raises(InvalidRequest, match="only by AND"):
            ids(query)
    with pytest.raises(InvalidRequest, match="only by AND"):
        notes.exclude(ann).update(author="eve")


def test_a_filtered_subquery_below_or_or_not_is_refused(client: Client) -> None:
    visible, by_bob = Note.objects.filter(permitted(client, Note, "view", "user:ann")), models.Q(author="bob")
    for condition in models.Q(id__in=visible), models.Q(models.Exists(visible.filter(id=models.OuterRef("id")))):
        for query in Note.objects.filter(condition | by_bob), Note.objects.exclude(condition):
            with pytest.raises(InvalidRequest, match="only by AND"):
                ids(query)
        assert ids(pickle.loads(pickle.dumps(Note.objects.filter(condition, by_bob | models.Q(id=4))))) == [2]


def test_an_or_that_cannot_reach_the_filter_is_accepted(client: Client) -> None:
    ann, either = permitted(client, Note, "view", "user:ann"), models.Q(author="x") | models.Q(author="bob")
    notes = Note.objects.filter(ann)
    for query in notes.filter(either), notes.exclude(author="ann"), notes.filter(id__in=Note.objects.filter(either)):
        assert ids(query) == [2]
    for related in notes.filter(either), notes.order_by("id")[:5]:
        org = Org.objects.prefetch_related(models.Prefetch("note_set", related, to_attr="visible")).get()
        assert [it.id for it in org.visible] == [2]


def test_an_or_of_filters_for_the_same_rows_is_accepted(client: Client) -> None:
    ann, bob = (permitted(client, Note, "view", user) for user in ("user:ann", "user:bob"))
    assert ids(Note.objects.filter(models.Q(ann) | models.Q(bob, id=4))) == [1, 2, 4]
    assert ids(Note.objects.filter(ann) | Note.objects.filter(bob, id=4)) == [1, 2, 4]


def test_a_filter_that_is_a_value_may_stand_anywhere(client: Client) -> None:
    ann, last = permitted(client, Note, "view", "user:ann"), models.Q(id=4)
    flagged = Note.objects.annotate(visible=ann)
    assert [it.id for it in flagged.filter(models.Q(id=1) | last) if it.visible] == [1]
    assert ids(flagged.filter(visible=True)) == [1, 2]
    masked = Note.objects.annotate(shown=models.Case(models.When(models.Q(ann), then="author")))
    assert ids(masked.filter(models.Q(shown="bob") | last)) == [2, 4]
    counted = Note.objects.values("author").annotate(visible=models.Count("id", filter=models.Q(ann)))
    assert counted.exclude(visible=0).count() == 2


def test_a_path_that_leads_to_no_row_selects_nothing(client: Client) -> None:
    client.set_attribute("user:ann", "staff", True)
    for path, expected in ("reply_to", [2, 3, 4]), ("reply_to__reply_to", [3, 4]):
        assert ids(Note.objects.filter(permitted(client, Note, "moderate", "user:ann", through=path))) == expected


def test_a_path_to_many_rows_shares_its_join(client: Client) -> None:
    ann, by_bob = permitted(client, Note, "view", "user:ann", through="note"), models.Q(note__author="bob")
    conditions: list[Any] = [[ann], [ann, by_bob], [by_bob, ann], [models.Q(ann) & by_bob]]
    for each in conditions:
        assert list(Org.objects.filter(*each).values_list("note__id", flat=True)) == [2]
    assert not Org.objects.filter(ann, note__id=3)


def test_an_annotation_does_not_hide_a_column(client: Client) -> None:
    ann, parent = (permitted(client, Note, "view", "user:ann", through=path) for path in ("", "reply_to"))
    hidden = Note.objects.values("id").annotate(author=models.Value("ann"), reply_to__author=models.Value("nobody"))
    assert ids(hidden.filter(ann)) == [1, 2] and ids(hidden.filter(parent)) == [2, 3]
    assert {row["author"] for row in hidden.filter(ann)} == {"ann"}


def test_a_base_model_lists_the_rows_of_its_subclasses_by_its_own_type(client: Client) -> None:
    with connection.schema_editor() as editor:
        for model in Paper, Contract, Signature, Letter:
            editor.create_model(model)
    for number in 1, 3:
        Signature.objects.create(id=number, contract=Contract.objects.create(id=number))
        Letter.objects.create(id=number, is_draft=True)
    Paper.objects.create(id=2)
    papers = Paper.objects.filter(permitted(client, Paper, "view", "user:ann")).order_by("id")
    assert [(type(it), it.id) for it in papers] == [(Paper, 1), (Paper, 2)]
    assert ids(Letter.objects.filter(permitted(client, Letter, "view", "user:ann"))) == [1]
    assert ids(Signature.objects.filter(permitted(client, Paper, "view", "user:ann", through="contract"))) == [1]


def test_a_filter_is_refused_for_a_subclass_of_another_type(client: Client) -> None:
    memos = permitted(client, Memo, "view", "user:ann")
    Memo.objects.filter(memos)
    for condition in memos, permitted(client, Paper, "view", "user:ann"):
        with pytest.raises(InvalidRequest, match="Contract declares another"):
            Contract.objects.filter(condition)
    with pytest.raises(InvalidRequest, match="Comment declares another"):
        Comment.objects.filter(permitted(client, Note, "view", "user:ann"))


@pytest.mark.parametrize(
    "manager", [AlwaysSpecific(), SpecificManager(), DecoratedManager(), SpecificOnRequest.as_manager(), SpecificInLoops.as_manager()]
)
def test_a_manager_that_returns_subclasses_is_refused(client: Client, monkeypatch: pytest.MonkeyPatch, manager: Any) -> None:
    manager.model, innocent = Paper, NeedsTenant()
    monkeypatch.setattr(Paper._meta, "managers", (*Paper._meta.managers, innocent))
    permitted(client, Paper, "view", "user:ann")
    monkeypatch.setattr(Paper._meta, "managers", (*Paper._meta.managers, manager))
    with pytest.raises(InvalidRequest, match="Contract declares another.*managers of Paper"):
        permitted(client, Paper, "view", "user:ann")
    monkeypatch.setattr(Contract, "__quorate__", Resource("note"))
    permitted(client, Paper, "view", "user:ann")


def test_a_model_that_turns_its_rows_into_proxies_is_refused(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    for model in Letter, Note, Paper:
        monkeypatch.setattr(model, "from_db", model.from_db)
    with pytest.raises(InvalidRequest, match="Draft declares another"):
        permitted(client, Letter, "view", "user:ann")
    # A proxy with all rows is only a view, and a child with a table of its own takes another query.
    for innocent in Note, Paper:
        permitted(client, innocent, "view", "user:ann")


def test_a_subclass_with_its_own_primary_key_must_keep_the_id(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    NumberedTicket.objects.filter(permitted(client, Ticket, "view", "user:ann"))
    for base_id, own_id in ("id", "number"), ("id", None), (None, "number"), (None, None):
        monkeypatch.setattr(Ticket, "__quorate__", Resource("note", id=base_id))
        monkeypatch.setattr(NumberedTicket, "__quorate__", Resource("note", id=own_id))
        tickets = permitted(client, Ticket, "view", "user:ann")
        with pytest.raises(InvalidRequest, match="NumberedTicket declares another"):
            NumberedTicket.objects.filter(tickets)


def test_an_async_client_makes_the_same_filter(async_quorate: AsyncClient) -> None:
    assert ids(Note.objects.filter(asyncio.run(permitted(async_quorate, Note, "view", "user:ann")))) == [1, 2]


def test_a_filter_has_its_contextual_relationships(client: Client) -> None:
    ban = [touch("note:1", "banned", "user:ann")]
    assert ids(Note.objects.filter(permitted(client, Note, "view", "user:ann", relationships=ban))) == [2]
    assert_filter_matches_checks(client, Note, "view", "user:ann", relationships=ban)


def test_the_assertion_finds_a_row_that_differs(client: Client) -> None:
    assert_filter_matches_checks(client, Note, "view", "user:ann")
    Note.objects.create(id=5, author="ann")
    with pytest.raises(AssertionError, match="note:5: the filter selects it"):
        assert_filter_matches_checks(client, Note, "view", "user:ann")


@pytest.mark.parametrize(("model", "complaint"), [(Loud, "could lose a ban"), (Org, "must declare")])
def test_a_model_that_is_not_described_is_refused(client: Client, model: Any, complaint: str) -> None:
    with pytest.raises(InvalidRequest, match=complaint):
        permitted(client, model, "view", "user:ann")
