name: weekly
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  parts:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      # The part `loadgen` checks measuring tools against known delays, and a shared runner is too noisy for that.
      - id: list
        run: echo "names=$(.ci/weekly --list | grep -vx loadgen | jq -Rcn '[inputs]')" >> "$GITHUB_OUTPUT"
  run:
    needs: parts
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    steps:
      - uses: actions/checkout@v4
        # The parts `upgrade` and `containers` also build older commits.
        with:
          fetch-depth: 0
      - uses: ./.github/actions/languages
      - run: sudo --preserve-env env "PATH=$PATH" .ci/weekly "$PART"
        env:
          PART: ${{ matrix.part }}
