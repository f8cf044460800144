// Package rebinder gives a recreated claim the volume of an earlier claim with the same name.
// Package rebind makes the decisions, and this package carries them out. It only affects
// StorageClasses that enable rebinding or have a delete delay.
//
// watch.go queues the claims, rebind.go reserves a volume for a pending claim, and conclude.go tells a
// bound claim what has become of its earlier volumes. memory.go holds the state between these steps.
package rebinder
