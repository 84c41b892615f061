# The builds of actions/setup-python need a later glibc than the containers of Debian 12 have.
name: Python
description: Puts Python 3.15 on the PATH as python3, and micromamba.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
    # A virtual environment, so that conda-forge's openssl and other programs do not hide the system's.
    - shell: bash
      run: |
        micromamba create --yes --prefix "$RUNNER_TEMP/conda-python" --channel conda-forge python=3.15
        "$RUNNER_TEMP/conda-python/bin/python" -m venv "$RUNNER_TEMP/python"
        echo "$RUNNER_TEMP/python/bin" >>"$GITHUB_PATH"
