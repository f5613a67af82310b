# Publishing a draft gives its container image the tags that people pull: see packaging/RELEASE.md.
name: Publish

on:
  release:
    types: [published]

permissions:
  contents: read

jobs:
  image:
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
      - name: Push the release's images
        if: steps.plan.outputs.image != ''
        env:
          GH_TOKEN: ${{ github.token }}
          IMAGE: ${{ steps.plan.outputs.image }}
          PRERELEASE: ${{ github.event.release.prerelease }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
        run: |
          gh release download "$GITHUB_REF_NAME" --dir target/images --pattern '*.image.tar' --pattern SHA256SUMS
          # A fix for an older release must not take the tag latest from a newer one.
          newest=''
          [ "$PRERELEASE" = true ] || newest=$(gh release view --json tagName --jq .tagName)
          if [ "$newest" = "$GITHUB_REF_NAME" ]; then
            packaging/release/image --latest "$IMAGE" target/images
          else
            packaging/release/image "$IMAGE" target/images
          fi
