# Helm 4 takes post-renderers only as plugins.
apiVersion: v1
type: postrenderer/v1
name: csi-provisioner
version: 1.0.0
runtime: subprocess
runtimeConfig:
  platformCommand:
  - command: ${HELM_PLUGIN_DIR}/post-render.sh
