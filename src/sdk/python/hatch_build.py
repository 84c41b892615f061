"""Compiles Quorate's proto files into the descriptor set that the package loads."""

import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class DescriptorSet(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        protos = root.parents[2] / "proto"
        files = sorted([*protos.glob("authzed/api/v1/*.proto"), *protos.glob("quorate/v1/*.proto")])
        if not files:
            raise FileNotFoundError(f"{protos} has no proto files: build this package within Quorate's sources")
        self.folder = tempfile.TemporaryDirectory()
        compiled = Path(self.folder.name) / "api.binpb"
        protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{protos}", f"-I{root}", "--include_imports"]
        subprocess.run([*protoc, f"--descriptor_set_out={compiled}", *files, root / "error_details.proto"], check=True)
        # An editable installation imports the sources, so the file must be among them.
        if version == "editable":
            (root / "quorate_client/api.binpb").write_bytes(compiled.read_bytes())
        else:
            build_data["force_include"][str(compiled)] = "quorate_client/api.binpb"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.folder.cleanup()
