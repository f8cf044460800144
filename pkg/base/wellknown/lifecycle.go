package wellknown

// AnnLastHolder on a released leader Lease names the process that released it. The next holder
// removes it.
const AnnLastHolder = "provisioner.storage.kubernetes.io/last-holder"

// AnnDeleteDelay on a StorageClass sets how long released volumes are kept, overriding
// --delete-delay. The annotation is copied to PVs. If the class doesn't have it, the longer of the
// PV's copy and the flag applies.
const AnnDeleteDelay = "provisioner.storage.kubernetes.io/delete-delay"

// ShieldPrefix begins the value of AnnProvisionedBy while a volume waits for its delete delay. It can't be
// a suffix, because kube-controller-manager fails a PV whose unknown provisioner begins with kubernetes.io/.
const ShieldPrefix = "delete-delay.csi-provisioner/"

// AnnIntact on a PV is PV_UID/CLAIM_UID if the sidecar knows that no deletion began between the release
// and the shield. It counts only while both UIDs match.
const AnnIntact = "provisioner.storage.kubernetes.io/intact"

// AnnTemporaryOwners on a StorageClass lists the kinds of controllers whose PVCs get no delete
// delay, such as "Pod,DataUpload,ReplicationSource".
const AnnTemporaryOwners = "provisioner.storage.kubernetes.io/temporary-owners"

// AnnTemporary on a PV is the UID of its PVC, if AnnTemporaryOwners lists the kind of that PVC's
// controller. While claimRef has that UID, the volume has no delete delay. Remove the annotation to
// protect the volume.
const AnnTemporary = "provisioner.storage.kubernetes.io/temporary"

// AnnDirectory on an EFS PV records a directory that other PVCs can get too, as FILESYSTEM:/PATH.
// The volume handle doesn't show it.
const AnnDirectory = "provisioner.storage.kubernetes.io/directory"
