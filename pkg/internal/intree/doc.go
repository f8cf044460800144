// Package intree judges the PersistentVolumes of in-tree plugins together with their CSI form.
package intree
