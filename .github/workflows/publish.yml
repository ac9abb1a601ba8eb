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

  publish:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: npm
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - name: Check that the tag matches the package version
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./packages/holdfast/package.json").version')"
      - name: Add the repository metadata that npm provenance requires
        run: |
          url="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          for folder in packages/holdfast packages/etcd packages/byzantine; do
            npm pkg set -w "$folder" repository.type=git "repository.url=git+$url.git" "repository.directory=$folder" \
              "homepage=$url" "bugs=$url/issues"
          done
      - run: npm publish -w holdfast -w @holdfast/etcd -w @holdfast/byzantine --provenance --tag ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
