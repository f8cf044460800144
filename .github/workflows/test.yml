name: Test

# Each push runs verify, test, image and plugin. The other jobs run once, in the merge queue, and for a release.
on:
  push:
    branches: [main]
  pull_request:
  merge_group:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # `make release` shows that the code compiles for all platforms.
        target: >-
          ${{ fromJSON((github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch'))
          && '["verify", "test"]' || '["verify", "test", "test-long", "test-versions", "release"]') }}
    env:
      UNIT_FLAGS: -shuffle=on
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
        fetch-depth: 0 # The check of the Go API and the upgrade tests need earlier commits.
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        # The jobs would share one cache key, so only the slowest job of each push uses it.
        cache: ${{ matrix.target == 'test' }}
        cache-dependency-path: "**/go.sum"
    - name: Install promtool, without which the alerts are not tested
      if: matrix.target == 'verify' || matrix.target == 'test'
      run: |
        sudo apt-get update
        sudo apt-get install --yes --no-install-recommends prometheus
        sudo systemctl stop prometheus
        promtool --version
    - name: Install Helm 4, without which the swap is not tested
      if: startsWith(matrix.target, 'test')
      uses: azure/setup-helm@v4
      with:
        version: v4.2.0
    - run: make ${{ matrix.target }}
      timeout-minutes: 80 # Less than the job's, so that there is time to upload the logs.
    - name: Upload the logs of a failure
      if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: logs-${{ matrix.target }}-${{ github.run_attempt }}
        path: |
          bin/*.log
          bin/versions/*/*.log
          /tmp/control-plane-*/*.log
        if-no-files-found: ignore
        retention-days: 14

  image:
    name: make image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - run: make image VERSION=v0.0.0-test IMAGE=csi-provisioner:test
    - name: Start the image
      run: test "$(docker run --rm --pull=never csi-provisioner:test --version)" = '/csi-provisioner v0.0.0-test'

  # On Linux, `make test` includes this test.
  plugin:
    name: the plugin on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    defaults:
      run:
        shell: bash
    steps:
    - name: Keep the line endings of the scripts and manifests
      run: git config --global core.autocrlf false
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
    - run: hack/go.sh test -vet=off -timeout=20m -v ./test/plugin

  official-releases:
    name: make demo without conda (${{ matrix.kubernetes || 'default' }})
    if: github.event_name == 'merge_group' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      matrix:
        kubernetes: ['', '1.31'] # The default is pinned, and other patch releases are looked up.
    env:
      KUBERNETES: ${{ matrix.kubernetes }}
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false
    - name: Remove the runner's conda, which would take precedence
      run: type -aP micromamba mamba conda | xargs -r sudo rm -f
    - run: make cluster-binaries
    - name: Fail if a program has another origin
      run: test "$(grep -c -v 'from the official releases' bin/cluster/.origins)" = 0
    - run: make demo

  # A required check must exist both for a pull request and in the merge queue, whose jobs differ.
  passed:
    if: always()
    needs: [make, image, plugin, official-releases]
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
    - if: contains(needs.*.result, 'failure') || contains(needs.*.result, 'cancelled')
      run: exit 1
