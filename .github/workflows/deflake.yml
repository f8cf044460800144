name: Deflake

on:
  schedule:
  - cron: "43 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deflake:
    name: make deflake
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.26.x
        check-latest: true
        cache: false
    - name: Install Helm 4, without which the swap is not tested
      uses: azure/setup-helm@v4
      with:
        version: v4.2.0
    - run: make deflake # Without SINCE, it repeats all tests.
