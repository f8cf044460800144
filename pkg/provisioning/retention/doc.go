// Package retention tells users, before they delete anything, whether their data is protected. It
// predicts what deleting a PVC would do, and finds the settings of a StorageClass or PVC that don't
// have the effect that they seem to have. Its results are only shown to people, and no decision may
// depend on them.
//
// Predictions:
//
//   - serving.go declares which program serves the driver, which each prediction depends on.
//   - fate.go says what happens to a volume when its PVC is deleted, according to the settings.
//   - nextclaim.go helps to predict whether a recreated PVC would get its volume back.
//   - podexit.go says what happens to the data of a Terminating PVC when its pods stop.
//
// Storage for which the usual rules don't hold:
//
//   - files.go covers the drivers that keep the files of a deleted volume.
//   - collector.go covers the drivers that erase volumes by themselves.
//   - standin.go covers the PersistentVolumes of virtual clusters.
//
// Mistaken settings:
//
//   - keys.go recognizes the keys that are meant for this program, even if they are misspelled.
//   - mistakes.go says what is wrong with such a key or its value.
//   - flux.go finds the annotations that Flux is going to remove.
package retention
