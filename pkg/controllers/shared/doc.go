// Package shared holds the dependencies that the provisioner and the deleter have in common, such
// as API clients, the event recorder and the locks on volume names.
// It also has the helpers with which controllers patch a PV and name a volume in the log.
package shared
