// Package claimstate remembers the provisioning state of each claim, and indexes the volumes that
// have no cached PersistentVolume yet. It sends no requests.
package claimstate
