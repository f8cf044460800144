// Package deleter deletes the volumes of released PersistentVolumes, each once, and then the PersistentVolumes. It also adds and removes
// the protection finalizer of PersistentVolumes, and gives them a copy of their delete delay. Its input are events of PersistentVolumes; it calls DeleteVolume, sends DELETE and PATCH
// requests, and records events. It never deletes a volume that is in use: immediately before the call it asks the API server whether the decision, which
// was based on caches, still holds.
package deleter
