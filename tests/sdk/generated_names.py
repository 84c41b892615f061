"""Gives the names that `quorate schema generate` writes for one awkward schema to compilers, formatters and linters.

Usage: generated_names.py PATH-TO-QUORATE PART..., where a part is one of:
  python=FOLDER      a virtual environment with mypy and Ruff; this interpreter must have the package quorate-client
  typescript=FOLDER  a project with typescript and quorate-client
  rust
  go=FOLDER          a module named `example`, with SpiceDB's client
  cluster            needs `quorate serve-testing` at QUORATE_ENDPOINT
"""

import json
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable
from pathlib import Path

# Each line would end a comment, break a build or command a tool in some language.
HOSTILE = [
    "*/ broken /* and /** more",
    '""" broken \'\'\' "',
    "C:\\new\\N{x}\\u12 ends with a backslash \\",
    "separators \u2028 broken \u2029 broken \x85 broken \x0c broken \x0b broken",
    "bidi \u202e broken \u2066, a mark \ufeff, an escape \x1b[0m,\ta tab, größe",
    "go:build ignore",
    "go:generate false",
    "+build ignore",
    "line other.go:1",
    "# type: ignore",
    "# mypy: ignore-errors",
    "# -*- coding: rot13 -*-",
    "# fmt: on",
    ">>> broken",
    "@ts-nocheck",
    "@ts-expect-error",
    "",
    "        broken();",
    "",
    "```",
    "broken();",
    "````",
    "~~~rust",
    "broken();",
    "[broken] <b> https://example.com",
]
COMMENT = "".join(f"//{line}\n" for line in HOSTILE)
SCHEMA = f"""use attributes
{COMMENT}definition acme/api_key {{
    {COMMENT}relation type: user
    /* a return\rbroken
     *
     *     broken(); */
    relation class: user
    // Indented code:
    //
    //     broken();
    attribute self: bool
    /** Plain prose. */
    permission can_view = type + class
}}
definition user {{}}
// These two would share a name in Go, if words alone were joined.
definition org {{ relation team_member: user }}
definition org_team {{ relation member: user }}
definition {"long" * 16}/{"name" * 15} {{ relation {"long" * 16}: user }}
"""
RESERVED = "none true final object promise exports match self super crate type gen str std func main init names rustfmt"
SCHEMA += "".join(f"definition {name} {{}}\n" for name in RESERVED.split())

PYTHON = """
from quorate_client import Client

import names


def allowed(quorate: Client) -> bool:
    return quorate.check((names.AcmeApiKey.TYPE, 7), names.AcmeApiKey.CAN_VIEW, (names.User.TYPE, "ann"))


print(names.AcmeApiKey.TYPE, names.AcmeApiKey.TYPE_, names.AcmeApiKey.CAN_VIEW, names.None_.TYPE)
"""
TYPESCRIPT = """
import type { Client } from 'quorate-client';
import * as names from './names.cjs';

export const allowed = (quorate: Client): Promise<boolean> =>
  quorate.check([names.AcmeApiKey.TYPE, 7], names.AcmeApiKey.CAN_VIEW, [names.User.TYPE, 'ann']);

console.log(names.AcmeApiKey.TYPE, names.AcmeApiKey.TYPE_, names.AcmeApiKey.CAN_VIEW, names.None.TYPE);
"""
RUST = """
mod names;

fn main() {
    use names::acme_api_key as key;
    // The type of a literal, so that every signature accepts them.
    let all: [&'static str; 4] = [key::TYPE, key::TYPE_, key::CAN_VIEW, names::none::TYPE];
    println!("{}", all.join(" "));
}
"""
GO = """package main

import (
	"fmt"

	"example/names"
	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
)

func main() {
	key := &v1.ObjectReference{ObjectType: names.AcmeApiKey_TYPE, ObjectId: "7"}
	check := &v1.CheckPermissionRequest{Resource: key, Permission: names.AcmeApiKey_CAN_VIEW}
	fmt.Println(key.ObjectType, names.AcmeApiKey_TYPE_, check.Permission, names.None_TYPE)
}
"""
PRINTED = "acme/api_key type can_view none\n"

Word = str | Path


