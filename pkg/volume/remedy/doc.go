// Package remedy spells every command that the sidecar or the plugin gives for changing a
// PersistentVolume, a PVC or a Lease, so that they can be reviewed together.
//
// An event lives for an hour, and a ticket for longer. So a command may be pasted twice, or after
// somebody has cured its trouble in another way, and the comment of each function says what such a
// late paste does. It may fail or keep too much, but it must never erase data or unbind a PVC.
//
//   - volume.go has the kubectl commands for PersistentVolumes, claimref.go those that change
//     a claimRef, and shield.go those that remove the shield of a delete delay.
//   - claim.go has the kubectl commands for PVCs.
//   - plugin.go has the commands of the plugin. Events prefer plain kubectl commands, because their
//     reader may lack the plugin.
//
// The functions return a hint.Line, which hint.Command marks for use in a sentence. Each of them
// needs a row in test/e2e/advice_test.go, which pastes it on a real control plane.
package remedy
