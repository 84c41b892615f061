"""Runs all checks of deploy/ and counts them. A check is a function that raises AssertionError, or Skip where a tool is missing."""

import contextlib
import functools
import sys
import traceback

import chart
import chart_api
import chart_regions
import deploy_files
import dist_package
import live
import monitoring
import rotation
from harness import claim_block
from tools import Skip


def main(stack):
    product = deploy_files.Product(sys.argv[1])
    base = claim_block()
    api = functools.cache(lambda: chart_api.Api(sys.argv[1], base + 100, stack))
    arguments = {deploy_files: lambda: (product,), dist_package: lambda: (product,), chart: lambda: (product,),
                 live: lambda: (sys.argv[1], base), chart_regions: lambda: (sys.argv[1], base + 50),
                 monitoring: lambda: (sys.argv[1],), rotation: lambda: (sys.argv[1],), chart_api: lambda: (api(),)}
    checks = [(name, check, given) for module, given in arguments.items()
              for name, check in vars(module).items() if name.startswith("check_") and "".join(sys.argv[2:]) in name]
    passed = failed = 0
    for name, check, given in checks:
        name = name.removeprefix("check_").replace("_", " ")
        try:
            check(*given())
            passed += 1
            print(f"ok       {name}")
        except Skip as why:
            print(f"SKIPPED  {name}: {why}")
        except AssertionError as why:
            failed += 1
            print(f"FAILED   {name}: {why}")
        except Exception:
            failed += 1
            print(f"FAILED   {name}:\n{traceback.format_exc()}")
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed else 0)


with contextlib.ExitStack() as cleanup:
    main(cleanup)
