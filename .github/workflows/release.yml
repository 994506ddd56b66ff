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
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
  publish:
    needs: test
    # A program that is built against an older C library runs on more systems.
    runs-on: ubuntu-22.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - run: .ci/release "$GITHUB_REF_NAME"
      - run: gh release create "$GITHUB_REF_NAME" target/dist/* --draft --notes-file broker/CHANGELOG.md
        env:
          GH_TOKEN: ${{ github.token }}
