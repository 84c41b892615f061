"""Whether a Django model's queries return instances of its subclasses.

Django's own queries never do: `Place.objects` gives a restaurant's row as a Place. Libraries change that in two ways. The querysets
of django-polymorphic and django-model-utils build other objects, and the models of django-typed-models turn into their proxies.
A filter never sees the queryset that it is given to, so every manager counts.
"""

import inspect
from collections.abc import Callable, Iterator
from typing import Any

from django.db.models.query import ModelIterable

_FETCHING_METHODS = ("__iter__", "__aiter__", "iterator", "_iterator", "_fetch_all")
_CONSTRUCTORS = ("from_db", "__new__", "__init__")


def returned_subclasses(model: Any, matters: Callable[[Any], bool]) -> list[Any]:
    """Of the subclasses that matter, those whose instances a manager of `model` may return."""
    subclasses = [it for it in _subclasses(model) if not it._meta.abstract and matters(it)]
    if not subclasses or any(_builds_own_objects(it) for it in model._meta.managers):
        return subclasses
    if not any(name in _CONSTRUCTORS for name, _ in _added_attributes(model)):
        return []
    # Many models have a constructor. Only a proxy whose manager selects some of the rows is a kind of row, and not a view of all.
    all_rows = _queryset(model._default_manager).query.where
    return [it for it in subclasses if it._meta.proxy and _queryset(it._default_manager).query.where != all_rows]


def _subclasses(model: type[object]) -> Iterator[Any]:
    for subclass in model.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)


def _queryset(manager: Any) -> Any:
    try:
        return manager.get_queryset()
    except Exception:  # noqa: BLE001 (a manager that the query does not use may need a tenant or a request)
        return manager._queryset_class(manager.model)


def _builds_own_objects(manager: Any) -> bool:
    """Also if only one method of the manager or of its queryset makes it do so, as `specific()` of Wagtail does."""
    queryset = _queryset(manager)
    return queryset._iterable_class is not ModelIterable or any(
        name in _FETCHING_METHODS or _sets_iterable_class(method)
        for kind in (type(manager), type(queryset))
        for name, method in _added_attributes(kind)
    )


def _sets_iterable_class(method: Any) -> bool:
    """Also below a decorator."""
    functions = (method, inspect.unwrap(method)) if inspect.isfunction(method) else (method,)
    return any("_iterable_class" in getattr(getattr(it, "__code__", None), "co_names", ()) for it in functions)


def _added_attributes(kind: type) -> Iterator[tuple[str, Any]]:
    """Those that the application or a library has added to Django's classes."""
    for base in kind.__mro__:
        if base.__module__.partition(".")[0] not in ("django", "builtins"):
            yield from vars(base).items()
