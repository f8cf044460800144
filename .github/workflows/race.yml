name: Race

on:
  schedule:
  - cron: "17 2 * * 3"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  race:
    name: make test-race
    runs-on: ubuntu-24.04
    timeout-minutes: 120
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
    - run: make test-race
      timeout-minutes: 110 # Less than the job's, so that there is time to upload the logs.
    - name: Upload the logs of a failure
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: logs-race-${{ github.run_attempt }}
        path: |
          bin/*.log
          /tmp/control-plane-*/*.log
        if-no-files-found: ignore
        retention-days: 14
