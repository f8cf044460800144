package audit

// This file prints the Report, with notes that keep the user from deleting a volume too hastily.

import (
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// auditAnswer is the output of the command audit. Scripts rely on its JSON names, so they must not
// change.
type auditAnswer struct {
	// Version is the version of the JSON format.
	Version int `json:"version"`
	*Report
	// Notes are sentences about what the Report does not prove.
	Notes []string `json:"notes"`
}

// WriteTable implements query.Answer.
func (a auditAnswer) WriteTable(page *query.Page, _ bool) {
	page.Textf("driver %s: %s, %s, %s",
		a.Driver,
		query.Count(a.Volumes, "volume", "volumes"),
		query.Count(a.PersistentVolumes, "PersistentVolume", "PersistentVolumes"),
		query.Count(a.UnboundClaims, "unbound PVC", "unbound PVCs"),
	)

	if len(a.InUse) > 0 {
		a.writeVolumesInUse(page)
	}
	a.writeOtherUnaccounted(page)
	a.writeMissing(page)

	page.Blank()
	for _, note := range a.Notes {
		page.Textf("%s", note)
	}
}

// writeVolumesInUse lists the volumes without a PersistentVolume that show signs of use.
func (a auditAnswer) writeVolumesInUse(page *query.Page) {
	var rows [][]string
	for _, volume := range a.InUse {
		rows = append(rows, []string{
			volume.ID,
			formatCapacity(volume.CapacityBytes),
			query.OrNone(strings.Join(volume.PublishedNodes, ",")),
			query.OrNone(volume.Resembles),
		})
	}

	header := []string{"VOLUME ID", "CAPACITY", "PUBLISHED TO", "PROBABLE PERSISTENTVOLUME"}
	writeSection(page, "Volumes in use, although no PersistentVolume has their ID", header, rows)
}

// writeOtherUnaccounted lists the volumes without a PersistentVolume that show no sign of use.
func (a auditAnswer) writeOtherUnaccounted(page *query.Page) {
	var rows [][]string
	for _, volume := range a.Unaccounted {
		if !volume.InUse {
			rows = append(rows, []string{volume.ID, formatCapacity(volume.CapacityBytes), query.OrNone(volume.Claim)})
		}
	}

	header := []string{"VOLUME ID", "CAPACITY", "UNBOUND CLAIM"}
	writeSection(page, "Volumes without a PersistentVolume", header, rows)
}

// writeMissing lists the PersistentVolumes whose volume the driver does not list.
func (a auditAnswer) writeMissing(page *query.Page) {
	var rows [][]string
	for _, pv := range a.Missing {
		rows = append(rows, []string{
			pv.Name,
			string(pv.Phase),
			strconv.FormatBool(pv.Deleting),
			query.OrNone(pv.Claim),
			pv.VolumeID,
		})
	}

	header := []string{"NAME", "PHASE", "DELETING", "CLAIM", "VOLUME ID"}
	writeSection(page, "PersistentVolumes whose volume the driver does not list", header, rows)
}

// writeSection writes a title with the number of rows, followed by an indented table.
func writeSection(page *query.Page, title string, header []string, rows [][]string) {
	page.Blank()
	page.Textf("%s: %d", title, len(rows))
	page.Table("  ", header, rows)
}

// formatCapacity returns a text such as "10Gi". Zero means that the driver reports no capacity.
func formatCapacity(bytes int64) string {
	if bytes == 0 {
		return "unknown"
	}
	return resource.NewQuantity(bytes, resource.BinarySI).String()
}

// auditNotes returns sentences about what the report does not prove. listsPublishedNodes means that
// the driver has the capability LIST_VOLUMES_PUBLISHED_NODES.
func auditNotes(report *Report, listsPublishedNodes bool) []string {
	hasUnaccounted := len(report.Unaccounted) > 0
	hasMissing := len(report.Missing) > 0

	var notes []string
	if hasUnaccounted {
		notes = append(notes,
			"A volume without a PersistentVolume may still be in use: a backend may serve several clusters, "+
				"and a driver may list boot disks and inline volumes of pods. "+
				"Find the owner of a volume in the storage system.",
			deletionAdvice(report.UnboundClaims))
	}
	if hasUnaccounted && !listsPublishedNodes {
		notes = append(notes,
			"It is unknown whether these volumes are attached: the driver lacks LIST_VOLUMES_PUBLISHED_NODES.")
	}
	if hasMissing {
		notes = append(notes,
			"A volume that is not listed may still exist: some drivers list only attached volumes. "+
				"Deleting such a PersistentVolume or its PVC may delete its data.")
	}
	if hasMissing && hasUnaccounted {
		notes = append(notes,
			"Both lists may show the same volumes under different IDs, as after a migration from an in-tree plugin.")
	}

	return append(notes,
		"The audit cannot prove that no volume is leaked: "+
			"some drivers list only volumes that are attached or have a PersistentVolume.",
		"Nothing was changed.")
}

// deletionAdvice says when a volume without a PersistentVolume can be deleted. The sidecar may save
// the PersistentVolume long after it has created the volume. If the user deleted the volume in the
// meantime, the PVC would have no storage.
func deletionAdvice(unboundClaims int) string {
	const reason = "A volume that is being provisioned is listed until its PersistentVolume exists, " +
		"which a policy may be rejecting. "

	if unboundClaims > 0 {
		return reason + "Don't delete any of these volumes while a PVC of the driver is Pending. " +
			"Run the audit again after that."
	}
	return reason + "So keep a volume while the command operations lists it, or while a PVC of the driver is Pending. " +
		"Otherwise, if nobody needs its data, delete it in the storage system " +
		"unless a PersistentVolume has it, in this or another cluster. " +
		"That cannot be undone."
}
