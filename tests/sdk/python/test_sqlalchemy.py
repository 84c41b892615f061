"""Filters in SQLAlchemy's kinds of queries. tests/filters has the types of columns, in all databases."""

import asyncio
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
import sqlalchemy as sa
from quorate_client import AsyncClient, Client, Column, InvalidRequest, Resource, touch
from quorate_client.sqlalchemy import assert_filter_matches_checks, permitted
from sqlalchemy.dialects import mysql, postgresql
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.ext.declarative import ConcreteBase
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, aliased, joinedload, mapped_column, relationship, selectinload

ORG = uuid.UUID("0b9e6d1c-7a3f-4c52-9d10-5e8f2a6b4c7d")


class Base(DeclarativeBase):
    pass


class Note(Base):
    __tablename__ = "notes"
    __quorate__ = Resource("note", columns={"org": "org_id", "owner": Column("author", lower=True)})
    id: Mapped[int] = mapped_column("note id", primary_key=True)
    org_id: Mapped[uuid.UUID | None]
    author: Mapped[str]
    reply_to: Mapped[int | None] = mapped_column(sa.ForeignKey("notes.note id"))
    replies: Mapped[list[Note]] = relationship()
    parent: Mapped[Note] = relationship(remote_side=id, viewonly=True)


class Org(Base):
    __tablename__ = "orgs"
    id: Mapped[uuid.UUID] = mapped_column(primary_key=True)
    notes: Mapped[list[Note]] = relationship(primaryjoin="foreign(Note.org_id) == Org.id")


class Paper(Base):
    __tablename__, __quorate__ = "papers", Resource("paper")
    __mapper_args__: Any = {"polymorphic_on": "kind", "polymorphic_identity": "paper"}  # noqa: RUF012 (SQLAlchemy's attribute)
    id: Mapped[int] = mapped_column(primary_key=True)
    kind: Mapped[str]
    folder_id: Mapped[int | None] = mapped_column(sa.ForeignKey("papers.id"))


class Memo(Paper):
    __quorate__, __mapper_args__ = Resource("note"), {"polymorphic_identity": "memo"}


class SignedMemo(Memo):
    __quorate__, __mapper_args__ = Resource("note", columns={"owner": "signer"}), {"polymorphic_identity": "signed"}
    signer: Mapped[str | None]


class FiledMemo(Memo):
    """Its id has another name, but the same value, so a filter for Memo fits."""

    __tablename__, __quorate__, __mapper_args__ = "filed", Resource("note", id="memo_id"), {"polymorphic_identity": "filed"}
    memo_id: Mapped[int] = mapped_column(sa.ForeignKey("papers.id"), primary_key=True)


class Deed(Paper):
    """Its id is the column of the base class's table."""

    __tablename__, __quorate__, __mapper_args__ = "deeds", Resource("note"), {"polymorphic_identity": "deed"}
    deed_id: Mapped[int] = mapped_column(sa.ForeignKey("papers.id"), primary_key=True)


class Lease(Paper):
    __tablename__, __quorate__, __mapper_args__ = "leases", Resource("note"), {"polymorphic_identity": "lease"}
    id: Mapped[int] = mapped_column(sa.ForeignKey("papers.id"), primary_key=True)
    rent: Mapped[int | None]


class Place(Base):
    __tablename__, __quorate__ = "places", Resource("paper")
    id: Mapped[int] = mapped_column(primary_key=True)


class Shop(Place):
    __tablename__, __quorate__ = "shops", Resource("note")
    id: Mapped[int] = mapped_column(sa.ForeignKey("places.id"), primary_key=True)


def add_notes(client: Client) -> list[Note]:
    """Ann may view 1 and 2. Bob may view 2, 3 and 4. Each note replies to the one before."""
    rows = [(1, None, "Ann"), (2, ORG, "bob"), (3, ORG, "bob"), (4, None, "BOB")]
    updates = [touch(("note", number), "owner", ("user", author.lower())) for number, _, author in rows]
    updates += [touch(("note", number), "org", ("org", org)) for number, org, _ in rows if org]
    client.write([*updates, touch(("org", ORG), "member", "user:ann"), touch("note:3", "banned", "user:ann")])
    return [Note(id=number, org_id=org, author=author, reply_to=number - 1 or None) for number, org, author in rows]


