# Runs the fault-injection tests, which take too long to run on every change.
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
    timeout-minutes: 280
    # The tests install servers from Debian, and need root for network namespaces and loop mounts.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0 # The controls of `prove maintenance` and `prove progress` run earlier commits.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      # Some tests ask Git for the list of tracked files. The container's user doesn't own the
      # checkout, so Git has to be told to trust it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm run prove -- --all
      - run: for name in chaos progress late; do npm run prove -- $name --background; done
      - run: for guard in http stream cache; do npm run prove -- paused-holder --guard $guard; done
      - run: for name in postgres redis etcd; do npm run prove -- conformance --backend $name; done
      - run: npm run newer-etcd
      - run: HOLDFAST_TEST_LONG=1 npm test -- --all primitives.slow costs.slow backend/mysql backend/mongodb rows/conformance locks-in-the-database one-database
      # Only checks that each benchmark still runs. Exit code 2 means that it missed a speed target.
      - run: for file in bench/*.ts; do npm run bench -- $(basename $file .ts) --quick || [ $? = 2 ]; done
