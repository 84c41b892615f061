"""Checks that `make dist` puts the right files in the right places, using the test binary. `make test-dist` installs
and runs the packages.
"""

import os
import platform
import re
import shutil
import tarfile
import tempfile
from pathlib import Path

from tools import need, run, succeed

# Below the prefix: /usr/local from the tarball, /usr from the .deb.
WANTED = {
    "bin/quorate",
    "lib/systemd/system/quorate.service",
    "lib/sysusers.d/quorate.conf",
    "share/bash-completion/completions/quorate",
    "share/doc/quorate/LICENSE",
    "share/doc/quorate/third-party-licences",
    "share/fish/vendor_completions.d/quorate.fish",
    "share/man/man1/quorate.1.gz",
    "share/man/man1/quorate-serve.1.gz",
    "share/quorate/form-cluster",
    "share/quorate/make-certificates",
    "share/quorate/quorate.toml",
    "share/zsh/site-functions/_quorate",
}


def check_packages(product):
    need("objcopy")
    with tempfile.TemporaryDirectory() as folder:
        # The tests also run on systems that are too new to build a release.
        settings = {"QUICK": "yes", "GLIBC": platform.libc_ver()[1]}
        code, out, err = run("deploy/dist/make", product.binary, folder, env=os.environ | settings)
        assert code == 0, out + err
        assert re.search(r"glibc 2\.\d+ or later", out), out
        [tarball] = [path for path in Path(folder).glob("*.tar.gz") if "-debug." not in path.name]
        with tarfile.open(tarball) as packed:
            files = {name.partition("/")[2]: packed.getmember(name) for name in packed.getnames()}
            assert files.keys() >= WANTED, f"not packed: {WANTED - files.keys()}"
            assert all(files[name].size for name in WANTED), "there are empty files"
            unit = packed.extractfile(files["lib/systemd/system/quorate.service"]).read().decode()
            assert "ExecStart=/usr/local/bin/quorate serve" in unit, unit
            # Its symbols are in a package of their own, which a debugger finds by what is left of them.
            (Path(folder) / "quorate").write_bytes(packed.extractfile(files["bin/quorate"]).read())
            sections = succeed("objdump", "--section-headers", f"{folder}/quorate")
            assert ".gnu_debuglink" in sections and ".debug_line" not in sections, sections
            licences = packed.extractfile(files["share/doc/quorate/third-party-licences"]).read().decode()
            assert "librocksdb-sys " in licences and "Apache License" in licences
        need("dpkg-deb")
        [package] = Path(folder).glob("*.deb")
        names = {line.split()[5] for line in succeed("dpkg-deb", "--contents", str(package)).splitlines()}
        wanted = {f"./usr/{name}".replace("/site-functions/", "/vendor-completions/") for name in WANTED}
        assert names >= wanted | {"./etc/quorate.toml"}, names


def check_only_a_tagged_commit_gets_the_plain_version(*_: object) -> None:
    """The tag has no annotation, as in the checkout of the release workflow. A small program stands in for the binary."""
    need("cc")
    need("objcopy")
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        shutil.copytree("deploy", root / "deploy")
        for name in ("README.md", "LICENSE"):
            shutil.copy(name, root)
        (root / "deploy/dist/licences").write_text("#!/bin/sh\n")
        git = ["git", "-C", folder, "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
        env = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull, "QUICK": "yes", "GLIBC": platform.libc_ver()[1]}
        succeed(*git, "init", env=env)
        succeed(*git, "commit", "--allow-empty", "--message=release", env=env)
        commit = succeed(*git, "rev-parse", "--short", "HEAD").strip()
        program = f"""#include <stdio.h>
            #include <unistd.h>
            int main(int count, char **words) {{
                return count > 3 ? chdir(words[3]) || !fopen("quorate.1", "w") : puts("quorate 1.2.3 ({commit})") < 0;
            }}"""
        succeed("cc", "-x", "c", "-", "-o", f"{folder}/program", stdin=program)

        def version() -> str:
            succeed(f"{folder}/deploy/dist/make", f"{folder}/program", "dist", env=env)
            [symbols] = (root / "dist").glob("*-debug.tar.gz")
            return symbols.name.split("-")[1]

        assert re.fullmatch(rf"1\.2\.3\+\d{{12}}\.{commit}", untagged := version()), untagged
        succeed(*git, "tag", "v1.2.3", env=env)
        assert (tagged := version()) == "1.2.3", tagged
        assert not list((root / "dist").glob("*.profdata"))
        # The profile of a guided build is published under that version too.
        (root / "program.profdata").write_text("counts")
        version()
        name = f"quorate-1.2.3-linux-{platform.machine()}.profdata"
        assert (root / "dist" / name).read_text() == "counts" and name in (root / "dist/SHA256SUMS").read_text()


def check_binary_that_needs_a_later_glibc_is_not_packed(*_: object) -> None:
    need("cc")
    with tempfile.TemporaryDirectory() as folder:
        versions, library, program, packages = (Path(folder, name) for name in ("versions", "libnew.so", "program", "dist"))
        versions.write_text("GLIBC_2.35 { global: too_new; };")
        compile_c = ["cc", "-x", "c", "-", "-x", "none", "-o"]
        succeed(*compile_c, str(library), "-shared", f"-Wl,--version-script={versions}", stdin="void too_new(void) {}")
        succeed(*compile_c, str(program), str(library), stdin="void too_new(void); int main(void) { too_new(); }")
        code, _out, err = run("deploy/dist/make", str(program), str(packages))
        assert code == 1 and "needs glibc 2.35 (for too_new), but the packages must run with glibc 2.34" in err, err
        assert not packages.exists()


def check_version_names_a_commit_or_why_not(product):
    words = succeed(product.binary, "--version").strip()
    assert re.fullmatch(r"quorate \d+\.\d+\.\d+ \((debug build|built outside of git|[0-9a-f]{7,40}(, changed)?)\)", words), words
    assert re.fullmatch(r"quorate \d+\.\d+\.\d+", succeed(product.binary, "-V").strip())