@pytest.fixture
def session(client: Client) -> Iterator[Session]:
    engine = sa.create_engine("sqlite://")
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        session.add_all(add_notes(client))
        yield session
    engine.dispose()


def test_two_filters_in_one_query_keep_their_own_values(client: Client, session: Session) -> None:
    ann, bob = (permitted(client, session, Note, "view", user) for user in ("user:ann", "user:bob"))
    assert session.scalars(sa.select(Note.id).where(ann, bob)).all() == [2]
    assert session.scalars(sa.intersect(sa.select(Note.id).where(ann), sa.select(Note.id).where(bob))).all() == [2]
    assert session.scalar(sa.select(sa.func.count()).select_from(Note).where(ann)) == 2
    assert not str(sa.select(Note).where(ann).compile(session.get_bind())).endswith("= 1")


def test_a_cached_statement_gets_the_values_of_each_filter(client: Client, session: Session) -> None:
    for user, expected in [("cleo", []), ("bob", [2, 3, 4]), ("dan", [])] * 2:
        query = sa.select(Note.id).where(permitted(client, session, Note, "view", ("user", user))).order_by(Note.id)
        assert query._generate_cache_key() is not None and session.scalars(query).all() == expected


def test_each_side_of_a_self_join_has_its_own_filter(client: Client, session: Session) -> None:
    for reply in aliased(Note), aliased(Note, sa.select(Note).subquery()):
        conditions = [permitted(client, session, side, "view", "user:ann") for side in (Note, reply)]
        query = sa.select(Note.id, reply.id).join(reply, reply.reply_to == Note.id).where(*conditions)
        assert [tuple(row) for row in session.execute(query)] == [(1, 2)]


def test_a_query_that_lacks_the_filters_table_fails(client: Client, session: Session) -> None:
    other = aliased(Note)
    for selected, filtered in (other, Note), (Note, other):
        with pytest.raises(sa.exc.OperationalError, match="no such column"):
            session.execute(sa.select(selected.id).where(permitted(client, session, filtered, "view", "user:ann")))
    replied_to = sa.exists().where(Note.id == other.reply_to, permitted(client, session, Note, "view", "user:ann"))
    assert session.scalars(sa.select(other.id).where(replied_to)).all() == [2, 3]


def test_a_filter_works_in_eager_loads_updates_and_deletions(client: Client, session: Session) -> None:
    ann = permitted(client, session, Note, "view", "user:ann")
    query = sa.select(Note).options(joinedload(Note.replies)).where(ann).order_by(Note.id).limit(3)
    assert [note.id for note in session.scalars(query).unique()] == [1, 2]
    session.execute(sa.update(Note).where(ann).values(reply_to=None))
    session.execute(sa.delete(Note).where(ann))
    assert session.scalars(sa.select(Note.id).where(Note.reply_to.is_not(None))).all() == [3, 4]


@pytest.mark.parametrize("load", [joinedload, selectinload, sa.orm.subqueryload, sa.orm.lazyload])
@pytest.mark.parametrize("is_in_relationship", [False, True])
def test_a_filter_in_a_loaders_criteria_is_refused(client: Client, session: Session, load: Any, is_in_relationship: bool) -> None:
    session.add(Org(id=ORG))
    session.commit()
    session.expunge_all()
    ann = permitted(client, session, Note, "view", "user:ann") & (Note.id > 0)
    options = [load(Org.notes.and_(ann))] if is_in_relationship else [load(Org.notes), sa.orm.with_loader_criteria(Note, ann)]
    with pytest.raises(InvalidRequest, match="query of their own"):
        list(session.scalars(sa.select(Org).options(*options)).unique().one().notes)
    assert session.scalars(sa.select(Note.id).where(Note.org_id.in_([ORG]), ann)).all() == [2]
    assert session.scalars(sa.select(Note.id).select_from(Org).join(Org.notes.and_(ann))).all() == [2]


