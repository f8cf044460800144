package wellknown

// AnnLastHolder on a released leader lease is the identity of the process that released it. The next holder removes it.
const AnnLastHolder = "provisioner.storage.kubernetes.io/last-holder"

// AnnDeleteDelay on a StorageClass is how long its released volumes are kept before they are deleted, in place of
// --delete-delay. New and waiting PersistentVolumes get a copy. If the class has none, the longer of the copy and the
// flag applies.
const AnnDeleteDelay = "provisioner.storage.kubernetes.io/delete-delay"