def run(folder: Path, *command: Word, code: int = 0, given: bytes = b"") -> str:
    """Returns all that the command printed."""
    ended = subprocess.run(command, cwd=folder, input=given, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    assert ended.returncode == code, f"{command} exited with {ended.returncode}:\n{ended.stdout.decode()}"
    return ended.stdout.decode()


def generate(quorate: Path, folder: Path, language: str, output: str) -> None:
    run(folder, quorate, "schema", "generate", "-", "--language", language, "--output", output, given=SCHEMA.encode())
    text = (folder / output).read_text(encoding="utf-8")
    assert "Plain prose." in text and "The attribute `acme/api_key#self`." in text and "`bool`" not in text


def compiles_unless_misspelled(folder: Path, file: str, program: str, *compiler: Word, code: int = 1) -> None:
    (folder / file).write_text(program.replace("CAN_VIEW", "CAN_VEIW"))
    assert "CAN_VEIW" in run(folder, *compiler, code=code)
    (folder / file).write_text(program)
    run(folder, *compiler)


def python(quorate: Path, folder: Path, tools: Path) -> None:
    generate(quorate, folder, "python", "names.py")
    mypy: list[Word] = [tools / "bin/mypy", "--strict", "--python-executable", sys.executable, "program.py"]
    compiles_unless_misspelled(folder, "program.py", PYTHON, *mypy)
    assert run(folder, sys.executable, "program.py") == PRINTED
    run(folder, sys.executable, "-W", "error", "-m", "doctest", "names.py")
    run(folder, tools / "bin/ruff", "check", "--isolated", "names.py")
    run(folder, tools / "bin/ruff", "format", "--isolated", "--check", "names.py")


def typescript(quorate: Path, folder: Path, project: Path) -> None:
    (folder / "node_modules").symlink_to(project / "node_modules")
    # CommonJS reserves more names than modules do.
    generate(quorate, folder, "typescript", "names.cts")
    tsc = "node_modules/.bin/tsc --strict --module nodenext --target es2026 --lib es2026 --types node --skipLibCheck program.mts"
    compiles_unless_misspelled(folder, "program.mts", TYPESCRIPT, *tsc.split(), code=2)
    assert run(folder, "node", "program.mjs") == PRINTED


def rust(quorate: Path, folder: Path, _: Path) -> None:
    generate(quorate, folder, "rust", "names.rs")
    strict = ["--edition", "2024", "-D", "warnings"]
    compiles_unless_misspelled(folder, "program.rs", RUST, "clippy-driver", *strict, "-W", "clippy::pedantic", "program.rs")
    assert run(folder, "./program") == PRINTED
    run(folder, "rustfmt", "--edition", "2024", "--check", "names.rs")
    run(folder, "rustdoc", *strict, "names.rs")
    assert "running 0 tests" in run(folder, "rustdoc", *strict, "--test", "names.rs")


def go(quorate: Path, _: Path, module: Path) -> None:
    generate(quorate, module, "go", "names/names.go")
    compiles_unless_misspelled(module, "program.go", GO, "go", "build", "-mod=mod", "-buildvcs=false")
    assert run(module, "./example") == PRINTED
    assert run(module, "gofmt", "-d", "names") == ""
    run(module, "go", "vet", "./names")
    run(module, "go", "generate", "./names")


def cluster(quorate: Path, folder: Path, _: Path) -> None:
    """A cluster gives the same file as its schema does, until a name changes."""
    schema: list[Word] = [quorate, "schema", "--key", uuid.uuid4().hex]
    command = [*schema, "generate", "--language", "go", "--package", "authz"]
    check = [*command, "--output", "names.go", "--check"]
    (folder / "schema.zed").write_bytes(SCHEMA.replace("\n", "\r\n").encode("utf-16"))
    run(folder, *command, "schema.zed", "--output", "names.go")
    run(folder, *schema, "write", "-", given=SCHEMA.encode())
    printed = run(folder, *command)
    assert printed == (folder / "names.go").read_text(encoding="utf-8") and "\npackage authz\n" in printed
    assert json.loads(run(folder, *check, "--json")) == {"file": "names.go", "written": False}
    run(folder, *schema, "write", "-", given=SCHEMA.replace("can_view", "can_read").encode())
    assert json.loads(run(folder, *check, "--json", code=1))["error"]["code"] == "STALE_FILE"


PARTS: list[Callable[[Path, Path, Path], None]] = [python, typescript, rust, go, cluster]


def main() -> None:
    for part in sys.argv[2:]:
        name, _, tools = part.partition("=")
        with tempfile.TemporaryDirectory() as folder:
            {test.__name__: test for test in PARTS}[name](Path(sys.argv[1]).resolve(), Path(folder), Path(tools).resolve())
        print(f"generated names: {name} ... ok", flush=True)


if __name__ == "__main__":
    main()