def test_a_text_with_a_loose_or_is_refused_beside_a_filter(client: Client, session: Session) -> None:
    ann, ids = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id)
    loose: Any = sa.text("(author = 'x')\nor author = 'bob'")
    statements: list[Any] = [ids.where(ann, loose), ids.where(loose).where(ann), ids.where(sa.and_(ann, loose), Note.id > 0)]
    statements += [ids.where(ann, sa.literal_column("0 OR 1")), sa.select(ids.where(ann, loose).subquery())]
    statements += [sa.delete(Note).where(ann, loose), sa.update(Note).where(ann, loose).values(author="eve")]
    for statement in statements:
        with pytest.raises(InvalidRequest, match="bypass the filter"):
            session.execute(statement)
    with pytest.raises(InvalidRequest, match="bypass the filter"):
        session.query(Note).filter(ann).filter(loose).all()
    for safe in "(author = ')' OR (author = 'bob'))", "author = 'bob' AND author != 'a or b'":
        assert session.scalars(ids.where(ann, sa.text(safe))).all() == [2]


def test_a_loose_or_is_refused_at_every_level_above_a_filter(client: Client, session: Session) -> None:
    ann, ids = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id)
    session.add(Org(id=ORG))
    visible = ids.where(ann).cte()

    def statements(text: Any) -> list[Any]:
        of_orgs = ids.select_from(Org)
        return [
            ids.where(Note.id.in_(ids.where(ann)), text),
            ids.where(Note.id.in_(sa.select(visible.c.id)), text),
            ids.where(Note.id.in_(of_orgs.join(Org.notes.and_(ann))), text),
            ids.join(Org, Org.id == Note.org_id).where(Note.id < 3, Org.notes.any(ann), text),
            of_orgs.join(Note, sa.and_(Note.org_id == Org.id, ann, text)),
            of_orgs.join(Org.notes.and_(ann, text)),
            ids.where(ann).where(lambda: text),
            ids.group_by(Note.id).having(ann, text),
        ]

    for statement in statements(sa.text("author = 'x' OR author = 'bob'")):
        with pytest.raises(InvalidRequest, match="bypass the filter"):
            session.execute(statement)
    for statement in statements(sa.text("(author = 'x' OR author = 'bob')")):
        assert session.scalars(statement).all() == [2]


def test_an_or_in_a_lambda_is_refused_beside_a_filter(client: Client, session: Session) -> None:
    visible = sa.select(Note.id).where(permitted(client, session, Note, "view", "user:ann"))
    with pytest.raises(InvalidRequest, match="bypass the filter"):
        session.execute(visible.where(lambda: (Note.author == "x") | (Note.author == "bob")))
    assert session.scalars(visible.where(lambda: (Note.author != "x") & (Note.author == "bob"))).all() == [2]


def test_an_or_that_cannot_reach_the_filter_is_accepted(client: Client, session: Session) -> None:
    ann, ids = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id)
    session.add(Org(id=ORG))
    loose: Any = sa.text("author = 'x' OR author = 'bob'")
    visible, reply = aliased(Note, sa.select(Note).where(ann).subquery()), aliased(Note)
    statements: list[Any] = [
        ids.where(ann, sa.or_(Note.author == "x", Note.author == "bob")),
        ids.where(ann, sa.or_(Note.author == "x", loose)),
        ids.where(ann, sa.or_(Note.author == "x", Note.author == "bob").label("either")),
        ids.where(ann, ~Note.author.in_(["Ann"])),
        ids.where(ann, Note.id.in_(ids.where(loose))),
        ids.where(ann, sa.case((loose, 1), else_=0) == 1),
        ids.select_from(Org).join(Org.notes.and_(ann)).where(loose),
        sa.select(visible.id).where(loose),
        sa.select(visible.id).where(sa.exists().where(reply.id == visible.reply_to) | (visible.author == "x")),
    ]
    for statement in statements:
        assert session.scalars(statement).all() == [2]


@pytest.mark.skipif(not hasattr(sa, "tstring"), reason="SQLAlchemy 2.0 has no t-strings")
def test_a_t_string_is_a_text(client: Client, session: Session) -> None:
    ann, ids, author = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id), "bob"
    loose = sa.text("0 OR 1")
    for template in t"author = {author} OR author = {author}", t"id > 0 AND {loose}":
        with pytest.raises(InvalidRequest, match="bypass the filter"):
            session.execute(ids.where(ann, sa.tstring(template)))
    with pytest.raises(InvalidRequest, match="only by AND"):
        session.execute(ids.where(sa.tstring(t"NOT {ann}")))
    assert session.scalars(ids.where(ann, sa.tstring(t"(author = {author} OR author = {'a or b'})"))).all() == [2]


