// Package outcome classifies errors by their effect on the provisioning of a PersistentVolumeClaim:
// whether a volume may exist afterwards, and how the attempt is retried.
package outcome
