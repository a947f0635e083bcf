# Builds and publishes a release when a tag such as v1.2.3 is pushed: the archives for Linux x64 and arm64, the npm
# tarballs and the container image, with checksums, bills of materials and signed provenance.
# The tests run the steps with the ids `archive`, `checksums` and `image`. test/README.md says what has never run.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { arch: x64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # No cache, because another workflow could have written it.
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - id: archive
        name: Build the archive
        run: |
          npm run release -- --tag "$GITHUB_REF_NAME" "$RUNNER_TEMP/release"
          cd "$RUNNER_TEMP"
          mkdir assets
          folder="release/synod-${GITHUB_REF_NAME#v}-linux-$ARCH"
          "$folder/bin/synod" --version
          cp "$folder.tar.gz" assets
          cp "$folder/sbom.cdx.json" "assets/$(basename "$folder").cdx.json"
          # Only the tarballs that are built on x64 have the patched binary of RocksDB.
          if [ "$ARCH" = x64 ]; then cp release/*.tgz release/playground.html assets; fi
          ln -s "$folder" image
      - name: Name the image
        run: echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME-$ARCH" >>"$GITHUB_ENV"
      - id: image
        name: Build the image
        working-directory: ${{ runner.temp }}/image
        run: |
          docker build --tag "$IMAGE" .
          docker run --rm "$IMAGE" --version
      - uses: docker/login-action@b45d80f862d83dbcd57f89517bcf500b2ab88fb2 # v4.0.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: docker push "$IMAGE"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: assets-${{ matrix.arch }}
          path: ${{ runner.temp }}/assets
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: assets-*
          merge-multiple: true
          path: assets
      - id: checksums
        name: Write the checksums
        working-directory: assets
        run: sha256sum playground.html synod-* >SHA256SUMS
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: assets/SHA256SUMS
      - uses: docker/login-action@b45d80f862d83dbcd57f89517bcf500b2ab88fb2 # v4.0.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - id: manifest
        name: Give both images one name
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}"
          image="$name:$GITHUB_REF_NAME"
          docker buildx imagetools create --tag "$image" "$image-x64" "$image-arm64"
          digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq -r .digest)
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ steps.manifest.outputs.name }}
          subject-digest: ${{ steps.manifest.outputs.digest }}
          push-to-registry: true
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE: ${{ steps.manifest.outputs.name }}@${{ steps.manifest.outputs.digest }}
        run: |
          options=(--repo "$GITHUB_REPOSITORY" --verify-tag)
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" assets/* "${options[@]}" \
            --notes "Built from the commit $GITHUB_SHA, whose CHANGELOG.md has the changes. The image is $IMAGE."