def test_a_filter_below_or_or_not_is_refused(client: Client, session: Session) -> None:
    ann, ids, by_bob = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id), Note.author == "bob"
    reply = aliased(Note)
    conditions: list[Any] = [sa.or_(ann, by_bob), ann & (Note.id > 0) | by_bob, ~ann, ~(ann & by_bob), ann.is_(False), ann.is_not(True)]
    conditions += [Note.id.in_(ids.where(ann)) | by_bob, Note.id.not_in(ids.where(ann)), ~Org.notes.any(ann)]
    conditions += [ann | permitted(client, session, reply, "view", "user:ann")]
    for condition in conditions:
        statements: list[Any] = [ids.where(condition), ids.join(reply, condition), sa.select(ids.where(condition).subquery())]
        for statement in *statements, sa.delete(Note).where(condition):
            with pytest.raises(InvalidRequest, match="only by AND"):
                session.execute(statement)
    assert session.scalars(ids.where(ann.is_(True), by_bob)).all() == [2]


def test_an_or_of_filters_for_the_same_rows_is_accepted(client: Client, session: Session) -> None:
    ann, bob = (permitted(client, session, Note, "view", user) for user in ("user:ann", "user:bob"))
    assert sorted(session.scalars(sa.select(Note.id).where(ann | bob & (Note.id > 3), Note.id > 0))) == [1, 2, 4]


def test_a_filter_that_is_a_value_may_stand_anywhere(client: Client, session: Session) -> None:
    ann, ids = permitted(client, session, Note, "view", "user:ann"), sa.select(Note.id).order_by(Note.id)
    flags = ids.with_only_columns(sa.case((ann | (Note.id == 4), 1), else_=0))
    assert session.scalars(flags).all() == [1, 1, 0, 1]
    assert session.scalars(ids.where((sa.case((ann, Note.author), else_="") == "bob") | (Note.id == 4))).all() == [2, 4]


def test_contains_eager_is_refused_where_a_reload_would_drop_the_filter(client: Client, session: Session) -> None:
    ann, eager = permitted(client, session, Note, "view", "user:ann"), sa.orm.contains_eager
    visible, parent = aliased(Note, sa.select(Note).where(ann).subquery()), aliased(Note)
    parents, to_parent = permitted(client, session, parent, "view", "user:ann"), Note.parent.of_type(parent)
    statements: list[Any] = [
        sa.select(Org).join(Org.notes).where(ann).options(eager(Org.notes)),
        sa.select(Org).join(Org.notes.and_(ann)).options(eager(Org.notes)),
        sa.select(Org).join(Org.notes.of_type(visible)).options(eager(Org.notes.of_type(visible))),
        sa.select(Org).join(Org.notes).join(to_parent).where(parents).options(eager(Org.notes).contains_eager(to_parent)),
        sa.select(Note).outerjoin(to_parent.and_(parents)).options(eager(to_parent)),
    ]
    for statement in statements:
        with pytest.raises(InvalidRequest, match="query of their own"):
            session.execute(statement)
    to_replies = Note.replies.of_type(aliased(Note))
    notes = sa.select(Note).order_by(Note.id)
    assert [it.id for it in session.scalars(notes.join(to_replies).where(ann).options(eager(to_replies))).unique()] == [1, 2]
    for joined in notes.join(to_parent.and_(parents)), notes.outerjoin(to_parent).where(parents):
        replies = session.scalars(joined.options(eager(to_parent))).all()
        session.commit()
        assert [it.parent.id for it in replies] == [1, 2]


def test_concrete_inheritance_is_refused(client: Client, session: Session) -> None:
    class Own(DeclarativeBase):
        pass

    class Draft(ConcreteBase, Own):
        __tablename__, __quorate__ = "drafts", Resource("note")
        __mapper_args__: Any = {"polymorphic_identity": "draft", "concrete": True}  # noqa: RUF012 (SQLAlchemy's attribute)
        id: Mapped[int] = mapped_column(primary_key=True)

    class Contract(Draft):
        __tablename__, __quorate__ = "contracts", Resource("org")
        __mapper_args__: Any = {"polymorphic_identity": "contract", "concrete": True}  # noqa: RUF012 (SQLAlchemy's attribute)
        id: Mapped[int] = mapped_column(primary_key=True)

    for model in Draft, Contract, aliased(Contract):
        with pytest.raises(InvalidRequest, match="concrete inheritance"):
            permitted(client, session, model, "view", "user:ann")


