name: Sweep

on:
  schedule:
  - cron: "17 2 * * 5"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  sweep:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        target: [test-sweep, test-planted]
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false
    - run: make ${{ matrix.target }}
      timeout-minutes: 110 # Less than the job's, so that there is time to upload the logs.
    - name: Upload the logs of a failure
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: logs-${{ matrix.target }}-${{ github.run_attempt }}
        path: /tmp/planted-*/*.log
        if-no-files-found: ignore
        retention-days: 14

  fuzz:
    name: make test-fuzz
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false
    - run: make test-fuzz
      timeout-minutes: 110 # Less than the job's, so that there is time to upload the inputs.
    - name: Upload the inputs of a failure
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: inputs-test-fuzz-${{ github.run_attempt }}
        path: "**/testdata/fuzz"
        if-no-files-found: ignore
        retention-days: 14
