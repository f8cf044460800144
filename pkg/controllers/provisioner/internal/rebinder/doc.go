// Package rebinder gives a recreated claim the volume of an earlier claim with its name, as package
// rebind decides. It only affects classes that rebind or have a delete delay.
//
// watch.go queues the claims, rebind.go reserves a volume for a pending one, and conclude.go tells a
// bound one what has become of its earlier volumes. memory.go holds the state between these steps.
package rebinder