def test_an_outer_join_without_a_row_selects_nothing(client: Client, session: Session) -> None:
    client.set_attribute("user:ann", "staff", True)
    parent = aliased(Note)
    query = sa.select(Note.id).outerjoin(parent, parent.id == Note.reply_to).order_by(Note.id)
    assert session.scalars(query.where(permitted(client, session, parent, "moderate", "user:ann"))).all() == [2, 3, 4]


def test_a_filter_never_selects_a_class_of_another_type(client: Client, session: Session) -> None:
    session.add_all([Paper(id=2), Memo(id=3), SignedMemo(id=4, signer="bob")])
    alias, both = aliased(Memo), sa.orm.with_polymorphic(Paper, [Memo], aliased=True)
    pairs: list[Any] = [(Paper, Memo), (Memo, Memo), (alias, alias), (both, both.Memo)]
    for selected, model in pairs:
        assert session.scalars(sa.select(selected.id).where(permitted(client, session, model, "view", "user:bob"))).all() == [
            3,
            4,
        ]


@pytest.fixture
def papers(client: Client, session: Session) -> None:
    """Cleo may view the paper and the note with each id but 7, so only a row's class keeps it from a list."""
    schema = client.call("ReadSchema")["schemaText"]
    client.write_schema(schema + "\ndefinition paper { relation view: user }")
    rows = [Paper(id=2), Memo(id=3), SignedMemo(id=4), Deed(id=5), Lease(id=6), Paper(id=7)]
    for row in rows:
        row.folder_id = 1
    session.add_all([Paper(id=1), *rows])
    session.commit()
    session.expunge_all()
    client.write([touch(("paper", it), "view", "user:cleo") for it in range(1, 7)])
    client.write([touch(("note", it), "viewer", "user:cleo") for it in range(1, 7)])


@pytest.mark.usefixtures("papers")
def test_a_base_class_lists_only_the_rows_of_its_type(client: Client, session: Session) -> None:
    models: list[Any] = [Paper, aliased(Paper), aliased(Paper, sa.select(Paper).subquery())]
    models += [sa.orm.with_polymorphic(Paper, "*", aliased=it) for it in (False, True)]
    for model in models:
        query = sa.select(model).where(permitted(client, session, model, "view", "user:cleo"))
        assert sorted(it.id for it in session.scalars(query)) == [1, 2]
    assert_filter_matches_checks(client, session, Paper, "view", "user:cleo")
    session.execute(sa.update(Paper).where(permitted(client, session, Paper, "view", "user:cleo")).values(folder_id=7))
    assert sorted(session.scalars(sa.select(Paper.id).where(Paper.folder_id == 7))) == [1, 2]


@pytest.mark.usefixtures("papers")
def test_a_subclass_with_its_own_table_keeps_to_its_rows(client: Client, session: Session) -> None:
    deeds, leases = (permitted(client, session, it, "view", "user:cleo") for it in (Deed, Lease))
    assert session.scalars(sa.select(Paper.id).where(deeds)).all() == [5]
    session.execute(sa.update(Lease).where(leases).values(rent=1), execution_options={"synchronize_session": False})
    assert session.scalars(sa.select(Lease.rent).where(leases)).all() == [1]


def test_a_base_class_is_refused_without_its_discriminator(client: Client, session: Session) -> None:
    for model in Place, aliased(Paper, sa.select(Paper.id).subquery()):
        with pytest.raises(InvalidRequest, match="declares another.*discriminator"):
            permitted(client, session, model, "view", "user:ann")
    permitted(client, session, Shop, "view", "user:ann")


