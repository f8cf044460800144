# This builds an image with the same files and labels as that of `make release`. Run it with
# `make image`, which sets the arguments.

# The name is spelled out in full, because podman and buildah have no default registry, and
# Dependabot doesn't expand arguments.
FROM --platform=$BUILDPLATFORM docker.io/library/golang:1.27 AS build
ARG TARGETOS TARGETARCH TARGETVARIANT
WORKDIR /src
COPY go.mod go.sum LICENSE ./
RUN go mod download
COPY cmd cmd
COPY pkg pkg
COPY deploy deploy
COPY hack hack
ARG VERSION=unknown
ARG SOURCE_DATE_EPOCH=0
RUN GOOS=${TARGETOS} GOARCH=${TARGETARCH} GOARM=${TARGETVARIANT#v} \
    hack/go.sh build -ldflags "-s -w -X main.version=${VERSION}" -o /out/csi-provisioner ./cmd/csi-provisioner \
 && hack/go.sh -C hack/release run ./rootfs /src /out/csi-provisioner \
 && find /out -exec touch --date="@${SOURCE_DATE_EPOCH}" {} +

FROM scratch
ARG VERSION=unknown
ARG REVISION=unknown
ARG CREATED=1970-01-01T00:00:00Z
ARG REPOSITORY
# `make release` reads its labels from these lines too.
LABEL org.opencontainers.image.title="csi-provisioner" \
      org.opencontainers.image.description="CSI sidecar that creates and deletes volumes for PersistentVolumeClaims" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.source="${REPOSITORY}" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}"
COPY --from=build /out/ /
# There is no USER, because many drivers let only root use their socket. The manifests show how to
# run as another user.
ENTRYPOINT ["/csi-provisioner"]
