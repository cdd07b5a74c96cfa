# Runs stages of .ci/run on one machine. The other workflows call this one.
name: Stages

on:
  workflow_call:
    inputs:
      stages:
        description: the stages, separated by spaces
        type: string
        required: true
      runner:
        description: the label of the machine
        type: string
        default: ubuntu-24.04
      cache:
        description: whether to keep Go's caches between runs; those of all jobs would exceed a repository's limit
        type: boolean
        default: false
      timeout-minutes:
        type: number
        default: 180

permissions:
  contents: read

jobs:
  run:
    runs-on: ${{ inputs.runner }}
    timeout-minutes: ${{ inputs.timeout-minutes }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the stages take earlier releases from the history
          persist-credentials: false
      - id: go
        uses: actions/setup-go@v6
        with:
          go-version: "1.27" # its newest patch; go.mod names the oldest
          check-latest: true
          cache: false # this action has one cache for all jobs, which compile different packages
      - if: inputs.cache
        uses: actions/cache@v5
        with:
          path: |
            ~/.cache/go-build
            ~/go/pkg/mod
          key: ${{ inputs.stages }}-${{ steps.go.outputs.go-version }}-${{ hashFiles('**/go.sum', '.ci/tool') }}
      - run: |
          # shellcheck disable=SC2086 # one word a stage
          .ci/run $STAGES
        env:
          STAGES: ${{ inputs.stages }}
