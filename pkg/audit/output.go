package audit

import (
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// auditNotes returns what the report does not prove.
func auditNotes(r *Report, listsPublished bool) []string {
	var notes []string
	if len(r.Unaccounted) > 0 {
		notes = append(notes,
			"A volume without a PersistentVolume may still be in use: a backend may serve several clusters, "+
				"and a driver may list boot disks and inline volumes of pods. Find the owner of a volume in the storage system.",
			deletionAdvice(r.UnboundClaims))
		if !listsPublished {
			notes = append(notes,
				"It is unknown whether these volumes are attached: the driver lacks LIST_VOLUMES_PUBLISHED_NODES.")
		}
	}
	if len(r.Missing) > 0 {
		notes = append(notes, "A volume that is not listed may still exist: some drivers list only attached volumes. Deleting such a PersistentVolume or its PVC may delete its data.")
	}
	if len(r.Missing) > 0 && len(r.Unaccounted) > 0 {
		notes = append(notes,
			"Both lists may show the same volumes under different IDs, as after a migration from an in-tree plugin.")
	}
	return append(notes,
		"The audit cannot prove that no volume is leaked: some drivers list only volumes that are attached or have a PersistentVolume.",
		"Nothing was changed.")
}

// deletionAdvice says when a volume without a PersistentVolume can be deleted. The sidecar may still
// save that PersistentVolume long after the volume was created, and the PVC would then have no storage.
func deletionAdvice(unboundClaims int) string {
	const why = "A volume that is being provisioned is listed until its PersistentVolume exists, which a policy may be rejecting. "
	if unboundClaims > 0 {
		return why + "Don't delete any of these volumes while a PVC of the driver is Pending. Run the audit again after that."
	}
	return why + "So keep a volume while the command operations lists it, or while a PVC of the driver is Pending. " +
		"Otherwise, if nobody needs its data, delete it in the storage system unless a PersistentVolume has it, in this or another cluster. " +
		"That cannot be undone."
}

// auditAnswer is the JSON output. Its names are API.
type auditAnswer struct {
	Version int `json:"version"`
	*Report
	Notes []string `json:"notes"`
}

// WriteTable implements query.Answer.
func (a auditAnswer) WriteTable(p *query.Page, _ bool) {
	var inUse, others, missing [][]string
	for _, v := range a.InUse {
		nodes := strings.Join(v.PublishedNodes, ",")
		inUse = append(inUse, []string{v.ID, size(v.CapacityBytes), query.OrNone(nodes), query.OrNone(v.Resembles)})
	}
	for _, v := range a.Unaccounted {
		if !v.InUse {
			others = append(others, []string{v.ID, size(v.CapacityBytes), query.OrNone(v.Claim)})
		}
	}
	for _, pv := range a.Missing {
		missing = append(missing, []string{pv.Name, string(pv.Phase), strconv.FormatBool(pv.Deleting), query.OrNone(pv.Claim), pv.VolumeID})
	}
	list := func(title string, rows [][]string, header ...string) {
		p.Blank()
		p.Textf("%s: %d", title, len(rows))
		p.Table("  ", header, rows)
	}
	p.Textf("driver %s: %s, %s, %s", a.Driver, query.Count(a.Volumes, "volume", "volumes"),
		query.Count(a.PersistentVolumes, "PersistentVolume", "PersistentVolumes"), query.Count(a.UnboundClaims, "unbound PVC", "unbound PVCs"))
	if len(inUse) > 0 {
		list("Volumes in use, although no PersistentVolume has their ID", inUse, "VOLUME ID", "CAPACITY", "PUBLISHED TO", "PROBABLE PERSISTENTVOLUME")
	}
	list("Volumes without a PersistentVolume", others, "VOLUME ID", "CAPACITY", "UNBOUND CLAIM")
	list("PersistentVolumes whose volume the driver does not list", missing, "NAME", "PHASE", "DELETING", "CLAIM", "VOLUME ID")
	p.Blank()
	for _, note := range a.Notes {
		p.Textf("%s", note)
	}
}

func size(bytes int64) string {
	if bytes == 0 {
		return "unknown"
	}
	return resource.NewQuantity(bytes, resource.BinarySI).String()
}
