# Builds a draft release from a tag: docs/development/releasing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# All releases use the same names for the images of a single architecture.
concurrency: release

defaults:
  run:
    shell: bash

jobs:
  names:
    runs-on: ubuntu-24.04
    outputs:
      commit: ${{ steps.names.outputs.commit }}
      registry: ${{ steps.names.outputs.registry }}
      rust: ${{ steps.names.outputs.rust }}
    steps:
      - uses: actions/checkout@v5
      - id: names
        run: |
          setting() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" Cargo.toml; }
          if [ "$GITHUB_REF_NAME" != "v$(setting version)" ]; then
            echo "::error::The tag must be v$(setting version), as in Cargo.toml."
            exit 1
          fi
          {
            echo "commit=$(git rev-parse HEAD | cut -c1-7)"
            echo "registry=ghcr.io/${GITHUB_REPOSITORY,,}"
            echo "rust=$(sed -n 's/^PINNED_RUST=//p' tests/lib/toolchain.sh)"
          } >>"$GITHUB_OUTPUT"

  packages:
    needs: names
    strategy:
      matrix:
        include:
          - { name: amd64, runner: ubuntu-24.04 }
          - { name: arm64, runner: ubuntu-24.04-arm }
          - { name: macos, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    env:
      MUSTER_COMMIT: ${{ needs.names.outputs.commit }}
      MUSTER_RELEASE_REGISTRY: ${{ needs.names.outputs.registry }}
      RUSTUP_TOOLCHAIN: ${{ needs.names.outputs.rust }}
    steps:
      - uses: actions/checkout@v5
      - run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          rustup target add {x86_64,aarch64}-unknown-linux-{gnu,musl}
          deploy/package
      - name: Check that it has the agents of both architectures
        run: test "$(tar -tf target/package/*.tar.gz | grep -c '/muster-agent$')" = 2
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.name }}
          path: target/package/muster*
          if-no-files-found: error

  images:
    needs: [names, packages]
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    permissions:
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
      REGISTRY: ${{ needs.names.outputs.registry }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: packages-${{ matrix.arch }}
      - name: Make room for the images
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: |
          tar -xf ./*.tar.gz --strip-components 1
          bin/muster image build --push "$REGISTRY/$ARCH" -o json | jq -er '.images[] | split("/") | last' >images.txt
      - uses: actions/upload-artifact@v6
        with:
          name: images-${{ matrix.arch }}
          path: images.txt

  release:
    needs: [names, packages, images]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ needs.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          name: images-amd64
      - uses: actions/download-artifact@v7
        with:
          pattern: packages-*
          path: packages
          merge-multiple: true
      # common/model/src/image/release.rs derives the same names.
      - name: Join the architectures under the release's tags
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          while read -r image; do
            docker buildx imagetools create --tag "$REGISTRY/$image-$GITHUB_REF_NAME" "$REGISTRY"/{amd64,arm64}/"$image"
          done <images.txt
      - name: Check that the images are public
        run: |
          docker logout ghcr.io
          xargs -I {} docker buildx imagetools inspect "$REGISTRY/{}-$GITHUB_REF_NAME" <images.txt
      - name: Create the draft
        working-directory: packages
        run: |
          sha256sum muster* >SHA256SUMS
          sed "s|^from=\$|from=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME|" ../deploy/install.sh >install.sh
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag \
            --title "Muster ${GITHUB_REF_NAME#v}" --notes "CHANGELOG.md lists the changes." muster* SHA256SUMS install.sh
