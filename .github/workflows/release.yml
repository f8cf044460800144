name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  vulnerabilities:
    uses: ./.github/workflows/govulncheck.yml

  build:
    needs: [test, vulnerabilities]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    outputs:
      image: ${{ steps.push.outputs.image }}
      digest: ${{ steps.push.outputs.digest }}
    env:
      VERSION: ${{ github.ref_name }}
      REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
    steps:
    - uses: actions/checkout@v5
      with:
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version: 1.27.x
        check-latest: true
        cache: false # A release contains nothing that another job has compiled.
    - run: make release
    - name: Push the image
      id: push
      env:
        GH_TOKEN: ${{ github.token }}
      run: |
        docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        image="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/csi-provisioner"
        pushed=$(make push IMAGE="$image:$VERSION")
        printf 'image=%s\ndigest=%s\n' "$image" "${pushed##*@}" >>"$GITHUB_OUTPUT"
    - uses: actions/upload-artifact@v7
      with:
        name: dist
        path: dist
        if-no-files-found: error

  # Only this job can sign with the identity of the workflow. It runs no code of the repository or of its modules.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      VERSION: ${{ github.ref_name }}
      REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
      IMAGE: ${{ needs.build.outputs.image }}@${{ needs.build.outputs.digest }}
    steps:
    - uses: actions/download-artifact@v8
      with:
        name: dist
        path: dist
    - name: Log in to the registry
      env:
        GH_TOKEN: ${{ github.token }}
      run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
    - name: Attest the provenance of the image
      uses: actions/attest-build-provenance@v3
      with:
        subject-name: ${{ needs.build.outputs.image }}
        subject-digest: ${{ needs.build.outputs.digest }}
        push-to-registry: true
    - name: Attest the provenance of the files and their checksums
      uses: actions/attest-build-provenance@v3
      with:
        subject-path: dist/*
    - uses: sigstore/cosign-installer@v4.1.2
    - name: Sign the image and the checksums
      run: |
        cosign sign --yes --recursive "$IMAGE"
        cosign sign-blob --yes --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS
    - name: Verify them as SECURITY.md says
      working-directory: dist
      run: |
        signer=(--certificate-identity "$REPOSITORY/.github/workflows/release.yml@refs/tags/$VERSION"
          --certificate-oidc-issuer https://token.actions.githubusercontent.com)
        cosign verify "${signer[@]}" "$IMAGE"
        cosign verify-blob "${signer[@]}" --bundle SHA256SUMS.sigstore.json SHA256SUMS
        sha256sum --check SHA256SUMS
    - name: Draft the release
      env:
        GH_TOKEN: ${{ github.token }}
        GH_REPO: ${{ github.repository }}
      run: gh release create "$VERSION" --draft --verify-tag --notes "$REPOSITORY/blob/$VERSION/CHANGELOG.md" dist/*
