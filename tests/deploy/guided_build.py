"""Checks when `make dist` trains, and which binary it leaves. A small crate stands in for Quorate, and one run of it for the
training; the Makefile, deploy/dist/build, Cargo and llvm-profdata are the real ones.
"""

import os
import platform
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tools import Skip, need, run, succeed

COPIED = ["Makefile", ".cargo/config.toml", "deploy/dist/build"]
MANIFEST = """
[package]
name = "quorate"
version = "1.0.0"
edition = "2024"

[profile.dist]
inherits = "release"
"""
PROGRAM = """
#[inline(never)]
fn has_sse4() -> bool { std::hint::black_box(cfg!(target_feature = "sse4.2")) }

fn main() { println!("{}", has_sse4()); }
"""
TRAINING = """#!/bin/sh
[ "$2" != --help ] || exit 0
echo >>trainings
[ -z "$TRAINING_FAILS" ] && LLVM_PROFILE_FILE="$4/node.profraw" "$2"
"""
# Tells deploy/dist/build of an LLVM whose tools are not installed, as after an upgrade of Rust. Cargo keeps the real compiler.
OTHER_RUSTC = """#!/bin/sh
case "$*" in
-vV) "{rustc}" -vV | sed 's/^LLVM version: /&9/' ;;
"--print sysroot") echo /nonexistent ;;
esac
"""


class Checkout:
    def __init__(self, root: Path) -> None:
        self.root, self.binary, self.profile = root, root / "target/dist/quorate", root / "target/dist/quorate.profdata"
        for name in [*COPIED, *map(str, [*Path("build").glob("*.mk"), *Path("tests").glob("*.mk")])]:
            self.write(name, Path(name).read_text())
        self.write(".ci/packages", "#!/bin/sh\n")
        self.write("benches/run", TRAINING)
        rustc = str(shutil.which("rustc"))
        self.write("other/rustc", OTHER_RUSTC.format(rustc=rustc))
        self.write("src/main.rs", PROGRAM)
        self.write("src/bin/quorate-jepsen.rs", "fn main() {}")
        self.write("trainings", "")
        self.set_version("1.0.0")
        self.without_llvm = {"PATH": f"{root / 'other'}:{os.environ['PATH']}", "RUSTC": rustc}

    def write(self, name: str, text: str) -> None:
        (file := self.root / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def set_version(self, version: str) -> None:
        self.write("Cargo.toml", MANIFEST.replace("1.0.0", version))
        self.write("Cargo.lock", f'version = 4\n\n[[package]]\nname = "quorate"\nversion = "{version}"\n')

    def make(self, *words: str, succeeds: bool = True, env: dict[str, str] | None = None) -> str:
        """What `make build RELEASE_PROFILE=dist` prints, or `make` with these words."""
        kept = {name: value for name, value in os.environ.items() if name in ("PATH", "HOME", "CARGO_HOME") or "RUSTUP" in name}
        code, out, err = run("make", "-C", str(self.root), "RELEASE_PROFILE=dist", *words or ["build"], env=kept | (env or {}))
        assert (code == 0) == succeeds, out + err
        return str(out + err)

    def trainings(self) -> int:
        return len((self.root / "trainings").read_text())

    def is_guided(self) -> bool:
        """Whether the compiler read a profile for the binary, by Cargo's list of its inputs."""
        lists = self.root.glob("target/*/dist/build/quorate/*/out/quorate.d")
        [inputs] = [file for file in lists if self.binary.samefile(file.with_suffix(""))]
        is_guided = ".profdata" in inputs.read_text()
        assert self.profile.exists() == is_guided and "__llvm_profile" not in succeed("nm", str(self.binary))
        return is_guided


@contextmanager
def checkout() -> Iterator[Checkout]:
    need("cargo")
    version = re.findall(r"LLVM version: (\d+)", succeed("rustc", "-vV"))[0]
    sysroot = Path(succeed("rustc", "--print", "sysroot").strip())
    if not any(sysroot.glob("lib/rustlib/*/bin/llvm-profdata")) and not shutil.which(f"llvm-profdata-{version}"):
        raise Skip("llvm-profdata", "llvm-profdata is not on this machine: rustup component add llvm-tools")
    with tempfile.TemporaryDirectory(prefix="with a space ") as folder:
        yield Checkout(Path(folder))


def check_guided_build_trains_only_without_a_fitting_profile() -> None:
    with checkout() as it:
        it.make()
        assert it.trainings() == 1 and it.is_guided()
        if platform.machine() == "x86_64":
            assert succeed(str(it.binary)) == "true\n", "the flags of .cargo/config.toml are lost"
        assert "Compiling" not in it.make()
        it.write("src/main.rs", PROGRAM.replace('"{}"', '"fixed {}"'))
        assert it.make().count("Compiling") == 1 and succeed(str(it.binary)).startswith("fixed")
        # The other targets that build with RELEASE_PROFILE.
        it.make("--eval=chaos-binaries: ; $(RELEASE) --bin quorate-jepsen", "chaos-binaries")
        it.write("build/measure.toml", "[profile.release]\ncodegen-units = 256\n")
        it.make("build-measure")
        assert it.trainings() == 1 and it.is_guided() and it.binary.with_name("quorate-jepsen").exists()
        it.set_version("1.0.1")
        it.make()
        assert it.trainings() == 2 and it.is_guided()
        it.make(env={"RUSTFLAGS": "-Cdebuginfo=0  -Cforce-frame-pointers"})
        assert it.trainings() == 3 and it.is_guided() and succeed(str(it.binary)) == "fixed false\n"


def check_guided_build_takes_a_given_profile_or_none() -> None:
    with checkout() as it:
        it.make("build", "PGO_PROFILE=none")
        assert it.trainings() == 0 and not it.is_guided()
        it.make()
        shutil.copy(it.profile, it.root / "published profile")
        it.make("build", "PGO_PROFILE=none")
        assert not it.is_guided()
        shutil.rmtree(it.root / "target")
        it.make("build", "PGO_PROFILE=published profile", env=it.without_llvm)
        assert "Compiling" not in it.make(env=it.without_llvm)
        assert it.trainings() == 1 and it.is_guided()
        before = it.binary.read_bytes()
        for name in ("missing", "Cargo.toml"):
            assert f"{name} is not a profile" in it.make("build", f"PGO_PROFILE={name}", succeeds=False)
        it.set_version("1.0.1")
        assert "is the profile of another version" in it.make("build", "PGO_PROFILE=published profile", succeeds=False)
        assert it.binary.read_bytes() == before


def check_guided_build_says_when_it_cannot_train() -> None:
    with checkout() as it:
        printed = it.make(env=it.without_llvm)
        assert printed.index("warning: there is no llvm-profdata") < printed.index("Compiling") and not it.is_guided()
        printed = it.make(succeeds=False, env={"TRAINING_FAILS": "yes"})
        assert "the training failed" in printed and "PGO_PROFILE=none" in printed and not it.is_guided()
        it.make()
        assert it.trainings() == 2 and it.is_guided()
        assert "was not replaced" in it.make(succeeds=False, env=it.without_llvm) and it.is_guided()
