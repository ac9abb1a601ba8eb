# Publishes the packages when you push a tag such as v1.0.0. This workflow must be registered on npm
# as a trusted publisher for each package.
name: publish
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  # Building runs hundreds of development packages, so this job has no right to publish.
  build:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with:
          node-version: 26
      - name: Check that the tag matches the package version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./packages/holdfast/package.json").version')"
      - name: Add the repository metadata that npm provenance requires
        run: |
          url="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          for folder in packages/holdfast packages/etcd packages/byzantine; do
            npm pkg set -w "$folder" repository.type=git "repository.url=git+$url.git" "repository.directory=$folder" \
              "homepage=$url" "bugs=$url/issues"
          done
      - run: npm run pack
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: tarballs
          path: "*.tgz"
          if-no-files-found: error

  # This job doesn't check out the repository or install anything. It only uploads the tarballs.
  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: npm
    permissions:
      id-token: write
    steps:
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with:
          node-version: 26
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          name: tarballs
      - name: Publish the library, and then the packages that depend on it
        env:
          DIST_TAG: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
        run: |
          for name in holdfast holdfast-etcd holdfast-byzantine; do
            npm publish "./$name-${GITHUB_REF_NAME#v}.tgz" --ignore-scripts --provenance --access public --tag "$DIST_TAG"
          done
