"""Highlights schemas in SpiceDB's language, for which Pygments has no lexer."""

from typing import ClassVar

from pygments.lexer import RegexLexer, bygroups, words
from pygments.token import Comment, Keyword, Name, Number, Operator, String, Text

__all__ = ["ZedLexer"]


class ZedLexer(RegexLexer):
    name = "Zed"
    tokens: ClassVar = {
        "root": [
            (r"//.*|/\*[\s\S]*?\*/", Comment),
            (r'"(\\.|[^"\\])*"', String),
            (r"(definition|caveat|partial)( +)([\w/]+)", bygroups(Keyword, Text, Name.Class)),
            (r"(relation|permission|attribute)( +)(\w+)", bygroups(Keyword, Text, Name.Constant)),
            (words(("use", "import", "with", "and", "in", "nil", "self", "true", "false"), suffix=r"\b"), Keyword),
            (r"\d[\d.]*", Number),
            (r"[-+&|=<>!#*]+", Operator),
            (r"\w+|\s+|.", Text),
        ]
    }
