// Package audit implements the command audit. It compares the volumes that the driver lists with
// the PersistentVolumes of the cluster, and returns a Report of the differences. It deletes no
// volume and writes no object.
//
// The driver calls a volume's identifier its ID, and a PersistentVolume calls it the volume handle.
// A volume is unaccounted if no PersistentVolume has its ID. A PersistentVolume's volume is missing
// if the driver does not list it.
//
//  1. command.go connects to the driver and the cluster.
//  2. audit.go compares the two sides, and fills in the Report of report.go.
//  3. list.go pages through the driver's ListVolumes.
//  4. claims.go finds the unbound PVCs that unaccounted volumes are being provisioned for.
//  5. output.go prints the Report, with notes on what it does not prove.
//
// For a driver that replaces an in-tree plugin, migration.go translates the old PersistentVolumes,
// and match.go matches their handles, which may be incomplete or spelled differently.
package audit