@pytest.mark.usefixtures("papers")
@pytest.mark.parametrize(("model", "expected"), [(Memo, [3, 4]), (Paper, [2])])
def test_related_rows_are_tested_by_their_own_discriminator(client: Client, session: Session, model: Any, expected: list[int]) -> None:
    folder, child = aliased(Paper), aliased(model)
    query = sa.select(child.id).select_from(folder).join(child, child.folder_id == folder.id).where(folder.id == 1)
    assert sorted(session.scalars(query.where(permitted(client, session, child, "view", "user:cleo")))) == expected


def test_a_table_and_its_alias_can_be_filtered(client: Client, session: Session) -> None:
    declared = {"quorate": Resource("note", columns={"org": "org_id"})}
    columns: list[Any] = [sa.Column("note id", sa.Integer, primary_key=True), sa.Column("org_id", sa.Uuid)]
    table = sa.Table("notes", sa.MetaData(), *columns, info=declared)
    session.flush()
    for source in table, table.alias():
        condition = permitted(client, session.connection(), source, "view", "user:ann", fixed={"org": ORG})
        assert session.scalars(sa.select(source.c["note id"]).where(condition)).all() == [2]


def test_an_async_session_is_filtered(client: Client, async_quorate: AsyncClient) -> None:
    async def visible() -> list[int]:
        engine = create_async_engine("sqlite+aiosqlite://")
        try:
            async with AsyncSession(engine) as session:
                await (await session.connection()).run_sync(Base.metadata.create_all)
                session.add_all(add_notes(client))
                await assert_filter_matches_checks(async_quorate, session, Note, "view", "user:ann")
                condition = await permitted(async_quorate, session, Note, "view", "user:ann")
                return list(await session.scalars(sa.select(Note.id).where(condition)))
        finally:
            await engine.dispose()

    assert asyncio.run(visible()) == [1, 2]


def test_a_cached_statement_has_the_contextual_relationships_of_its_own_filter(client: Client, session: Session) -> None:
    for banned, expected in ([1], [2]), ([2], [1]), ([], [1, 2]):
        bans = [touch(("note", it), "banned", "user:ann") for it in banned]
        query = sa.select(Note.id).where(permitted(client, session, Note, "view", "user:ann", relationships=bans))
        assert sorted(session.scalars(query)) == expected
        assert_filter_matches_checks(client, session, Note, "view", "user:ann", relationships=bans)


def test_the_assertion_finds_a_row_that_differs(client: Client, session: Session) -> None:
    assert_filter_matches_checks(client, session, Note, "view", "user:ann")
    session.add(Note(id=5, author="ann"))
    with pytest.raises(AssertionError, match="note:5: the filter selects it, but a check denies"):
        assert_filter_matches_checks(client, session, Note, "view", "user:ann")
    client.grant("note:4", "owner", "user:cleo")
    with pytest.raises(AssertionError, match="note:4: the filter omits it, but a check allows"):
        assert_filter_matches_checks(client, session, Note, "view", "user:cleo")
    session.execute(sa.delete(Note))
    with pytest.raises(AssertionError, match="no row"):
        assert_filter_matches_checks(client, session, Note, "view", "user:ann")


class Shouting(sa.TypeDecorator[str]):
    impl = sa.String

    def process_bind_param(self, value: str | None, dialect: object) -> str | None:
        return value and value.upper()


@pytest.mark.parametrize(
    ("dialect", "column_type"),
    [
        (postgresql, Shouting()),
        (postgresql, sa.Enum("ann", "bob")),
        (postgresql, sa.JSON()),
        (postgresql, sa.REAL()),
        (mysql, sa.Float()),
        (mysql, sa.Integer().with_variant(mysql.INTEGER(5, zerofill=True), "mysql")),
    ],
)
def test_a_type_that_could_lose_a_ban_is_refused(client: Client, dialect: Any, column_type: Any) -> None:
    table = sa.Table("notes", sa.MetaData(), sa.Column("id", column_type, primary_key=True), info={"quorate": Resource("note")})
    with pytest.raises(InvalidRequest, match="could lose a ban"):
        permitted(client, sa.create_mock_engine(f"{dialect.dialect.name}://", print), table, "view", "user:ann")


def test_a_filter_is_refused_in_another_database(client: Client, session: Session) -> None:
    condition = permitted(client, sa.create_mock_engine("mysql://", print), Note, "view", "user:ann")
    with pytest.raises(InvalidRequest, match="made for mysql"):
        session.execute(sa.select(Note).where(condition))
