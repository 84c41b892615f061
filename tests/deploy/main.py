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
import guided_build
import live
import monitoring
import one_node
import operator_key
import rotation
from harness import claim_block, may_skip
from tools import Skip

# The slow checks of the packages and the chart. They run only with --all, or if they are named.
BEFORE_RELEASES = {
    dist_package.check_packages,
    guided_build.check_guided_build_trains_only_without_a_fitting_profile,
    guided_build.check_guided_build_takes_a_given_profile_or_none,
    guided_build.check_guided_build_says_when_it_cannot_train,
    chart_api.check_only_an_unfinished_install_may_form_a_cluster,
    chart_api.check_certificate_follows_its_names_and_can_be_switched,
    chart_api.check_voters_and_volumes_can_be_resized,
    chart_api.check_job_stops_no_voter_while_one_without_a_pod_is_down,
    chart_regions.check_releases_form_one_cluster,
}


def is_selected(name: str, check: object) -> bool:
    word = "".join(sys.argv[2:])
    return (word == "--all" or word in name) if word else check not in BEFORE_RELEASES


def main(stack):
    product = deploy_files.Product(sys.argv[1])
    base = claim_block()
    api = functools.cache(lambda: chart_api.Api(sys.argv[1], base + 100, stack))
    arguments = {deploy_files: lambda: (product,), dist_package: lambda: (product,), chart: lambda: (product,),
                 live: lambda: (sys.argv[1], base), chart_regions: lambda: (sys.argv[1], base + 50),
                 one_node: lambda: (product,), operator_key: lambda: (sys.argv[1],), guided_build: lambda: (),
                 monitoring: lambda: (sys.argv[1],), rotation: lambda: (sys.argv[1],), chart_api: lambda: (api(),)}
    checks = [(name, check, given) for module, given in arguments.items()
              for name, check in vars(module).items() if name.startswith("check_") and is_selected(name, check)]
    if not checks:
        sys.exit(f"no check has {''.join(sys.argv[2:])!r} in its name")
    passed = failed = 0
    for name, check, given in checks:
        name = name.removeprefix("check_").replace("_", " ")
        try:
            check(*given())
            passed += 1
            print(f"ok       {name}")
        except Skip as why:
            if not may_skip(why.name, f'{why}, for the check "{name}"'):
                failed += 1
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
