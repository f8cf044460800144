image:
  csiProvisioner: {repository: example.com/sig-storage/csi-provisioner, tag: v6.3.0}
leaderElection: false
