# A driver with two replicas of csi-provisioner, in a namespace of its own. Set the namespace and the image here, and
# your driver in driver.yaml. See docs/install.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: csi-provisioner
images:
- name: example.com/csi-provisioner
  newName: example.com/csi-provisioner
  newTag: v1.0.0
resources:
- namespace.yaml
- rbac.yaml
- ../kubernetes
patches:
- path: driver.yaml
  target: {kind: Deployment, name: csi-provisioner}
# rbac.yaml takes the place of the roles for single features.
- target:
    group: rbac.authorization.k8s.io
    name: (external-provisioner|csi-provisioner-role).*
  patch: |
    $patch: delete
    kind: any
    metadata: {name: any}
# An overlay that sets another namespace needs this transformer too.
transformers:
- unique-names
