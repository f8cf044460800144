name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
    env:
      VERSION: ${{ github.ref_name }}
      REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.26.x
        check-latest: true
        cache: false # A release contains nothing that another job has compiled.
    - run: make release
    - name: Push the image
      env:
        GH_TOKEN: ${{ github.token }}
      run: |
        docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        make push IMAGE="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/csi-provisioner:$VERSION"
    - name: Draft the release
      env:
        GH_TOKEN: ${{ github.token }}
      run: gh release create "$VERSION" --draft --verify-tag --notes "$REPOSITORY/blob/$VERSION/CHANGELOG.md" dist/*
