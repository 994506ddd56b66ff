name: push
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/languages
      # The suites mount file systems and create network namespaces, which needs root.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
