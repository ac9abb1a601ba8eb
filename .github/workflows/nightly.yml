# The experiments take too long for each change.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  prove:
    runs-on: ubuntu-latest
    timeout-minutes: 260
    # The experiments install Debian's servers, and need root for network namespaces and loop mounts.
    container:
      image: node:20-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      # Some experiments ask git for the tracked files, and the checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm run prove -- --all
      - run: for name in chaos progress late; do npm run prove -- $name --background; done
      - run: HOLDFAST_TEST_LONG=1 npm test -- --all primitives.slow costs.slow
