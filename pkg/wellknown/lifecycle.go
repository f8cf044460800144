package wellknown

// AnnLastHolder on a released leader lease is the identity of the process that released it. The next holder removes it.
const AnnLastHolder = "provisioner.storage.kubernetes.io/last-holder"

// AnnDeleteDelay on a StorageClass is how long its released volumes are kept before they are deleted, in place of
// --delete-delay. Its PersistentVolumes get a copy. If the class has none, the longer of the copy and the flag applies.
const AnnDeleteDelay = "provisioner.storage.kubernetes.io/delete-delay"

// AnnDirectory on a PersistentVolume is the directory of an EFS volume whose class can give it to other claims too, as
// FILESYSTEM:/PATH. The sidecar writes it, because the handle does not show the directory.
const AnnDirectory = "provisioner.storage.kubernetes.io/directory"
