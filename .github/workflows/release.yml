# A tag makes a draft release. What the jobs do is in scripts that also run by hand: see packaging/RELEASE.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# Every job that packs uses the same image, with the compiler of cross/versions, so that equal files get equal bytes.
# Artifacts expire early, because a private repository has little storage for them.
jobs:
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
      - run: packaging/release/notes "$GITHUB_REF_NAME"

  checks:
    needs: tag
    uses: ./.github/workflows/ci.yml

  packages:
    needs: tag
    strategy:
      matrix:
        include:
          - { arch: amd64, target: x86_64 }
          - { arch: arm64, target: aarch64 }
          - { arch: armhf, target: armv7 }
          - { arch: armv6, target: arm }
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.95.0-bookworm
      # To register the emulator with the kernel.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
      - name: Prepare
        run: |
          apt-get update && apt-get install -y --no-install-recommends python3-venv qemu-user-static binfmt-support
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: packaging/build ${{ matrix.arch }}
      - run: cross/selftest ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: executable-${{ matrix.arch }}
          path: target/cross
          if-no-files-found: error
          retention-days: 3
      - uses: actions/upload-artifact@v7
        with:
          name: part-${{ matrix.arch }}
          path: target/packages
          if-no-files-found: error
          retention-days: 3
          compression-level: 0

  source:
    needs: tag
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: packaging/build --only none --source
      - uses: actions/upload-artifact@v7
        with:
          name: part-source
          path: target/packages
          if-no-files-found: error
          retention-days: 3
          compression-level: 0

  cards:
    needs: packages
    strategy:
      matrix:
        # On a runner of the card's own architecture: in an emulator, installing Debian takes up to an hour.
        include:
          - { card: uefi-x86_64, arch: amd64, runner: ubuntu-24.04 }
          - { card: raspberry-pi-arm64, arch: arm64, runner: ubuntu-24.04-arm }
          - { card: raspberry-pi-5-arm64, arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    container:
      image: rust:1.95.0-bookworm
      # For the mounts of the new system.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/download-artifact@v8
        with:
          name: executable-${{ matrix.arch }}
          path: target/cross
      - run: packaging/build --bin-dir target/cross --only none --card ${{ matrix.card }}
      - uses: actions/upload-artifact@v7
        with:
          name: part-${{ matrix.card }}
          path: target/packages
          if-no-files-found: error
          retention-days: 3
          compression-level: 0
      # Debian's archive changes daily, so reproducing the image takes the system that it was made of.
      - uses: actions/upload-artifact@v7
        with:
          name: debian-${{ matrix.card }}
          path: target/card-debian-*
          retention-days: 14

  install:
    needs: packages
    strategy:
      matrix:
        kind: [deb, snap]
    # Not in a container: the services need the runner's own systemd and snapd.
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with:
          name: part-arm64
          path: target/packages
      - if: matrix.kind == 'snap'
        run: command -v snap || { sudo apt-get update && sudo apt-get install -y snapd; }
      - run: sudo --set-home packaging/release/try target/packages/pinfold_*_arm64.${{ matrix.kind }}

  draft:
    needs: [checks, source, cards, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v8
        with:
          pattern: part-*
          path: target/parts
      - id: collect
        run: packaging/release/collect target/release-files target/parts/*
      # From here on, a step that fails makes the run fail, but the draft is still created.
      - name: Add the apt repository
        env:
          APT_SIGNING_KEY: ${{ secrets.APT_SIGNING_KEY }}
        run: packaging/release/apt target/release-files
      - id: plan
        if: ${{ !cancelled() && steps.collect.outcome == 'success' }}
        env:
          ATTEST_PRIVATE: ${{ vars.ATTEST_PRIVATE }}
          VISIBILITY: ${{ github.event.repository.visibility }}
        run: packaging/release/plan attest "$VISIBILITY" >> "$GITHUB_OUTPUT"
      - id: provenance
        if: ${{ !cancelled() && steps.plan.outputs.attest == 'true' }}
        uses: actions/attest@v4
        with:
          subject-checksums: target/release-files/SHA256SUMS
      - name: Add the attestation
        if: ${{ !cancelled() && steps.provenance.outcome == 'success' }}
        env:
          BUNDLE: ${{ steps.provenance.outputs.bundle-path }}
        run: cp "$BUNDLE" target/release-files/SHA256SUMS.sigstore.json
      - name: Create the draft
        if: ${{ !cancelled() && steps.collect.outcome == 'success' }}
        env:
          GH_TOKEN: ${{ github.token }}
        run: packaging/release/draft "$GITHUB_REF_NAME" target/release-files "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"

  # Only as draft-VERSION: nobody has reproduced or approved this build yet. publish.yml adds the other tags.
  image:
    needs: [checks, install]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
      - id: plan
        env:
          CONTAINER_REGISTRY: ${{ vars.CONTAINER_REGISTRY }}
        run: packaging/release/plan image "$GITHUB_REPOSITORY" >> "$GITHUB_OUTPUT"
      - if: steps.plan.outputs.image != ''
        uses: actions/download-artifact@v8
        with:
          pattern: part-{amd64,arm64,armhf}
          path: target/parts
      - if: steps.plan.outputs.image != ''
        env:
          IMAGE: ${{ steps.plan.outputs.image }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
        run: packaging/release/image --draft "$IMAGE" target/parts/*
