# Runs one command as root on Debian, with the programs that .ci/tools cannot install in a recent enough version.
name: Linux

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      timeout-minutes:
        type: number
        default: 120
      upload:
        description: A directory to attach to the run
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.timeout-minutes }}
    container:
      image: python:3.11-bookworm
      # Tests create network namespaces and mount loop devices, and their killed processes need a reaper.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          # Some tests read the commits of earlier releases.
          fetch-depth: 0
          persist-credentials: false
      # Git refuses a repository that belongs to another user.
      - run: chown -R root .
      - uses: actions/setup-go@v6
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ${{ inputs.command }}
        shell: bash
      - if: inputs.upload != ''
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.upload }}
          path: ${{ inputs.upload }}
          if-no-files-found: error
