name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/languages
      - run: .ci/release tag "$GITHUB_REF_NAME"
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/languages
      # The script installs Debian packages, which needs root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/release archives
      - name: Publish the image
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          .ci/release image "$image"
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          .ci/release push "$image"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: gh release create "$GITHUB_REF_NAME" target/dist/* --draft --notes-file broker/CHANGELOG.md
        env:
          GH_TOKEN: ${{ github.token }}
