# The jobs only call the project's scripts, so a failure can be repeated in a clone.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    uses: ./.github/workflows/linux.yml
    with:
      command: .ci/run

  pythons:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    uses: ./.github/workflows/linux.yml
    with:
      command: .ci/tools && .ci/pythons ${{ matrix.python }}

  # The test suite needs Linux. macOS runs three nodes and their workers, and Windows only loads the SDK.
  macos:
    runs-on: macos-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: cluster/demo

  windows:
    runs-on: windows-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: .ci/client-smoke
        shell: bash

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    uses: ./.github/workflows/linux.yml
    with:
      command: .ci/tools --soak && tests/run --soak
      timeout-minutes: 300

  # The artifacts are attached to the run. Nothing is published.
  release:
    if: github.ref_type == 'tag'
    needs: [tests, pythons, macos, windows]
    uses: ./.github/workflows/linux.yml
    with:
      command: .ci/release
      upload: dist
