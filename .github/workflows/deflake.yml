name: Deflake

on:
  schedule:
  - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deflake:
    name: make deflake (${{ matrix.name }})
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # The most that a hosted runner allows.
    strategy:
      fail-fast: false
      matrix:
        include:
        - {name: unit, packages: ./cmd/... ./hack/... ./pkg/... ./test/sweep}
        - {name: cluster, packages: "$$(go list ./test/... | grep -v /test/sweep)"} # make reads $$ as $.
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
        fetch-depth: 0 # The upgrade tests build earlier commits.
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false
    - name: Install Helm 4, without which the swap is not tested
      uses: azure/setup-helm@v4
      with:
        version: v4.2.0
    - run: make deflake PACKAGES='${{ matrix.packages }}' # Without SINCE, it repeats all of their tests.
      timeout-minutes: 340 # Less than the job's, so that there is time to upload the logs.
    - name: Upload the logs of a failure
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: logs-${{ matrix.name }}-${{ github.run_attempt }}
        path: |
          bin/deflake/*.log
          /tmp/control-plane-*/*.log
        if-no-files-found: ignore
        retention-days: 14
