name: govulncheck

on:
  schedule:
  - cron: "17 5 * * *" # A vulnerability becomes known without a commit.
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  govulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        # The product, and the program that builds and pushes it. The other modules only serve tests and linters.
        module: [., hack/release]
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false
    - run: hack/go.sh run golang.org/x/vuln/cmd/govulncheck@latest -C ${{ matrix.module }} ./...
