"""Detects cycles in a test case's schema and relationships, on which SpiceDB exceeds its depth limit or never finishes.
"""

import re

from case import parts


def has_cycle(case):
    """Whether following usersets and arrows may come back to where it began; then SpiceDB runs out of depth.

    Coarse on purpose: any way from an object to itself counts, and so does a permission that may reach itself without
    leaving its object.
    """
    edges = {}
    for text in case.relationships:
        found = parts(text)
        edges.setdefault(found["resource"], set()).add(found["subject"])
    return any(_reaches(edges, start, start) for start in edges) or _alias_cycle(case)


def _alias_cycle(case):
    for definition in re.finditer(r"definition (\S+) \{(.*?)\n\}", case.schema_text(), re.S):
        edges = {}
        for name, expression in re.findall(r"permission (\w+) = (.*)", definition[2]):
            edges[name] = set(re.findall(r"\w+", re.sub(r"\w+(->\w+|\.(any|all)\(\w+\))", "", expression)))
        if any(_reaches(edges, start, start) for start in edges):
            return True
    return False


def _reaches(edges, start, goal):
    seen, waiting = set(), list(edges.get(start, ()))
    while waiting:
        here = waiting.pop()
        if here == goal:
            return True
        if here not in seen:
            seen.add(here)
            waiting.extend(edges.get(here, ()))
    return False
