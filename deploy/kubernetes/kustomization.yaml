# A Deployment with the permissions that most drivers need. Use this directory as the base of an overlay that sets the namespace
# and images and replaces the example driver, or edit the list.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: default
resources:
- rbac-base.yaml
- rbac-leader-election.yaml
- rbac-topology.yaml
- rbac-attachments.yaml
- rbac-snapshots.yaml
# - rbac-volumeattributesclasses.yaml
# - rbac-secrets.yaml
# - rbac-capacity.yaml
# - rbac-cross-namespace.yaml
# - rbac-rebind.yaml
# - rbac-node-immediate.yaml
# - rbac-node-cleanup.yaml
# - explain-rights.yaml
- deployment.yaml
# - deployment-capacity.yaml
# - statefulset.yaml
# - daemonset.yaml
- poddisruptionbudget.yaml
