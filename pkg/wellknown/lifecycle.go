package wellknown

// AnnLastHolder on a released leader lease is the identity of the process that released it. The next holder removes it.
const AnnLastHolder = "provisioner.storage.kubernetes.io/last-holder"

// AnnDeleteDelay on a StorageClass is how long its released volumes are kept before they are deleted, in place of
// --delete-delay. Its PersistentVolumes get a copy. If the class has none, the longer of the copy and the flag applies.
const AnnDeleteDelay = "provisioner.storage.kubernetes.io/delete-delay"

// AnnTemporaryOwners on a StorageClass lists kinds, such as "Pod,DataUpload,ReplicationSource". The volume of a claim
// whose controller has such a kind gets no delete delay.
const AnnTemporaryOwners = "provisioner.storage.kubernetes.io/temporary-owners"

// AnnTemporary on a PersistentVolume is the UID of the temporary claim that it was created for. While claimRef has that
// UID, the volume has no delete delay. The sidecar writes it, and removing it protects the volume.
const AnnTemporary = "provisioner.storage.kubernetes.io/temporary"

// AnnDirectory on a PersistentVolume is the directory of an EFS volume whose class can give it to other claims too, as
// FILESYSTEM:/PATH. The sidecar writes it, because the handle does not show the directory.
const AnnDirectory = "provisioner.storage.kubernetes.io/directory"
