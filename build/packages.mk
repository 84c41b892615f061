# Each target installs the system packages of one task, if the machine lacks them: see `.ci/packages`.

packages:
	@.ci/packages build

packages-test:
	@.ci/packages test

packages-test-slow:
	@.ci/packages test-slow

packages-chaos:
	@.ci/packages chaos

packages-arm:
	@.ci/packages arm

packages-docs:
	@.ci/packages docs

packages-sdk:
	@.ci/packages sdk

packages-dist:
	@.ci/packages dist

packages-test-dist:
	@.ci/packages test-dist

packages-bench:
	@.ci/packages bench
